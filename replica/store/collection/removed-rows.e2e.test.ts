/** Tests the saved copies of removed rows, and publishing them again, on real stores. */
import Database from "better-sqlite3";
import { afterEach, beforeEach, expect, onTestFinished, test } from "vitest";
import { protect } from "#model/settings/protected-settings.ts";
import { backupDatabase } from "../../database/backup.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { copyAll, rowsOf, SMALL_SCHEMA, StoreFolder, TS, write } from "../store-fixture.ts";
import type { Store, StoreOptions } from "../store.ts";
import { repair, startEpochs, syncFrom } from "./collection-fixture.ts";
import { isRemovedRow, type RemovedRow } from "./removed-row.ts";
import { RemovedRows } from "./removed-rows.ts";

const ROW: RemovedRow = {
  table: "t",
  key: ["x"],
  values: { a: null, b: "" },
  cause: "audit",
  removedAtMs: 1_000,
  isPartial: false,
};
const PROTECTED = JSON.stringify(protect({ ip_allow: ["192.0.2.0/24"] }, ["ip_allow"]));

let folder: StoreFolder;
let host: Store;
let peer: Store;
beforeEach(() => {
  folder = new StoreFolder();
  [host, peer] = [open("host"), open("peer", { hasOwnerRule: false })];
});
afterEach(() => folder.remove());

test("a repair saves the rows that it removes, and publishing restores their exact values on a peer", () => {
  const values = [2n ** 63n - 1n, 1, Infinity, Uint8Array.of(0, 255), "é\n", null];
  for (const [at, value] of values.entries())
    write(host, "INSERT INTO t VALUES (?, ?, 'b')", `${at}`, value);
  write(host, "INSERT INTO p VALUES (7, 'y', 1.5)");
  write(host, "INSERT INTO k VALUES ('k')");
  const dump = (store: Store) =>
    ["t", "p", "k"].map((name) => rowsOf(store, `SELECT * FROM ${name} ORDER BY 1`));
  const before = dump(host);
  removeByRepair("t", "p", "k");
  expect(dump(host)).toEqual([[], [], []]);
  expect(
    removedOf(host)
      .list(0)
      .map(({ cause }) => cause),
  ).toEqual(Array(8).fill("repair"));
  expect(host.stats(0).removed).toMatchObject({ rows: 8, isRecent: true });
  expect(publish(host)).toEqual([]);
  syncFrom(peer, host);
  expect([dump(host), dump(peer)]).toEqual([before, before]);
  expect(host.stats(0).removed).toMatchObject({ rows: 0, isRecent: false });
});

test("a repair that cannot save a row does not remove it", () => {
  write(host, "INSERT INTO k VALUES ('k')");
  host.databaseForTests.exec(
    "CREATE TEMP TRIGGER fail BEFORE INSERT ON __patina_removed_rows BEGIN SELECT RAISE(ABORT, 'full'); END",
  );
  expect(() => removeByRepair("k")).toThrow("full");
  expect(rowsOf(host, "SELECT * FROM k")).toEqual([["k"]]);
});

test("publishing skips a machine that exists again, and does not add its former services", () => {
  putMachine("old");
  removeByRepair("machines", "services");
  putMachine("new");
  expect(publish(host)).toEqual([
    "it exists again",
    expect.stringContaining("belongs to machines m"),
  ]);
  expect(rowsOf(host, "SELECT name FROM services")).toEqual([["new"]]);
});

test("a hostname is published only after its protected app, and then with its guard", () => {
  host.putObject("apps", { id: "shop", name: "", settings: PROTECTED }, TS);
  host.putObject("hostnames", { id: "shop.test", appId: "shop" }, TS);
  // The app's next write gives it a version again.
  const select = "SELECT id, settings FROM apps WHERE id NOT GLOB 'settings/@access/*' ORDER BY id";
  const apps = rowsOf(host, select);
  expect(apps).toHaveLength(2);
  removeByRepair("apps", "hostnames");
  expect(publish(host, "shop.test")).toContainEqual(
    expect.stringContaining("its app shop was removed"),
  );
  expect(rowsOf(host, "SELECT * FROM hostnames")).toEqual([]);
  expect(publish(host)).toEqual([]);
  expect(rowsOf(host, select)).toEqual(apps);
  expect(host.objects.get("hostnames", "shop.test")).toMatchObject({ appId: "shop" });
});

test("under the owner rule, a host skips another host's rows, and the owner can import them", () => {
  putMachine("web");
  removeByRepair("machines", "services");
  const rows = removedOf(host).list(0);
  const other = open("other");
  for (const row of rows) removedOf(other).import(row);
  expect(publish(other)[0]).toContain('would belong to node "host"');
  expect(rowsOf(other, "SELECT * FROM machines")).toEqual([]);
  removedOf(host).clear(rows.map(({ id }) => id));
  for (const row of removedOf(other).list(0)) removedOf(host).import(row);
  expect(publish(host)).toEqual([]);
  expect(host.objects.get("machines", "m")).toMatchObject({ services: [{ name: "web" }] });
});

