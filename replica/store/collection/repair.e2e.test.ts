/** Tests repairs, audits and purges with exact orders of delivery, and with crashes. */
import { copyFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test } from "vitest";
import { packKey } from "../../core/wire/packed-key.ts";
import { backupDatabase, hasStartedCollection, restoreDatabase } from "../../database/backup.ts";
import {
  actor,
  apply,
  rowsOf,
  serve,
  SMALL_SCHEMA,
  StoreFolder,
  TS,
  write,
} from "../store-fixture.ts";
import type { Store } from "../store.ts";
import { audit, comparePage, repair, run, startEpochs, syncFrom } from "./collection-fixture.ts";

let folder: StoreFolder;
let peer: Store;
let stale: Store;
let other: Store;
beforeEach(() => {
  folder = new StoreFolder();
  [peer, stale, other] = [openStarted(1), openStarted(2), openStarted(3)];
});
afterEach(() => folder.remove());

test("a row that one part of a split has accepted as unsent is removed by the part that deleted it", () => {
  apply(peer, insertRows(stale, 1));
  write(peer, "DELETE FROM t");
  write(other, "INSERT INTO k VALUES ('other')");
  for (const store of [peer, other]) startEpochs(store, 3);
  rejoin(stale, other);
  startEpochs(other, 3);
  expect(countRows(other)).toBe(1);
  repair(other, peer);
  expect(countRows(other)).toBe(0);
});

test("a repair removes a row that the peer has deleted after receiving only an update of it", () => {
  insertRows(stale, 1);
  apply(peer, write(stale, "UPDATE t SET a = 1"));
  write(peer, "DELETE FROM t");
  startEpochs(peer, 3);
  rejoin(stale, peer);
  expect([peer, stale].map(countRows)).toEqual([0, 0]);
});

test("a host that has collected by itself keeps a row from epoch 0 whose columns were all updated", () => {
  const lone = folder.open("lone");
  insertRows(lone, 1);
  write(lone, "UPDATE t SET a = 1, b = 'updated'");
  write(peer, "INSERT INTO k VALUES ('other')");
  for (const store of [peer, lone]) startEpochs(store, 3);
  repair(lone, peer);
  expect(countRows(lone)).toBe(1);
});

test.each([1, 101])(
  "an audit keeps and reports %i rows whose delete was collected before their insert arrived",
  (rows) => {
    apply(other, insertRows(stale, rows));
    apply(peer, write(other, "DELETE FROM t"));
    startEpochs(peer, 3);
    rejoin(stale, peer);
    advanceTogether();
    expect(audit(peer, other)).toMatchObject({ unresolved: rows, removed: 0 });
    syncFrom(stale, peer);
    expect([peer, stale].map(countRows)).toEqual([rows, rows]);
    peer.close();
    const { unresolved, unresolvedRows } = folder.open("1").collector.view;
    expect([unresolved, unresolvedRows[0]]).toEqual([rows, 't "0"']);
  },
);

test("an audit keeps a row that was removed from the peer's database by hand", () => {
  insertRows(peer, 1);
  advanceTogether();
  other.databaseForTests.exec(
    "SELECT crsql_internal_sync_bit(1); DELETE FROM t; DELETE FROM t__crsql_clock; SELECT crsql_internal_sync_bit(0)",
  );
  expect([audit(peer, other).unresolved, countRows(peer)]).toEqual([1, 1]);
  write(peer, "DELETE FROM t");
  insertRows(peer, 1);
  syncFrom(other, peer);
  expect([audit(peer, other).unresolved, countRows(other)]).toEqual([0, 1]);
});

test("a replica does not vouch for own versions that no peer has confirmed", () => {
  insertRows(peer, 1);
  write(peer, "DELETE FROM t");
  startEpochs(peer, 3);
  const queries = [
    { table: "t", pk: packKey(["0"]), witnesses: [{ actorId: peer.actorId, version: 1 }] },
  ];
  const report = (ownVersionMax: number) => run(peer, "report", queries, ownVersionMax);
  expect(report(0)).toBeNull();
  expect(report(1)).toMatchObject([{ cl: 0, witnesses: 1 }]);
});

