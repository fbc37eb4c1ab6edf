import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { forgetExpired } from "../control/hosts/removals/removal-expiry.ts";
import { createAuthority, keyOf, statementOf } from "./removal-fixture.ts";
import { RemovalStore, storeRemovals } from "./removal-store.ts";
import { removalIdOf, signRemoval } from "./removal.ts";

const removal = await signRemoval(statementOf("w"), [createAuthority()]);
const CONFIG = { replica: { node: "removal-store-test" } };

test("a store finds a removal that another process has saved", async () => {
  const folder = temporaryFolder();
  const store = new RemovalStore(folder);
  const changed = watch(store);
  await storeRemovals(folder, [removal]);
  await changed;
  expect(store.keys).toEqual(new Set(removal.keys));
});

test("a running store keeps a removal whose file was deleted, and writes it again", async () => {
  const folder = temporaryFolder();
  await storeRemovals(folder, [removal]);
  const store = new RemovalStore(folder);
  fs.rmSync(join(folder, "removals"), { recursive: true });
  store.refresh();
  await store.save();
  expect(new RemovalStore(folder).all).toEqual([removal]);
});

test.each([
  ["the same signatures", removal],
  ["the signature of another CA", await signRemoval(statementOf("w"), [createAuthority()])],
])("a damaged file is a problem until its removal arrives with %s", async (_title, copy) => {
  const folder = temporaryFolder();
  await storeRemovals(folder, [removal]);
  damage(folder);
  const conditions = new ConditionsFixture();
  const store = new RemovalStore(folder, conditions.log);
  store.refresh();
  await store.save();
  expect([store.all, conditions.events]).toEqual([[], ["removal-unreadable"]]);
  expect(conditions.codes()).toEqual(["removal-unreadable"]);
  store.add(copy);
  await store.save();
  expect(conditions.codes()).toEqual([]);
  const restarted = new RemovalStore(folder);
  expect([restarted.all, restarted.hasDamage]).toEqual([[copy], false]);
});

test("the problem of a damaged file ends when the operator deletes the file", async () => {
  const folder = temporaryFolder();
  await storeRemovals(folder, [removal]);
  const file = damage(folder);
  const conditions = new ConditionsFixture();
  const store = new RemovalStore(folder, conditions.log);
  expect(conditions.messages()).toEqual([expect.stringContaining(file)]);
  fs.rmSync(file);
  store.refresh();
  expect(conditions.codes()).toEqual([]);
});

test("a running store finds a file that was damaged after it was read, and writes it again", async () => {
  const folder = temporaryFolder();
  await storeRemovals(folder, [removal]);
  const store = new RemovalStore(folder);
  damage(folder);
  await store.checkFiles();
  await store.save();
  expect(new RemovalStore(folder).all).toEqual([removal]);
});

test("wasRemoved still recognizes a key after its removal has expired and has been deleted", async () => {
  const folder = temporaryFolder();
  await storeRemovals(folder, [removal]);
  const store = new RemovalStore(folder);
  const now = vi.spyOn(Date, "now").mockReturnValue(removal.expiresAtMs);
  onTestFinished(() => now.mockRestore());
  await store.forget("w");
  expect(store.keys.size).toBe(0);
  expect([store.wasRemoved(keyOf("w")), store.wasRemoved(keyOf("other"))]).toEqual([true, false]);
});

test("a removal that cannot be saved still reaches the other threads' stores", async () => {
  const folder = temporaryFolder();
  fs.writeFileSync(join(folder, "removals"), "not a directory");
  const [store, other] = [new RemovalStore(folder), new RemovalStore(folder)];
  const changed = Promise.all([watch(store), watch(other)]);
  store.add(removal);
  await expect(store.save()).rejects.toThrow("EEXIST");
  await changed;
  expect(other.all).toEqual([removal]);
});

test.each([
  ["is unexpired", { offsetMs: -1, machines: 0, actor: null }, 1],
  ["has expired", { offsetMs: 0, machines: 0, actor: null }, 0],
  ["has expired while the host's machines remain", { offsetMs: 0, machines: 1, actor: "gone" }, 1],
  ["has expired and its name is a member again", { offsetMs: 0, machines: 1, actor: "live" }, 0],
])("forgetExpired, if a removal %s (%j), leaves %i", async (_case, state, count) => {
  const folder = temporaryFolder();
  await storeRemovals(folder, [removal]);
  const store = new RemovalStore(folder);
  const now = vi.spyOn(Date, "now").mockReturnValue(removal.expiresAtMs + state.offsetMs);
  onTestFinished(() => now.mockRestore());
  fs.utimesSync(join(folder, "removals"), 1, 1);
  store.refresh();
  const query = async () => [[state.machines, state.actor]];
  await forgetExpired(
    store,
    { query, actorId: "own", direct: { members: () => ["live"] } },
    Date.now(),
  );
  expect([store.all.length, new RemovalStore(folder).all.length]).toEqual([count, count]);
});

/** Truncates the file of `removal`, and returns its path. */
function damage(folder: string): string {
  const file = join(folder, "removals", `${removalIdOf(removal)}.json`);
  fs.truncateSync(file, 20);
  return file;
}

function watch(store: RemovalStore): Promise<void> {
  onTestFinished(() => store.close());
  return new Promise((resolve) => store.watch(CONFIG, resolve));
}

function temporaryFolder(): string {
  const folder = fs.mkdtempSync(join(tmpdir(), "patina-removals-"));
  onTestFinished(() => fs.rmSync(folder, { recursive: true }));
  return folder;
}
