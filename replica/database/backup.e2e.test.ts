/** Tests backing up a store and running a replica from the restored copy. */
import { copyFileSync, existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterAll, expect, test } from "vitest";
import type { CheckDefinition } from "../store/write/check-definition.ts";
import type { Store } from "../store/store.ts";
import { actor, copyAll, rowsOf, StoreFolder, write } from "../store/store-fixture.ts";
import { backupDatabase, restoreDatabase, type RestoreSource } from "./backup.ts";
import { storedActor } from "../store/database.ts";
import { databaseFileId, stagedPath } from "./database-files.ts";
import { beginStage, restorePrevious, activateStaged } from "./staged-database.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("a backup of a running store contains its rows but not its identity, members or local state", () => {
  const { store, path } = filled("running", 1);
  store.saveClusterId(7);
  const target = join(folder.path, "running.backup");
  expect(backupDatabase({ source: path, target })).toBeGreaterThan(4096);
  const backup = new Database(target, { readonly: true });
  const all = (sql: string): unknown[] => backup.prepare(sql).pluck().all();
  expect(all("SELECT count(*) FROM t")).toEqual([5]);
  expect(all("SELECT site_id FROM crsql_site_id WHERE ordinal = 0")).toEqual([]);
  expect(all("SELECT count(*) FROM crsql_site_id")).toEqual([2]);
  expect(all("SELECT count(*) FROM t__crsql_clock WHERE site_id = 0")).toEqual([0]);
  // The backup still records which cluster the rows belong to.
  const state = all("SELECT key || ' ' || value FROM __corro_state ORDER BY key");
  expect(state).toEqual(["cluster_id 7", "schema_version 2"]);
  expect(all("SELECT count(*) FROM __corro_members")).toEqual([0]);
  backup.close();
  write(store, "INSERT INTO t VALUES ('after', 1, 'b')");
  expect(existsSync(`${target}-wal`)).toBe(false);
  expect(readdirSync(folder.path).filter((name) => name.includes("part-"))).toEqual([]);
});

test("a staged replacement database is activated only by the upgrade that it was staged for, and the previous database can be put back", async () => {
  const { store, path } = filled("staged", 1);
  const backup = join(folder.path, "staged.backup");
  backupDatabase({ source: path, target: backup });
  const before = databaseFileId(path);
  store.close();
  beginStage(path, "this upgrade");
  const target = stagedPath(path);
  const identity = { kind: "new" } as const;
  const actorId = await restoreDatabase({
    source: file(backup),
    target,
    insteadOf: path,
    identity,
  });
  expect(activateStaged(path, undefined)).toBe(false);
  expect(activateStaged(path, "an upgrade before")).toBe(false);
  expect(databaseFileId(path)).toBe(before);
  expect(activateStaged(path, "this upgrade")).toBe(true);
  expect(storedActor(path)).toBe(actorId);
  expect(restorePrevious(path, databaseFileId(path))).toBe(false);
  expect(restorePrevious(path, before)).toBe(true);
  expect(storedActor(path)).toBe(store.actorId);
  const again = folder.open("staged");
  expect(again.needsVersionRecovery).toBe(false);
  again.close();
  // A database staged without an upgrade ID is activated by the next process to start.
  beginStage(path, null);
  await restoreDatabase({ source: file(backup), target, insteadOf: path, identity });
  expect(activateStaged(path, undefined)).toBe(true);
  expect(readdirSync(folder.path).filter((name) => name.startsWith("staged.db.next"))).toEqual([]);
});

