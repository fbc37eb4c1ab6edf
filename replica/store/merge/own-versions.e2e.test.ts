/**
 * Tests that a replica never reuses one of its own version numbers. To simulate a power failure,
 * the tests copy the files of an open database and truncate the copied WAL to an earlier commit. To
 * simulate a reboot, they pass a different boot ID.
 */
import { copyFileSync, existsSync, mkdirSync, statSync, truncateSync } from "node:fs";
import Database from "better-sqlite3";
import { afterEach, expect, test } from "vitest";
import type { ChangeStreamEvent } from "../../types.ts";
import type { Store } from "../store.ts";
import {
  actor,
  apply,
  copyAll,
  rowsOf,
  serve,
  SMALL_SCHEMA,
  StoreFolder,
  write,
} from "../store-fixture.ts";

let folder = new StoreFolder();
afterEach(() => {
  folder.remove();
  folder = new StoreFolder();
});

const SELF = { nodeId: "a", actorId: actor(1), bootId: "first boot" };
const AFTER_RESTART = { ...SELF, bootId: "second boot" };

test("after a power failure, writes are blocked until lost versions are recovered from peers, so no version number is reused", () => {
  const { before, peer } = writeAndLose("lost");
  const store = folder.open("lost", AFTER_RESTART);
  expect(head(store)).toBe(3);
  expect(store.needsVersionRecovery).toBe(true);
  expect(() => write(store, "INSERT INTO t (id, a) VALUES ('x', 9)")).toThrow(
    expect.objectContaining({ code: "STORE_BUSY" }),
  );

  const answers = apply(store, serve(peer, SELF.actorId, { start: 4, end: 6 }));
  expect(answers.map(({ kind }) => kind)).toEqual(["applied", "applied", "applied"]);
  store.finishVersionRecovery(6);
  expect(rowsOf(store, "SELECT * FROM t ORDER BY id")).toEqual(
    rowsOf(before, "SELECT * FROM t ORDER BY id"),
  );

  const [next] = write(store, "INSERT INTO t (id, a) VALUES ('x', 9)");
  expect(next).toMatchObject({ version: 7 });
  copyAll(store, peer);
  expect(peer.ledger.bookkeeping.head(SELF.actorId)).toBe(7);
  expect(rowsOf(peer, "SELECT * FROM t ORDER BY id")).toEqual(
    rowsOf(store, "SELECT * FROM t ORDER BY id"),
  );
});

test("after a power failure, a reader that resumes from an earlier change stream position is reset", () => {
  // The lost local `db_version` numbers are reused, so resuming from an old position would skip new
  // changes.
  const { before } = writeAndLose("lost");
  const from = { databaseId: before.databaseId, dbVersion: before.ledger.lastLocal };
  const store = folder.open("lost", AFTER_RESTART);
  const { streams } = store.publisher;
  const events: ChangeStreamEvent[] = [];
  streams.add({ from, tables: null, credit: 1 }, (event) => events.push(event));
  expect(events).toEqual([{ kind: "reset", reason: "the position belongs to another database" }]);
});

test("versions recovered from a peer are served to other replicas", () => {
  const { peer } = writeAndLose("lost");
  const store = folder.open("lost", AFTER_RESTART);
  apply(store, serve(peer, SELF.actorId, { start: 4, end: 6 }));
  store.finishVersionRecovery(6);
  const fresh = folder.open("fresh", { actorId: actor(3) });
  copyAll(store, fresh);
  expect(rowsOf(fresh, "SELECT * FROM t ORDER BY id")).toEqual(
    rowsOf(peer, "SELECT * FROM t ORDER BY id"),
  );
});

test("locally written versions that were lost and could not be recovered stay marked as missing, and can be received later", () => {
  const { peer } = writeAndLose("lost");
  const store = folder.open("lost", AFTER_RESTART);
  const [sixth, fifth] = serve(peer, SELF.actorId, { start: 5, end: 6 });
  apply(store, [fifth!]);
  store.finishVersionRecovery(6);
  expect(store.ledger.bookkeeping.gaps(SELF.actorId)).toEqual([
    { start: 4, end: 4 },
    { start: 6, end: 6 },
  ]);
  expect(write(store, "INSERT INTO t (id) VALUES ('x')")[0]).toMatchObject({ version: 7 });
  expect(apply(store, [sixth!])).toMatchObject([{ kind: "applied" }]);
  expect(apply(store, serve(peer, SELF.actorId, { start: 4, end: 4 }))).toMatchObject([
    { kind: "applied" },
  ]);
  expect(store.ledger.bookkeeping.gaps(SELF.actorId)).toEqual([]);
});