test("a replica reports its unconfirmed delete only to a peer whose row it has received", () => {
  apply(peer, insertRows(stale, 1));
  write(peer, "DELETE FROM t");
  const isDeletedFor = ({ actorId }: Store): boolean => {
    const queries = [{ table: "t", pk: packKey(["0"]), witnesses: [{ actorId, version: 1 }] }];
    return run(peer, "report", queries, 0)?.[0]?.cl !== 0;
  };
  expect([stale, other].map(isDeletedFor)).toEqual([true, false]);
});

test("a second repair keeps a new writer's row that the peer has not received yet", () => {
  apply(peer, insertRows(other, 1));
  write(peer, "DELETE FROM t");
  retire(40);
  expect(peer.collector.horizon.forgottenEpoch).toBeGreaterThan(0);
  const [first, second] = [folder.open("first"), folder.open("second")];
  insertRows(first, 1);
  for (const store of [first, second]) repair(store, peer);
  syncFrom(second, first);
  write(peer, "INSERT INTO k VALUES ('missed')");
  retire(2);
  repair(second, peer);
  expect(countRows(second)).toBe(1);
});

test("a repair requests a new member's rows again instead of taking that member for a forgotten writer", () => {
  apply(peer, insertRows(other, 1));
  write(peer, "DELETE FROM t");
  const cluster = write(peer, "INSERT INTO k VALUES ('received')");
  retire(40);
  const [first, second] = [folder.open("first"), folder.open("second")];
  apply(second, insertRows(first, 1));
  run(first, "recordUnsent", 0, peer.collector.horizon.epoch);
  for (const store of [first, second]) apply(store, cluster);
  repair(first, peer, [second]);
  repair(second, peer, [first]);
  expect([first, second].map(countRows)).toEqual([1, 0]);
  syncFrom(second, first);
  syncFrom(peer, second);
  expect([peer, second].map(countRows)).toEqual([1, 1]);
});

test("a replica does not serve the rest of a version whose deferred changes its repair has discarded", () => {
  const added = { name: "added.sql", text: "CREATE TABLE added (id TEXT NOT NULL PRIMARY KEY)" };
  const writer = folder.open("writer", { schemaFiles: [...SMALL_SCHEMA, added] });
  const statements = ["k", "added"].map((table) => ({ sql: `INSERT INTO ${table} VALUES ('x')` }));
  writer.transact(statements, TS);
  syncFrom(stale, writer);
  const served = () => serve(stale, writer.actorId, { start: 1, end: 1 });
  expect(served()).toMatchObject([{ changes: [{ table: "k" }, { table: "added" }] }]);
  write(writer, "INSERT INTO k VALUES ('missed')");
  startEpochs(writer, 5);
  repair(stale, writer);
  expect(served()).toEqual([]);
});

test("a replica that could not fetch a former writer's versions does not make its peers drop that writer's rows", () => {
  apply(peer, insertRows(other, 1));
  startEpochs(peer, 40);
  const stalled = folder.open("stalled");
  repair(stalled, peer);
  for (const uptimeMs of [0, 100])
    stalled.collect({ name: "checkLostVersions", args: [100], uptimeMs });
  write(stalled, "INSERT INTO k VALUES ('missed')");
  for (let left = 3; left > 0; left -= 1)
    run(stalled, "startEpoch", { retentionMs: 0, members: [stalled.actorId], retiredMax: 0 });
  repair(peer, stalled);
  expect(countRows(peer)).toBe(1);
});

test("a former standalone host keeps a republished row if the peer has only its former ID's versions", () => {
  const before = folder.open("lone");
  startEpochs(before, 1);
  insertRows(before, 1);
  before.requestNewIdentity();
  before.close();
  const lone = folder.open("lone");
  write(peer, "INSERT INTO k VALUES ('other')");
  startEpochs(peer, 5);
  repair(lone, peer);
  apply(peer, serve(lone, before.actorId, { start: 1, end: 1 }));
  startEpochs(peer, 3);
  repair(lone, peer);
  expect(countRows(lone)).toBe(1);
  syncFrom(peer, lone);
  write(peer, "DELETE FROM t");
  startEpochs(peer, 3);
  repair(lone, peer);
  expect(countRows(lone)).toBe(0);
});