test("a replica restored with a new actor ID replicates correctly with the replica that the backup came from", async () => {
  const { store, path } = filled("source", 2);
  const backup = join(folder.path, "source.backup");
  backupDatabase({ source: path, target: backup });
  const target = join(folder.path, "fresh.db");
  const actorId = await restoreDatabase({
    source: file(backup),
    target,
    identity: { kind: "new" },
  });
  const fresh = folder.open("fresh");
  expect(fresh.actorId).toBe(actorId);
  expect(fresh.databaseId).not.toBe(store.databaseId);
  expect(fresh.clusterId).toBeNull();
  expect(fresh.ledger.bookkeeping.head(store.actorId)).toBe(3);
  expect(rowsOf(fresh, TABLE)).toEqual(rowsOf(store, TABLE));
  expect(fresh.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
  write(fresh, "UPDATE t SET a = 9 WHERE id = 'row 1'");
  write(store, "DELETE FROM t WHERE id = 'row 0'");
  copyAll(fresh, store);
  copyAll(store, fresh);
  expect(rowsOf(fresh, TABLE)).toEqual(rowsOf(store, TABLE));
  expect(fresh.ledger.bookkeeping.head(actorId)).toBe(1);
  // A third replica that syncs only from the restored replica gets every row.
  const third = folder.open("third");
  copyAll(fresh, third);
  expect(rowsOf(third, TABLE)).toEqual(rowsOf(store, TABLE));
});

test("an offline restore keeps the old database with its latest rows", async () => {
  const { store, path } = filled("offline", 3);
  const backup = join(folder.path, "offline.backup");
  backupDatabase({ source: path, target: backup });
  write(store, "INSERT INTO t VALUES ('later', 1, 'b')");
  const rows = rowsOf(store, TABLE);
  store.close();
  const fileId = databaseFileId(path);
  await restoreDatabase({ source: file(backup), target: path, identity: { kind: "new" } });
  expect(storedActor(path)).not.toBe(store.actorId);
  expect(restorePrevious(path, fileId)).toBe(true);
  expect(rowsOf(folder.open("offline"), TABLE)).toEqual(rows);
});

test("a replica restored with its own actor ID gets a new database ID and continues its versions after recovery", async () => {
  const { store, path } = filled("self", 3);
  const before = { actorId: store.actorId, databaseId: store.databaseId };
  const backup = join(folder.path, "self.backup");
  backupDatabase({ source: path, target: backup });
  store.close();
  const identity = { kind: "self" } as const;
  expect(await restoreDatabase({ source: file(backup), target: path, identity })).toBe(
    before.actorId,
  );
  const again = folder.open("self");
  expect(again.databaseId).not.toBe(before.databaseId);
  expect(again.ledger.bookkeeping.head(before.actorId)).toBe(3);
  expect(again.needsVersionRecovery).toBe(true);
  again.finishVersionRecovery(3);
  write(again, "INSERT INTO t VALUES ('more', 1, 'b')");
  expect(again.ledger.bookkeeping.head(before.actorId)).toBe(4);
  expect(again.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
});

test("restoring another host's backup preserves the local health check definitions", async () => {
  const [one, other] = [filled("checked", 7), filled("copied", 8)];
  const definition = { type: "tcp" } as CheckDefinition;
  const checks = [{ service: "web", name: "up", status: "passing", definition }];
  const machine = { id: "m", appId: "a", region: "", state: "started", services: [], checks };
  one.store.objects.putDefinitions(machine);
  one.store.close();
  const backup = join(folder.path, "copied.backup");
  backupDatabase({ source: other.path, target: backup });
  const identity = { kind: "self" } as const;
  await restoreDatabase({ source: file(backup), target: one.path, identity });
  const restored = new Database(one.path, { readonly: true });
  const rows = restored.prepare("SELECT machine_id, name, definition FROM __patina_checks").all();
  restored.close();
  expect(rows).toEqual([{ machine_id: "m", name: "up", definition: '{"type":"tcp"}' }]);
});

test("a restore with a given actor ID continues from that actor's known versions", async () => {
  const { path } = filled("given", 4);
  const backup = join(folder.path, "given.backup");
  backupDatabase({ source: path, target: backup });
  const target = join(folder.path, "other.db");
  await restoreDatabase({
    source: file(backup),
    target,
    identity: { kind: "given", actorId: actor(9) },
  });
  const other = folder.open("other");
  expect(other.actorId).toBe(actor(9));
  expect(other.ledger.bookkeeping.head(actor(9))).toBe(2);
  expect(other.needsVersionRecovery).toBe(true);
  other.finishVersionRecovery(2);
  write(other, "INSERT INTO t VALUES ('own', 1, 'b')");
  expect(other.ledger.bookkeeping.head(actor(9))).toBe(3);
});

test("a restore fails with STORE_LOCKED while a store has the database open, and the store is unaffected", async () => {
  const { store, path } = filled("owned", 5);
  const backup = join(folder.path, "owned.backup");
  backupDatabase({ source: path, target: backup });
  const restore = (): Promise<unknown> =>
    restoreDatabase({ source: file(backup), target: path, identity: { kind: "new" } });
  await expect(restore()).rejects.toThrow(expect.objectContaining({ code: "STORE_LOCKED" }));
  write(store, "INSERT INTO t VALUES ('still', 1, 'b')");
  store.close();
  await expect(restore()).resolves.toEqual(expect.any(String));
});

test("restoring an invalid, corrupt or missing backup fails and leaves the target unchanged", async () => {
  const { store, path } = filled("kept", 6);
  store.close();
  const before = readFileSync(path);
  const [text, foreign, damaged] = ["text.db", "foreign.db", "damaged.db"].map((name) =>
    join(folder.path, name),
  ) as [string, string, string];
  writeFileSync(text, "no database at all, but long enough to be looked at".repeat(100));
  new Database(foreign).exec("CREATE TABLE x (y)").close();
  copyFileSync(path, damaged);
  writeFileSync(damaged, readFileSync(path).fill(0xff, 8192, 40_000));
  for (const backup of [text, foreign, damaged, join(folder.path, "absent.db")]) {
    await expect(
      restoreDatabase({ source: file(backup), target: path, identity: { kind: "new" } }),
      backup,
    ).rejects.toThrow(expect.objectContaining({ code: "BACKUP_SOURCE" }));
  }
  expect(readFileSync(path).equals(before)).toBe(true);
});

test("a backup fails instead of overwriting an existing file", () => {
  const { path } = filled("careful", 7);
  const target = join(folder.path, "precious.txt");
  writeFileSync(target, "precious");
  expect(() => backupDatabase({ source: path, target })).toThrow(
    expect.objectContaining({ code: "BACKUP_TARGET" }),
  );
  expect(readFileSync(target, "utf8")).toBe("precious");
});

/** Returns a store with three local versions and two versions from another actor. */
function filled(name: string, index: number): { store: Store; path: string } {
  const store = folder.open(name, { actorId: actor(index) });
  const peer = folder.open(`${name}-peer`, { actorId: actor(9) });
  for (let row = 0; row < 3; row += 1) {
    write(store, "INSERT INTO t VALUES (?, 1, 'b')", `row ${row}`);
    if (row < 2) write(peer, "INSERT INTO t VALUES (?, 2, 'c')", `peer ${row}`);
  }
  copyAll(peer, store);
  peer.close();
  return { store, path: join(folder.path, `${name}.db`) };
}

function file(path: string): RestoreSource {
  return { kind: "file", path };
}

const TABLE = "SELECT id, a, b FROM t ORDER BY id";
