/** Tests what only the SQLite storage of tombstone collection has: triggers, schemas and readers. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { insertFloor } from "../../core/collection/causal-length.ts";
import { NEEDS_SYNC } from "../../core/collection/merge-filter.ts";
import { createPrng } from "#base/prng.ts";
import { TableWatch } from "../../subscriptions/table-watch.ts";
import type { Changeset, ChangeStreamEvent } from "../../types.ts";
import {
  actor,
  apply,
  contendedWrites,
  rowsOf,
  serve,
  SMALL_SCHEMA,
  storedState,
  StoreFolder,
  tablesOf,
  TS,
  write,
  writeAll,
} from "../store-fixture.ts";
import { repair, run, startEpochs, syncFrom } from "./collection-fixture.ts";

let folder: StoreFolder;
beforeEach(() => void (folder = new StoreFolder()));
afterEach(() => folder.remove());

test.each([
  "INSERT INTO t (id) VALUES ('x')",
  "INSERT INTO t (id) VALUES ('x'), ('y')",
  "INSERT OR IGNORE INTO t (id) VALUES ('x')",
  "REPLACE INTO t (id, a) VALUES ('old', 1)",
  "INSERT INTO t (id) VALUES ('deleted')",
  "UPDATE t SET id = 'x' WHERE id = 'old'",
  "INSERT INTO k VALUES ('x')",
  "INSERT OR IGNORE INTO k VALUES ('x')",
  "INSERT OR IGNORE INTO p VALUES ('7', 8, 1.5)",
])("after a restart, %s starts with a sentinel just above the epoch's floor", (sql) => {
  let store = folder.open("a");
  write(store, "INSERT INTO t (id) VALUES ('old'), ('deleted')");
  write(store, "DELETE FROM t WHERE id = 'deleted'");
  startEpochs(store, 2);
  store.close();
  store = folder.open("a");
  const changes = write(store, sql).flatMap((one) => (one.kind === "full" ? one.changes : []));
  const live = changes.filter(({ cl }) => cl % 2 === 1);
  expect(live[0]?.cid).toBe("-1");
  expect(new Set(live.map(({ cl }) => cl))).toEqual(new Set([insertFloor(2) + 1]));
});

test("a table that is added later gets the floor, and rewriting an identical row replicates nothing", () => {
  const store = folder.open("a");
  startEpochs(store, 1);
  store.applySchema([...SMALL_SCHEMA, EXTRA], TS);
  expect(write(store, "REPLACE INTO extra VALUES ('x', 1)")[0]).toMatchObject({
    changes: [{ cl: insertFloor(1) + 1 }, { cl: insertFloor(1) + 1 }],
  });
  startEpochs(store, 1);
  expect(write(store, "REPLACE INTO extra VALUES ('x', 1)")).toEqual([]);
  const both = [{ sql: "REPLACE INTO k VALUES ('x')" }, { sql: "DELETE FROM k" }];
  expect(writeAll(store, both)).toEqual([]);
});

test("rows from different epochs merge to the same state with and without the direct paths", () => {
  for (let seed = 1; seed <= 5; seed += 1) {
    const prng = createPrng(seed);
    const writer = folder.open(`writer${seed}`);
    const changesets: Changeset[] = [];
    for (let step = 0; step < 60; step += 1) {
      if (step % 20 === 0) startEpochs(writer, 1, Infinity);
      changesets.push(...writeAll(writer, contendedWrites(prng)));
    }
    const shuffled = prng.shuffle(changesets);
    const [direct, plain] = [true, false].map((writesRowsDirectly) => {
      const store = folder.open(`${writesRowsDirectly}${seed}`, {
        actorId: actor(1),
        writesRowsDirectly,
      });
      apply(store, shuffled);
      expect(tablesOf(store)).toEqual(tablesOf(writer));
      return { ...storedState(store) };
    });
    expect(direct).toEqual(plain);
  }
});

test("a purge leaves no trace of deleted rows in the clock tables or the version map", () => {
  const store = folder.open("a");
  for (let at = 0; at < 3; at += 1) {
    write(
      store,
      `INSERT INTO t (id) SELECT ${at} || value FROM json_each(?)`,
      JSON.stringify([...Array(900).keys()]),
    );
    write(store, "DELETE FROM t");
  }
  write(store, "INSERT INTO k VALUES ('live')");
  expect(store.countTombstones()).toBe(2_700);
  startEpochs(store, 3);
  const tables = ["t__crsql_pks", "t__crsql_clock", "__patina_versions"];
  expect(tables.map((name) => rowsOf(store, `SELECT 1 FROM ${name}`).length)).toEqual([0, 0, 1]);
  expect(store.checkBookkeeping().findings).toEqual([]);
});

test("a change stream reader that has missed a purged delete is reset", () => {
  const store = folder.open("a");
  write(store, "INSERT INTO t (id) VALUES ('x')");
  const from = { databaseId: store.databaseId, dbVersion: store.ledger.lastLocal };
  const [stalled, resumed]: [ChangeStreamEvent[], ChangeStreamEvent[]] = [[], []];
  const reader = store.publisher.streams.add({ from, tables: null, credit: 0 }, (one) =>
    stalled.push(one),
  );
  write(store, "DELETE FROM t");
  startEpochs(store, 3);
  reader.grant(1);
  store.publisher.streams.add({ from, tables: null, credit: 1 }, (one) => resumed.push(one));
  expect([stalled[0]?.kind, resumed[0]?.kind]).toEqual(["reset", "reset"]);
});

test("readers and subscriptions see a row that a repair drops as deleted, and peers see nothing", () => {
  const [peer, stale] = [folder.open("peer"), folder.open("stale")];
  apply(stale, write(peer, "INSERT INTO t (id) VALUES ('x')"));
  write(peer, "DELETE FROM t");
  startEpochs(peer, 3);
  const events: ChangeStreamEvent[] = [];
  const from = { databaseId: stale.databaseId, dbVersion: stale.ledger.lastLocal };
  stale.publisher.streams.add({ from, tables: null, credit: 9 }, (one) => events.push(one));
  const watch = new TableWatch(stale.databaseForTests);
  watch.add("t");
  repair(stale, peer);
  expect(events.at(-1)).toMatchObject({ kind: "rows", rows: [{ key: ["x"], row: null }] });
  expect(watch.changed().get("t")).toEqual([{ key: ["x"], isDeleted: true }]);
  expect(stale.ledger.bookkeeping.head(stale.actorId)).toBe(0);
  expect(stale.checkRows({ table: "t", afterKey: 0 }).findings).toEqual([]);
  expect(write(stale, "INSERT INTO t (id) VALUES ('x')")[0]).toMatchObject({
    changes: { 0: { cl: insertFloor(3) + 1 } },
  });
});

test("a deferred row whose delete was collected does not appear when its table is added", () => {
  const peer = folder.open("peer", { schemaFiles: [...SMALL_SCHEMA, EXTRA] });
  const stale = folder.open("stale");
  apply(stale, write(peer, "INSERT INTO extra VALUES ('deleted', 1), ('kept', 1)"));
  write(peer, "DELETE FROM extra WHERE id = 'deleted'");
  startEpochs(peer, 3);
  repair(stale, peer);
  syncFrom(stale, peer);
  stale.applySchema([...SMALL_SCHEMA, EXTRA], TS);
  expect(rowsOf(stale, "SELECT id FROM extra")).toEqual([["kept"]]);
});

test("a deferred value does not recreate its row after the row's tombstone was purged", () => {
  const wider = [
    { name: "small.sql", text: SMALL_SCHEMA[0]?.text.replace("a, b", "a, c, b") ?? "" },
  ];
  const [writer, store] = [folder.open("writer", { schemaFiles: wider }), folder.open("store")];
  apply(writer, write(store, "INSERT INTO t (id) VALUES ('x')"));
  write(store, "DELETE FROM t");
  apply(store, write(writer, "UPDATE t SET c = 1"));
  startEpochs(store, 3);
  store.applySchema(
    [{ name: "small.sql", text: SMALL_SCHEMA[0]?.text.replace("'')", "'', c)") ?? "" }],
    TS,
  );
  expect(rowsOf(store, "SELECT id, c FROM t")).toEqual([]);
});

test("a buffered chunk does not recreate its row after the row's tombstone was purged", () => {
  const [writer, store] = [folder.open("writer"), folder.open("store")];
  apply(writer, write(store, "INSERT INTO t (id) VALUES ('x'), ('y')"));
  write(writer, "UPDATE t SET a = 1");
  const chunks = serve(writer, writer.actorId, { start: 1, end: 1 }, 1);
  expect(apply(store, chunks.slice(0, 1))).toMatchObject([{ kind: "buffered" }]);
  write(store, "DELETE FROM t WHERE id = 'x'");
  startEpochs(store, 3);
  expect(apply(store, chunks.slice(1))).toMatchObject([{ kind: "buffered" }]);
  expect(apply(store, chunks.slice(0, 1))).toMatchObject([{ kind: "refused", reason: NEEDS_SYNC }]);
  expect(rowsOf(store, "SELECT id FROM t")).toEqual([["y"]]);
});

test("a peer that has not caught up with its own horizon cannot repair another replica", () => {
  const [first, second, third] = [folder.open("1"), folder.open("2"), folder.open("3")];
  apply(third, write(first, "INSERT INTO t (id) VALUES ('x')"));
  write(first, "DELETE FROM t");
  startEpochs(first, 3);
  repair(second, first);
  expect(run(third, "adopt", run(second, "offer"))).toBe("unhelpful");
  syncFrom(second, first);
  repair(third, second);
  expect(rowsOf(third, "SELECT id FROM t")).toEqual([]);
});

test("a peer repairs others once the versions that it lacks have been unavailable for long enough", () => {
  const [gone, peer, fresh] = [folder.open("1"), folder.open("2"), folder.open("3")];
  write(gone, "INSERT INTO t (id) VALUES ('x')");
  startEpochs(gone, 3);
  repair(peer, gone);
  const offerAt = (uptimeMs: number, waitMs: number | null) => {
    peer.collect({ name: "checkLostVersions", args: [waitMs], uptimeMs });
    return run(fresh, "adopt", run(peer, "offer"));
  };
  const early = [offerAt(0, 100), offerAt(500, null), offerAt(599, 100)];
  expect(early).toEqual(["unhelpful", "unhelpful", "unhelpful"]);
  expect(offerAt(600, 100)).toBe("repairing");
  startEpochs(peer, 1);
  expect(peer.collector.view.epoch).toBe(4);
});

test("writes that share a commit each get the floor, also after one of them has failed", () => {
  const store = folder.open("a");
  startEpochs(store, 2);
  const writes = ["('x')", "('y'), ('x')", "('y')"].map((values) => () => {
    return store.transact([{ sql: `INSERT INTO t (id) VALUES ${values}` }], TS);
  });
  expect(store.writeBatch(writes, Infinity).map(({ ok }) => ok)).toEqual([true, false, true]);
  const sentinel = { cid: "-1", seq: 0, cl: insertFloor(2) + 1 };
  expect(serve(store, store.actorId, { start: 1, end: 2 })).toMatchObject([
    { changes: { 0: sentinel } },
    { changes: { 0: sentinel } },
  ]);
});

test("a peer's queries with malformed keys or unknown tables are reported as absent", () => {
  const store = folder.open("a");
  const keys = [new Uint8Array(), new Uint8Array([2, 9]), new Uint8Array([2, 9, 1, 9, 2])];
  const queries = ["t", "nothing"].flatMap((table) =>
    keys.map((pk) => ({ table, pk, witnesses: [] })),
  );
  expect(run(store, "report", queries)).toEqual(
    queries.map(() => ({ cl: 0, witnesses: 0, isFragment: false, fingerprint: 0 })),
  );
});

const EXTRA = { name: "extra.sql", text: "CREATE TABLE extra (id TEXT NOT NULL PRIMARY KEY, v);" };
