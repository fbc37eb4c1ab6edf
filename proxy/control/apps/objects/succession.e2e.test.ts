/** Tests which declarations take over the app of an expired host. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { declare } from "../../sources/declaration.ts";
import type { Reconciler } from "../../sources/reconciler.ts";
import { PublishingFixture } from "./publishing-fixture.ts";
import { withSuccession } from "./succession.ts";

const OFFICE = { ip_allow: ["192.0.2.0/24"] };
let host: PublishingFixture;
let files: Reconciler;

beforeEach(async () => {
  host = await PublishingFixture.start();
  files = host.reconciler("files");
});
afterEach(() => host[Symbol.asyncDispose]());

test.each([
  ["the same settings", {}],
  ["a new access rule", OFFICE],
])("a file with %s takes over an app once its owner has expired", async (_, settings) => {
  await publishElsewhere({});
  await writeFile(settings);
  expect(await stored()).toMatchObject({ nodeId: "old" });
  host.expired.add("old");
  await files.retry();
  expect(await stored()).toMatchObject({ ...app(settings).document, nodeId: "here" });
});

test("a file that lacks an access rule does not take over an expired host's app", async () => {
  await publishElsewhere(OFFICE);
  host.expired.add("old");
  await writeFile({});
  expect(await stored()).toMatchObject({ ...app(OFFICE).document, nodeId: "old" });
  expect(host.problems.join()).toContain("take-over");
});

test("the winner of concurrent take-overs repairs the merged row, and a loser drops its claim", async () => {
  await publishElsewhere({});
  host.expired.add("old");
  await writeFile(OFFICE);
  await host.merge("UPDATE apps SET settings = NULL WHERE id = 'shop'");
  await files.retry();
  expect(await stored()).toMatchObject(app(OFFICE).document);
  await host.merge("UPDATE apps SET node_id = 'rival'");
  await files.retry();
  expect([host.publisher.origins.size, (await stored())?.nodeId]).toEqual([0, "rival"]);
});

test("an operator's put replaces the app of an expired host, but not of a live one", async () => {
  await publishElsewhere({});
  const backend = withSuccession(host.publisher.backend, host.publisher.expiredHosts);
  const { kind, document } = app(OFFICE);
  await expect(backend.put(kind, document)).rejects.toMatchObject({ code: "STORE_OWNER" });
  host.expired.add("old");
  await backend.put(kind, document);
  expect(await stored()).toMatchObject({ nodeId: "here" });
});

function app(settings: object) {
  const result = declare({ kind: "apps", id: "shop", body: { settings } }, APP_SETTINGS);
  if (!result.ok) throw new Error(result.error.join());
  return result.value.declaration;
}

async function publishElsewhere(settings: object): Promise<void> {
  const { kind, document } = app(settings);
  await host.base.backend.put(kind, document);
  await host.merge("UPDATE apps SET node_id = 'old'");
}

function writeFile(settings: object): Promise<void> {
  const changed = new Map([["shop.json", [app(settings)]]]);
  return files.update({ units: ["shop.json"], changed, problems: [], warnings: [] });
}

function stored() {
  return host.base.backend.get("apps", "shop");
}