test("an audit reports a row that a peer has deleted and then recreated from an update", () => {
  apply(other, write(stale, "INSERT INTO t (id, b) VALUES ('x', 'inserted')"));
  apply(peer, write(other, "DELETE FROM t"));
  startEpochs(peer, 3);
  rejoin(stale, peer);
  write(peer, "UPDATE t SET a = 1");
  advanceTogether();
  expect(audit(peer, other)).toMatchObject({ unresolved: 1 });
  write(peer, "DELETE FROM t");
  syncFrom(other, peer);
  expect([peer, other].map(countRows)).toEqual([0, 0]);
});

test.each([0, 1])(
  "an audit reports different values after a late insert from epoch %i has merged with a deleted row",
  (epoch) => {
    if (epoch === 0) [peer, other] = [folder.open("peer"), folder.open("other")];
    apply(stale, write(peer, "INSERT INTO t (id, a, b) VALUES ('x', 9, 'a')"));
    write(other, "INSERT INTO t (id, a, b) VALUES ('x', 1, 'z')");
    write(peer, "DELETE FROM t");
    startEpochs(peer, 3);
    rejoin(other, peer);
    rejoin(stale, peer);
    advanceTogether();
    expect(audit(peer, stale)).toMatchObject({ unresolved: 1 });
    write(peer, "DELETE FROM t");
    write(peer, "INSERT INTO t (id, a, b) VALUES ('x', 2, 'm')");
    syncFrom(stale, peer);
    expect(rowsOf(stale, "SELECT * FROM t")).toEqual(rowsOf(peer, "SELECT * FROM t"));
    expect(countRows(stale)).toBe(1);
  },
);

test("an audit reports a row that has its insert but none of the peer's written columns", () => {
  write(peer, "INSERT INTO t (id, a) VALUES ('x', 7)");
  advanceTogether();
  other.databaseForTests.exec(
    "SELECT crsql_internal_sync_bit(1); UPDATE t SET a = 0;" +
      " DELETE FROM t__crsql_clock WHERE col_name <> '-1'; SELECT crsql_internal_sync_bit(0)",
  );
  for (const [store, audited] of [
    [other, peer],
    [peer, other],
  ] as const) {
    expect(audit(store, audited)).toMatchObject({ unresolved: 1, removed: 0 });
  }
});

test("an audit finds nothing in rows that differ only by recent writes", () => {
  insertRows(peer, 4);
  advanceTogether();
  write(peer, "UPDATE t SET a = 1 WHERE id = '0'");
  write(stale, "UPDATE t SET a = 2 WHERE id = '1'");
  write(stale, "DELETE FROM t WHERE id = '2'");
  expect([audit(peer, stale).unresolved, audit(stale, peer).unresolved]).toEqual([0, 0]);
});

test("an update does not bring back a row that a repair has removed ahead of its delete", () => {
  removeAheadOfDelete();
  write(other, "UPDATE t SET a = 1");
  syncFrom(stale, other);
  expect(countRows(stale)).toBe(0);
});

test("a replica passes on the delete of a row that its repair has already removed", () => {
  removeAheadOfDelete();
  syncFrom(stale, peer);
  syncFrom(other, stale);
  expect(countRows(other)).toBe(0);
});

test("a purge that crashes inside a slice is finished after the restart", () => {
  insertRows(peer, 1_200);
  write(peer, "DELETE FROM t WHERE id <> '7'");
  startEpochs(peer, 1);
  run(peer, "startEpoch", { retentionMs: 0, members: [], retiredMax: 1_000 });
  crashBefore(peer, "DELETE ON t__crsql_pks WHEN OLD.id = '1100'");
  while (peer.collector.view.isPurgeDue) run(peer, "purge");
  const restarted = folder.open("crashed");
  expect(rowsOf(restarted, "SELECT 1 FROM t__crsql_pks")).toHaveLength(201);
  while (restarted.collector.view.isPurgeDue) run(restarted, "purge");
  expect(rowsOf(restarted, "SELECT id FROM t__crsql_pks")).toEqual([["7"]]);
  expectConsistent(restarted);
});

