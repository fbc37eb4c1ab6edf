/** Tests which tokens a deletion of their app revokes, against a real store. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { deletionRowId, newDeletionId } from "#model/rows/app-deletions.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { until } from "#tests/support/request-fixture.ts";
import { DirectNetwork } from "../../direct-network-fixture.ts";
import { ApiTokens } from "./api-tokens.ts";
import { AppDeletions } from "./app-deletions.ts";
import { whileValid, withRevocation } from "./deletion-backends.ts";

const directory = fs.mkdtempSync(join(tmpdir(), "patina-app-deletions-"));
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const CREATED_MS = 1_000_000;
let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});

afterAll(async () => {
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test("a source's removal of an app keeps its tokens, and the API's revokes only that app's", async () => {
  const host = await startHost("sources");
  const [shop, other] = [await host.create("shop"), await host.create("shop-eu")];
  await api.backend.put("apps", { id: "shop", name: "" });
  await api.backend.remove("apps", "shop");
  await host.deletions.revokeEnded(["shop"]);
  expect(host.tokens.find(shop)).not.toBeNull();
  // The app has no row now.
  expect(await withRevocation(api.backend, host).remove("apps", "shop")).toMatchObject({
    existed: true,
  });
  expect([shop, other].map((secret) => host.tokens.find(secret) !== null)).toEqual([false, true]);
  expect(fs.readFileSync(join(directory, "sources"), "utf8")).not.toContain('"shop"');
});

test("deleting an unknown app writes nothing", async () => {
  const backend = withRevocation(api.backend, await startHost("unknown"));
  expect(await backend.remove("apps", "unknown")).toEqual({ existed: false, version: null });
});

test.each([0, 2 * CREATED_MS])(
  "a deletion whose host's clock reads %i revokes the earlier token, and not the later one",
  async (clockMs) => {
    const app = `clock-${clockMs}`;
    const host = await startHost(app);
    const earlier = await host.create(app);
    await deleteElsewhere(app, clockMs);
    await until("the token is revoked", () => host.tokens.find(earlier) === null);
    const later = await host.create(app);
    host.deletions.stop();
    expect((await startHost(app)).tokens.find(later)).not.toBeNull();
    await deleteElsewhere(app, clockMs);
    expect((await startHost(app)).tokens.find(later)).toBeNull();
  },
);

test("a token of version 0.8 survives only the deletions that preceded it and the upgrade", async () => {
  const host = await startHost("upgraded");
  const secrets = [await host.create("before"), await host.create("after")];
  host.deletions.stop();
  fs.rmSync(join(directory, "upgraded-deletions"));
  await deleteElsewhere("before", CREATED_MS - 1);
  await deleteElsewhere("after", CREATED_MS + 1);
  const { tokens } = await startHost("upgraded");
  expect(secrets.map((secret) => tokens.find(secret) !== null)).toEqual([true, false]);
  await deleteElsewhere("before", 0);
  await until("the token is revoked", () => tokens.list().length === 0);
});

test("a token survives a deletion that the app's owner has not replicated yet", async () => {
  const network = new DirectNetwork();
  const owner = await startHost("owner", { direct: network.join("owner") });
  await deleteElsewhere("lagging", 0);
  const store = {
    watchTable: () => Promise.resolve(null),
    select: () => Promise.resolve([]),
    getObject: (() =>
      Promise.resolve({
        nodeId: "owner",
        actorId: "owner",
      })) as unknown as StoreClient["getObject"],
  };
  const lagging = await startHost("lagging", { direct: network.join("lagging"), store });
  const past = await lagging.deletions.listPast("lagging");
  expect([past.length, past]).toEqual([1, await owner.deletions.listPast("lagging")]);
});

test("a request in progress cannot read the next app before the host has noticed the deletion", async () => {
  const host = await startHost("racing");
  const token = host.tokens.find(await host.create("racing"));
  if (token?.scope !== "app") throw new Error("the token was not created");
  host.deletions.stop();
  await deleteElsewhere("racing", 0);
  await api.backend.put("apps", { id: "racing", name: "Next" });
  await expect(whileValid(api.backend, token, host).get("apps", "racing")).rejects.toThrow(
    "revoked",
  );
});

test("an app has at most eight records, and each change of the next app resends the latest", async () => {
  for (let at = 0; at < 10; at += 1) await deleteElsewhere("often", 0);
  const read = () =>
    api.store.select("SELECT id, updated_at FROM patina_apps WHERE id GLOB ?", [
      deletionRowId("often", "*"),
    ]);
  const before = await read();
  expect(before).toHaveLength(8);
  await api.backend.put("apps", { id: "often", name: "Next" });
  expect(await read()).not.toEqual(before);
  expect(await api.backend.put("apps", { id: "often", name: "Next" })).toMatchObject({
    version: null,
  });
});

function deleteElsewhere(app: string, clockMs: number) {
  const deletion = { id: newDeletionId(clockMs), needsRow: false };
  return api.backend.remove("apps", app, { deletion });
}

async function startHost(
  name: string,
  options: Partial<Parameters<typeof AppDeletions.start>[0]> = {},
) {
  const tokens = await ApiTokens.open(join(directory, name), log);
  const deletions = await AppDeletions.start({
    store: api.store,
    direct: new DirectNetwork().join(name),
    awaitRows: () => Promise.resolve(),
    node: name,
    tokens,
    log,
    ...options,
  });
  onTestFinished(() => deletions.stop());
  const create = async (app: string) => {
    const grant = { scope: "app", app, hostnames: [], networks: [], machine_prefix: "" } as const;
    const info = { ...grant, name: app, created_at: CREATED_MS, expires_at: null };
    return await tokens.create(info, await deletions.listPast(app));
  };
  return { tokens, deletions, create };
}