test("an unfinished recovery of lost local versions stays pending across restarts", () => {
  writeAndLose("lost");
  folder.open("lost", AFTER_RESTART).close();
  const again = folder.open("lost", AFTER_RESTART);
  expect(again.needsVersionRecovery).toBe(true);
  again.finishVersionRecovery(3);
  again.close();
  expect(folder.open("lost", { ...SELF, bootId: "third boot" }).needsVersionRecovery).toBe(false);
});

test("when no peer is available to recover lost versions from, all local rows are republished under a higher actor ID", () => {
  const { before, peer } = writeAndLose("lost");
  const store = folder.open("lost", AFTER_RESTART);
  const { databaseId } = store;
  const rows = rowsOf(store, "SELECT * FROM t ORDER BY id");
  store.requestNewIdentity();
  store.close();

  const renewed = folder.open("lost", { nodeId: "a", bootId: "second boot" });
  expect(renewed.actorId > SELF.actorId).toBe(true);
  expect(renewed.databaseId).not.toBe(databaseId);
  expect(renewed.needsVersionRecovery).toBe(false);
  expect(head(renewed)).toBe(1);
  expect(renewed.ledger.bookkeeping.head(SELF.actorId)).toBe(3);
  expect(renewed.checkBookkeeping().findings).toEqual([]);
  expect(renewed.checkRows({ table: "t", afterKey: 0 }).findings).toEqual([]);
  expect(rowsOf(renewed, "SELECT * FROM t ORDER BY id")).toEqual(rows);

  const fresh = folder.open("fresh", { actorId: actor(3) });
  apply(fresh, serve(renewed, renewed.actorId, { start: 1, end: 1 }));
  expect(rowsOf(fresh, "SELECT * FROM t ORDER BY id")).toEqual(rows);

  // The peer still has the lost versions, so every replica eventually receives them.
  expect(peer.ledger.bookkeeping.head(SELF.actorId)).toBe(6);
  const lostRows = rowsOf(before, "SELECT * FROM t ORDER BY id");
  copyAll(renewed, peer);
  copyAll(peer, renewed);
  copyAll(peer, fresh);
  for (const each of [renewed, peer, fresh]) {
    expect(rowsOf(each, "SELECT * FROM t ORDER BY id")).toEqual(lostRows);
  }
  expect(write(renewed, "INSERT INTO t (id) VALUES ('x')")[0]).toMatchObject({
    version: 2,
    actorId: renewed.actorId,
  });
});

test("a local delete is also republished when the replica switches to a new actor ID", () => {
  const store = folder.open("a", SELF);
  const peer = folder.open("b", { actorId: actor(2) });
  write(store, "INSERT INTO t (id, a) VALUES ('gone', 1)");
  copyAll(store, peer);
  write(store, "DELETE FROM t WHERE id = 'gone'");
  store.requestNewIdentity();
  store.close();
  const renewed = folder.open("a", { nodeId: "a" });
  apply(peer, serve(renewed, renewed.actorId, { start: 1, end: head(renewed) }));
  expect(rowsOf(peer, "SELECT * FROM t")).toEqual([]);
});

test("no recovery of lost versions is needed after the process is killed without a reboot", () => {
  writeAndLose("killed", { isWhole: true });
  const store = folder.open("killed", SELF);
  expect(store.needsVersionRecovery).toBe(false);
  expect(head(store)).toBe(6);
});

test("no recovery of lost versions is needed after a reboot with synchronous = full", () => {
  writeAndLose("synced", { isWhole: true, synchronous: "full" });
  expect(folder.open("synced", AFTER_RESTART).needsVersionRecovery).toBe(false);
});

test("recovery of lost versions is needed after an unclean shutdown if the kernel's boot ID is unavailable", () => {
  writeAndLose("unknown", { isWhole: true });
  expect(folder.open("unknown", { ...SELF, bootId: null }).needsVersionRecovery).toBe(true);
});

test("no recovery of lost versions is needed after a clean shutdown and a reboot", () => {
  const store = folder.open("a", SELF);
  write(store, "INSERT INTO t (id) VALUES ('x')");
  store.close();
  expect(folder.open("a", AFTER_RESTART).needsVersionRecovery).toBe(false);
});