test.each([
  [{ isPartial: true }, "only some of its columns"],
  [{ table: "unknown" }, "does not have its table"],
  [{ values: { c: "" } }, "does not have the column c"],
  [{ values: { b: null } }, "NOT NULL"],
])("publishing skips a row with %j, and keeps its copy", (changes, reason) => {
  removedOf(host).import({ ...ROW, ...changes });
  expect(publish(host)).toEqual([expect.stringContaining(reason)]);
  expect(removedOf(host).list(0)).toHaveLength(1);
});

test("the saved rows stay within the size limit, and are a problem for one day", () => {
  const database = new Database(":memory:");
  onTestFinished(() => void database.close());
  const removed = new RemovedRows(database, 10_000);
  const values = { b: "x".repeat(900) };
  for (let at = 0; at < 50; at += 1) removed.save({ ...ROW, key: [`${at}`], values });
  expect(removed.page(0).map(({ subject }) => Number(subject))).toEqual([
    40, 41, 42, 43, 44, 45, 46, 47, 48, 49,
  ]);
  expect(removed.summary(86_400_000)).toMatchObject({ isRecent: true, isTruncated: true });
  expect(removed.summary(86_401_000).isRecent).toBe(false);
});

test("a removal from before the clock was set back is not recent, and hides no later one", () => {
  const database = new Database(":memory:");
  onTestFinished(() => void database.close());
  const removed = new RemovedRows(database);
  removed.save({ ...ROW, key: ["early"], removedAtMs: 365 * 86_400_000 });
  expect(removed.summary(1_000).isRecent).toBe(false);
  removed.save({ ...ROW, key: ["late"], removedAtMs: 2_000 });
  expect(removed.summary(3_000)).toMatchObject({ lastAtMs: 2_000, isRecent: true });
});

test("an imported row is not reported as a removal on the importing host", () => {
  removedOf(host).import({ ...ROW, removedAtMs: Date.now() });
  expect(host.stats(0).removed).toMatchObject({ rows: 1, lastAtMs: 0, isRecent: false });
});

test("a backup omits the saved rows", () => {
  removedOf(host).import(ROW);
  const target = folder.options("backup").path;
  backupDatabase({ source: folder.options("host").path, target });
  const backup = new Database(target);
  const tables = backup.prepare("SELECT name FROM sqlite_master").pluck().all();
  backup.close();
  expect(tables).not.toContain("__patina_removed_rows");
});

test.each([
  { key: [] },
  { key: [null] },
  { values: { a: 1 } },
  { values: { a: { integer: "9223372036854775808" } } },
  { values: { a: { real: "x" } } },
  { removedAtMs: 1e300 },
  { cause: "other" },
])("an imported row with %j is invalid", (changes) => {
  expect([ROW, { ...ROW, ...changes }].map(isRemovedRow)).toEqual([true, false]);
});

function removedOf(store: Store) {
  return store.collectionStorage.removedRows;
}

function open(name: string, options: Partial<StoreOptions> = {}): Store {
  const own = readSchemaFolder(`${import.meta.dirname}/../../schema`);
  const schemaFiles = [...own.map((file) => ({ ...file, isOwn: true })), ...SMALL_SCHEMA];
  const store = folder.open(name, { schemaFiles, hasOwnerRule: true, ...options });
  startEpochs(store, 1);
  return store;
}

/** Makes `host` miss the deletes of all rows in these tables until they have been collected. */
function removeByRepair(...tables: readonly string[]): void {
  copyAll(host, peer);
  for (const table of tables) write(peer, `DELETE FROM ${table}`);
  startEpochs(peer, 3);
  repair(host, peer);
  syncFrom(host, peer);
}

function putMachine(name: string): void {
  const services = [
    { name, address: "192.0.2.1:80", protocol: "http", softLimit: 0, hardLimit: 0 },
  ];
  const machine = { id: "m", appId: "shop", region: "ams", state: "started", services, checks: [] };
  host.putObject("machines", machine, TS);
}

/** Publishes the saved rows of one subject or of all, and returns the reasons for skipped rows. */
function publish(store: Store, subject?: string): string[] {
  const rows = removedOf(store)
    .list(0)
    .filter((row) => (subject ?? row.subject) === row.subject);
  return removedOf(store)
    .republish(
      rows.map(({ id }) => id),
      TS,
    )
    .skipped.map(({ reason }) => reason);
}