test.each([
  ["inside a page", "DELETE ON t WHEN OLD.id = '550'", 102],
  ["before it saves the horizon", "INSERT ON __patina_collection WHEN NEW.name = 'horizons'", 2],
])("a repair that crashes %s runs again after the restart", (_, event, rowsLeft) => {
  apply(stale, insertRows(peer, 600));
  write(stale, "INSERT INTO t (id) VALUES ('unsent')");
  write(peer, "DELETE FROM t WHERE id <> '7'");
  startEpochs(peer, 3);
  run(stale, "adopt", run(peer, "offer"));
  crashBefore(stale, event);
  while (comparePage(stale, peer));
  run(stale, "endRepair");
  const restarted = folder.open("crashed");
  expect(countRows(restarted)).toBe(rowsLeft);
  rejoin(restarted, peer);
  for (const store of [restarted, peer]) {
    expect(rowsOf(store, "SELECT id FROM t ORDER BY id")).toEqual([["7"], ["unsent"]]);
  }
  expectConsistent(restarted);
});

test("a backup in Corrosion's format preserves the horizon and a repair's local tombstones", async () => {
  removeAheadOfDelete();
  const [path, target] = [folder.options("backup").path, folder.options("restored").path];
  backupDatabase({ source: folder.options("2").path, target: path });
  folder.open("new");
  expect([path, folder.options("new").path].map(hasStartedCollection)).toEqual([true, false]);
  await restoreDatabase({ source: { kind: "file", path }, target, identity: { kind: "new" } });
  const restored = folder.open("restored");
  expect(restored.collector.horizon).toEqual(stale.collector.horizon);
  write(other, "UPDATE t SET a = 1");
  syncFrom(restored, other);
  expect(countRows(restored)).toBe(0);
  expectConsistent(restored);
  apply(restored, serve(peer, peer.actorId, { start: 2, end: 2 }));
  startEpochs(restored, 3);
  expect(restored.countTombstones()).toBe(0);
});

function openStarted(number: number): Store {
  const store = folder.open(String(number), { actorId: actor(number) });
  startEpochs(store, 1);
  return store;
}

/** Starts epochs on `peer` in which it forgets every writer that has no rows. */
function retire(epochs: number): void {
  for (let left = epochs; left > 0; left -= 1) {
    run(peer, "startEpoch", { retentionMs: 0, members: [peer.actorId], retiredMax: 0 });
    while (peer.collector.view.isPurgeDue) run(peer, "purge");
  }
}

function insertRows(store: Store, count: number) {
  const ids = JSON.stringify([...Array(count).keys()]);
  return write(store, "INSERT INTO t (id) SELECT value FROM json_each(?)", ids);
}

function countRows(store: Store): number {
  return rowsOf(store, "SELECT 1 FROM t").length;
}

function rejoin(store: Store, member: Store): void {
  repair(store, member);
  syncFrom(store, member);
  syncFrom(member, store);
}

/** Gives all stores a horizon that contains every version of `peer`. */
function advanceTogether(): void {
  for (const epochs of [0, 3]) {
    startEpochs(peer, epochs);
    for (const store of [stale, other]) {
      expect(run(store, "adopt", run(peer, "offer"))).toBe("adopted");
      syncFrom(store, peer);
    }
  }
}

/** Makes a repair on `stale` remove a row whose delete is too recent for the horizon. */
function removeAheadOfDelete(): void {
  apply(stale, insertRows(peer, 1));
  write(peer, "INSERT INTO k VALUES ('missed')");
  startEpochs(peer, 3);
  rejoin(other, peer);
  write(peer, "DELETE FROM t");
  repair(stale, peer);
}

/** Copies the files to the store `crashed` during a transaction, as a killed process leaves them. */
function crashBefore(store: Store, event: string): void {
  const database = store.databaseForTests;
  database.function("crash", () => {
    for (const suffix of ["", "-wal"]) {
      copyFileSync(database.name + suffix, folder.options("crashed").path + suffix);
    }
  });
  database.exec(`CREATE TEMP TRIGGER crash BEFORE ${event} BEGIN SELECT crash(); END`);
}

function expectConsistent(store: Store): void {
  expect(store.checkBookkeeping().findings).toEqual([]);
  expect(store.checkRows({ table: "t", afterKey: 0 }).findings).toEqual([]);
}