test("recovery of lost versions is needed after restoring a database copy from an earlier run or from the latest run", () => {
  const path = (name: string) => folder.options(name).path;
  const first = folder.open("a", SELF);
  write(first, "INSERT INTO t (id) VALUES ('x')");
  first.close();
  copyFileSync(path("a"), path("early"));
  const second = folder.open("a", SELF);
  write(second, "INSERT INTO t (id) VALUES ('y')");
  copyFiles("a", "during");
  second.close();

  copyFileSync(path("early"), path("a"));
  const restored = folder.open("a", SELF);
  expect(restored.needsVersionRecovery).toBe(true);
  restored.close();

  copyFileSync(`${path("a")}.run`, `${path("during")}.run`);
  expect(folder.open("during", SELF).needsVersionRecovery).toBe(true);
  expect(folder.open("early", SELF).needsVersionRecovery).toBe(true);
});

test("opening the store fails with the file's path if the .run file cannot be written", () => {
  mkdirSync(`${folder.options("a").path}.run`);
  expect(() => folder.open("a", SELF)).toThrow(
    expect.objectContaining({ code: "STORE_FULL", message: expect.stringContaining("a.db.run") }),
  );
});

test("recovery of lost versions is needed if the database's record of its last run cannot be parsed", () => {
  const store = folder.open("a", SELF);
  write(store, "INSERT INTO t (id) VALUES ('x')");
  store.close();
  const database = new Database(folder.options("a").path);
  database.exec("UPDATE __patina_state SET value = 'no mark' WHERE key = 'run'");
  database.close();
  expect(folder.open("a", SELF).needsVersionRecovery).toBe(true);
});

test("no recovery of lost versions is needed for a cleanly closed database that has no local writes", () => {
  folder.open("a", SELF).close();
  expect(folder.open("a", AFTER_RESTART).needsVersionRecovery).toBe(false);
});

test("recovery from peers is needed when a power failure lost every version that the replica wrote", () => {
  const before = folder.open("a", { ...SELF, schemaFiles: SMALL_SCHEMA });
  const { size } = statSync(`${folder.options("a").path}-wal`);
  write(before, "INSERT INTO t (id, a) VALUES ('1', 1)");
  copyFiles("a", "lost");
  truncateSync(`${folder.options("lost").path}-wal`, size);
  const store = folder.open("lost", AFTER_RESTART);
  expect(head(store)).toBe(0);
  expect(store.needsVersionRecovery).toBe(true);
  expect(() => write(store, "INSERT INTO t (id, a) VALUES ('2', 2)")).toThrow(
    expect.objectContaining({ code: "STORE_BUSY" }),
  );
});

test("recovery of lost versions is needed after restoring a database copy made before the first write", () => {
  folder.open("a", SELF).close();
  copyFiles("a", "empty");
  const store = folder.open("a", SELF);
  write(store, "INSERT INTO t (id) VALUES ('x')");
  store.close();
  copyFileSync(folder.options("empty").path, folder.options("a").path);
  expect(folder.open("a", SELF).needsVersionRecovery).toBe(true);
});

/**
 * Writes six versions, replicates them to a peer, and copies the database to `name`. Unless
 * `isWhole` is set, the copy's WAL is truncated so that it loses the last three versions.
 */
function writeAndLose(
  name: string,
  options: { isWhole?: boolean; synchronous?: "normal" | "full" } = {},
): { before: Store; peer: Store } {
  const { isWhole = false, synchronous = "normal" } = options;
  const before = folder.open("a", { ...SELF, schemaFiles: SMALL_SCHEMA, synchronous });
  const peer = folder.open("b", { actorId: actor(2) });
  for (const id of ["1", "2", "3"]) write(before, "INSERT INTO t (id, a) VALUES (?, 1)", id);
  const log = `${folder.options("a").path}-wal`;
  const { size } = statSync(log);
  write(before, "UPDATE t SET a = 2 WHERE id = '1'");
  write(before, "DELETE FROM t WHERE id = '2'");
  write(before, "INSERT INTO t (id, a, b) VALUES ('4', 3, 'new')");
  expect(statSync(log).size).toBeGreaterThan(size);
  copyAll(before, peer);
  copyFiles("a", name);
  if (!isWhole) truncateSync(`${folder.options(name).path}-wal`, size);
  return { before, peer };
}

function copyFiles(source: string, target: string): void {
  for (const suffix of ["", "-wal", ".run"]) {
    const from = `${folder.options(source).path}${suffix}`;
    if (existsSync(from)) copyFileSync(from, `${folder.options(target).path}${suffix}`);
  }
}

function head(store: Store): number {
  return store.ledger.bookkeeping.head(store.actorId);
}
