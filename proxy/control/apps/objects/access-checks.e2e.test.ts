/** Tests what each kind of writer may do to an app that another host has changed concurrently. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { encodeVersion, versionRowId } from "#model/rows/access-versions.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { PublishingFixture } from "./publishing-fixture.ts";

const OWN = { ip_allow: ["10.0.0.0/8"] };
const OTHER = { ip_allow: ["192.0.2.0/24"] };
const DENY = { ip_deny: ["10.0.0.9"] };
const CUSTOMER = { ofCustomer: { countMax: null } };

let host: PublishingFixture;

beforeEach(async () => {
  host = await PublishingFixture.start();
});

afterEach(() => host[Symbol.asyncDispose]());

test("the API returns the rule that overrules the column, and a patch of another setting stores it", async () => {
  await startWith({ via: true }, OTHER);
  expect(await read()).toMatchObject({ settings: { via: true, ...OTHER } });
  expect((await patch({ set: { via: false } })).status).toBe(200);
  expect(await host.base.store.getObject("apps", "shop")).toMatchObject({
    settings: APP_SETTINGS.toColumn({ via: false, ...OTHER }),
  });
});

test("a closed app names its rule, and stays closed until a patch names that rule", async () => {
  await startWith(OWN, OTHER);
  expect((await patch({ set: { via: true } })).status).toBe(200);
  expect(await read()).toMatchObject({
    settings: { via: true },
    unreadable_settings: ["ip_allow"],
  });
  expect(await patch({ set: DENY })).toMatchObject({
    status: 409,
    body: { error: expect.stringContaining("would weaken its ip_allow") as string },
  });
  expect((await patch({ set: OTHER })).status).toBe(200);
  expect(await read()).toMatchObject({ settings: { via: true, ...OTHER } });
});

test("a customer cannot open a closed app, not even with the settings in its row", async () => {
  await startWith(OWN, OTHER);
  const written = host.base.backend.put("apps", appWith(OWN), CUSTOMER);
  await expect(written).rejects.toMatchObject({ code: "STORE_CHANGED" });
  expect(await read()).toHaveProperty("unreadable_settings", ["ip_allow"]);
});

test("a customer cannot publish a protected app that SQL has deleted", async () => {
  await host.base.backend.put("apps", appWith(OWN));
  await host.base.backend.put("hostnames", { id: "shop.test", appId: "shop" });
  await host.base.store.transact([{ sql: "DELETE FROM apps WHERE id = 'shop'" }], 0n);
  const written = host.base.backend.put("apps", appWith({}), CUSTOMER);
  await expect(written).rejects.toThrow(/it was deleted/);
});

test("labels open a closed app only if they set its conflicting rule", async () => {
  await startWith(OWN, OTHER);
  const claim = { source: "docker", unit: "c", digest: "1" };
  const put = (names: string[]) => host.publisher.putClaimed("apps", appWith(OWN), claim, names);
  await expect(put(["via"])).rejects.toThrow(/would weaken its ip_allow/);
  await put(["ip_allow"]);
  expect(await read()).toMatchObject({ settings: OWN });
});

test("the first copy of a file may have another allow list, but not one that has been replaced", async () => {
  for (const settings of [OWN, OTHER]) await host.base.backend.put("apps", appWith(settings));
  const claim = { source: "files", unit: "shop.json", digest: "1" };
  const put = (settings: AppSettings) =>
    host.publisher.putClaimed("apps", appWith(settings), claim);
  await expect(put(OWN)).rejects.toThrow(/lacks the published ip_allow/);
  await put({ ip_allow: ["198.51.100.0/24"] });
  expect(await read()).toMatchObject({ settings: { ip_allow: ["198.51.100.0/24"] } });
});

/** Publishes the app, and adds the version of a host that had not seen it. */
async function startWith(own: AppSettings, concurrent: AppSettings): Promise<void> {
  await host.base.backend.put("apps", appWith(own));
  const settings = APP_SETTINGS.toColumn(concurrent);
  const version = { id: "1.other.host", settings, replaces: [], column: [1, 1] };
  const params = [versionRowId("shop", version.id), encodeVersion(version)];
  await host.base.store.transact(
    [{ sql: "INSERT INTO apps (id, name) VALUES (?, ?)", params }],
    0n,
  );
}

function appWith(settings: AppSettings) {
  return { id: "shop", name: "", settings: APP_SETTINGS.toColumn(settings) };
}

async function read(): Promise<unknown> {
  return (await host.api.json("GET", "/v1/apps/shop")).body;
}

function patch(body: object) {
  return host.api.json("PATCH", "/v1/apps/shop", body);
}
