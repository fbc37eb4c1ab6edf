/** Tests the store's write, merge, sync and schema rules with the real cr-sqlite extension. */
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { packKey } from "../../core/wire/packed-key.ts";
import { backupDatabase } from "../../database/backup.ts";
import type { Changeset, ColumnChange, FullChangeset } from "../../types.ts";
import { SERVED_CHANGES_MAX } from "../merge/serve-versions.ts";
import type { Store } from "../store.ts";
import {
  StoreFolder,
  TS,
  actor,
  apply,
  copyAll,
  rowsOf,
  serve,
  write,
  writeAll,
} from "../store-fixture.ts";
import { packCommit, unpackCommit } from "../thread/store-messages.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("a transaction becomes one version and reports the rows affected by each statement", () => {
  const store = open();
  const answer = store.transact(
    [
      { sql: "INSERT INTO t VALUES (?, ?, ?)", params: ["x", 5n, "b"] },
      { sql: "UPDATE t SET b = :b", params: { ":b": "c" } },
      { sql: "SELECT * FROM t" },
      { sql: "UPDATE t SET b = 'd' RETURNING id" },
    ],
    TS,
  );
  expect(answer.results.map((result) => result.rowsAffected)).toEqual([1, 1, 0, 1]);
  expect(answer.commit).toMatchObject({ version: 1, ts: TS });
  const [changeset] = answer.commit?.changesets ?? [];
  expect(changeset?.changes.map(({ cid, val }) => [cid, val])).toEqual([
    ["a", 5n],
    ["b", "d"],
  ]);
});

test("a version larger than 8 KiB is split into chunks with contiguous ranges of sequence numbers", () => {
  const store = open();
  const rows = Array.from({ length: 200 }, (_, index) => ({
    sql: "INSERT INTO t VALUES (?, 1, ?)",
    params: [`k${index}`, "x".repeat(60)],
  }));
  const chunks = writeAll(store, rows) as FullChangeset[];
  expect(chunks.length).toBeGreaterThan(1);
  let next = 0;
  for (const chunk of chunks) {
    expect(chunk.seqs.start).toBe(next);
    next = chunk.seqs.end + 1;
  }
  expect(next - 1).toBe(chunks[0]?.lastSeq);
});

test("a replica that drops a tombstone unilaterally diverges when it reinserts the row", () => {
  // Decision 50 (tombstone collection) depends on this: cr-sqlite stores a row's causal length, its
  // count of inserts and deletes, only in its clock table.
  const [owner, dropper, keeper] = [open(), open(), open()];
  write(owner, "INSERT INTO t (id, a) VALUES ('x', 1)");
  write(owner, "DELETE FROM t");
  for (const store of [dropper, keeper]) copyAll(owner, store);
  dropTombstones(dropper);
  const again = write(dropper, "INSERT INTO t (id, a) VALUES ('x', 2)");
  expect(apply(keeper, again)).toMatchObject([{ kind: "applied", rowsChanged: 0 }]);
  expect(rowsOf(dropper, "SELECT id, a FROM t")).toEqual([["x", 2n]]);
  expect(rowsOf(keeper, "SELECT id, a FROM t")).toEqual([]);
  // A reinsert by a replica that kept the tombstone wins on every replica.
  const next = write(keeper, "INSERT INTO t (id, a) VALUES ('x', 3)");
  for (const store of [owner, dropper]) apply(store, next);
  for (const store of [owner, dropper, keeper])
    expect(rowsOf(store, "SELECT id, a FROM t")).toEqual([["x", 3n]]);
});

test("a replica that dropped a tombstone serves the delete's version without changes, so a lagging replica keeps and spreads the row", () => {
  const [owner, dropper, old] = [open(), open(), open()];
  write(owner, "INSERT INTO t (id, a) VALUES ('x', 1)");
  copyAll(owner, old);
  write(owner, "DELETE FROM t");
  copyAll(owner, dropper);
  dropTombstones(dropper);
  const response = serve(dropper, owner.actorId, { start: 1, end: 2 });
  expect(response).toMatchObject([{ kind: "empty", versions: { start: 1, end: 2 } }]);
  apply(old, response);
  const fresh = open();
  copyAll(old, fresh);
  for (const store of [old, fresh]) expect(rowsOf(store, "SELECT id FROM t")).toEqual([["x"]]);
  // Syncing from a replica that kept the tombstone does delete the row.
  const other = open();
  copyAll(owner, other);
  expect(rowsOf(other, "SELECT id FROM t")).toEqual([]);
});

test("writes that change nothing consume no version number and publish no changes", () => {
  const store = open();
  write(store, "INSERT INTO t VALUES ('x', 1, 'b')");
  const upsert =
    "INSERT INTO t VALUES ('x', 1, 'b') ON CONFLICT DO UPDATE SET a = excluded.a, b = excluded.b";
  expect(write(store, upsert)).toEqual([]);
  expect(write(store, "UPDATE t SET a = 1, b = 'b'")).toEqual([]);
  expect(write(store, "DELETE FROM t WHERE id = 'absent'")).toEqual([]);
  expect(write(store, "SELECT 1")).toEqual([]);
  const [next] = write(store, "UPDATE t SET a = 2, b = 'b'") as FullChangeset[];
  expect(next).toMatchObject({ version: 2, changes: [{ cid: "a", val: 2n }] });
});

test("a failing statement rolls back the whole transaction, and the error includes its number", () => {
  const store = open();
  const insert = { sql: "INSERT INTO t VALUES ('x', 1, 'b')" };
  expect(() => writeAll(store, [insert, { sql: "INSERT INTO t VALUES ('x', 1, NULL)" }])).toThrow(
    /statement 2: .*constraint failed/,
  );
  expect(rowsOf(store, "SELECT * FROM t")).toEqual([]);
  expect(write(store, insert.sql)).toMatchObject([{ version: 1 }]);
});

test.each([
  ["CREATE TABLE z (id TEXT NOT NULL PRIMARY KEY)", "STORE_STATEMENT"],
  ["DROP TABLE t", "STORE_STATEMENT"],
  ["PRAGMA journal_mode = DELETE", "STORE_STATEMENT"],
  ["ATTACH '/tmp/x' AS x", "STORE_STATEMENT"],
  ["VACUUM", "STORE_STATEMENT"],
  ["REINDEX", "STORE_STATEMENT"],
  ["BEGIN", "STORE_SQL"],
  ["COMMIT", "STORE_SQL"],
  ["SAVEPOINT s", "STORE_SQL"],
  ["", "STORE_SQL"],
  ["SELECT crsql_internal_sync_bit(1)", "STORE_SQL"],
  ["DELETE FROM __patina_versions", "STORE_SQL"],
  ["INSERT INTO t VALUES ('x', 1, 'b'); DELETE FROM t", "STORE_SQL"],
])("a statement other than a single read or write of rows is rejected: %s", (sql, code) => {
  const store = open();
  expect(() => write(store, sql)).toThrow(expect.objectContaining({ code }));
});

test("updating a primary key replicates the complete row under the new key and deletes the old key", () => {
  const [source, target] = [open(), open()];
  for (const x of [1n, 2n, 3n]) write(source, "INSERT INTO p VALUES (?, 'y', 0.5)", x);
  write(source, "INSERT INTO t VALUES ('x', 1, 'b')");
  copyAll(source, target);
  const run = (sql: string): number | undefined =>
    source.transact([{ sql }], TS).results[0]?.rowsAffected;
  expect(run("UPDATE p SET x = x + 10, v = 2 * x WHERE x > 1")).toBe(2);
  expect(run("UPDATE p SET y = 'z', v = 7 WHERE x = 1 RETURNING x")).toBe(1);
  expect(run("UPDATE t SET id = 'x', a = 2")).toBe(1);
  expect(() => run("UPDATE p SET x = 12, y = 'y'")).toThrow(/UNIQUE constraint failed/);
  copyAll(source, target);
  for (const store of [source, target]) {
    expect(rowsOf(store, "SELECT * FROM p ORDER BY x")).toEqual([
      [1n, "z", 7],
      [12n, "y", 4],
      [13n, "y", 6],
    ]);
    expect(rowsOf(store, "SELECT * FROM t")).toEqual([["x", 2n, "b"]]);
  }
});

test("integers, reals, strings and blobs keep their types when replicated", () => {
  const [source, target] = [open(), open()];
  const values = [5n, 5, "5", Uint8Array.of(5), -(2n ** 63n), 2n ** 53n + 1n, null, 0.5];
  for (const [index, value] of values.entries()) {
    write(source, "INSERT INTO t VALUES (?, ?, '')", `k${index}`, value);
  }
  copyAll(source, target);
  const typed = "SELECT id, typeof(a), a FROM t ORDER BY id";
  expect(rowsOf(target, typed)).toEqual(rowsOf(source, typed));
});

test("keys of 200 bytes and integers with the highest bit set survive a merge", () => {
  const [source, target] = [open(), open()];
  for (const x of [0n, 127n, 128n, 200n, 65_535n, 2n ** 31n, -1n, -200n, 2n ** 63n - 1n]) {
    write(source, "INSERT INTO p VALUES (?, ?, 1.0)", x, "y".repeat(200));
  }
  copyAll(source, target);
  const all = "SELECT * FROM p ORDER BY x";
  expect(rowsOf(target, all)).toEqual(rowsOf(source, all));
});

test("equal values written by two replicas are attributed to the higher actor ID in either arrival order", () => {
  const [low, high] = [open(1), open(2)];
  const fromLow = write(low, "INSERT INTO t VALUES ('x', 1, 'b')");
  const fromHigh = write(high, "INSERT INTO t VALUES ('x', 1, 'b')");
  const forward = open(3);
  const backward = open(4);
  apply(forward, [...fromLow, ...fromHigh]);
  apply(backward, [...fromHigh, ...fromLow]);
  for (const store of [forward, backward]) {
    expect(serve(store, high.actorId, ONE)[0]?.kind).toBe("full");
    expect(serve(store, low.actorId, ONE)).toMatchObject([{ kind: "empty", versions: ONE }]);
  }
});

test("concurrent deletes are attributed to the higher actor ID in either arrival order", () => {
  const [low, high] = [open(1), open(2)];
  const base = write(low, "INSERT INTO t VALUES ('x', 1, 'b')");
  apply(high, base);
  const fromLow = write(low, "DELETE FROM t");
  const fromHigh = write(high, "DELETE FROM t");
  for (const order of [
    [...fromLow, ...fromHigh],
    [...fromHigh, ...fromLow],
  ]) {
    const store = open();
    apply(store, [...base, ...order]);
    expect(serve(store, high.actorId, ONE)).toMatchObject([{ kind: "full", version: 1 }]);
  }
});

test("concurrent key-only inserts are attributed to the higher actor ID in either arrival order", () => {
  const [low, high] = [open(1), open(2)];
  const fromLow = write(low, "INSERT INTO k VALUES ('x')");
  const fromHigh = write(high, "INSERT INTO k VALUES ('x')");
  for (const order of [
    [...fromLow, ...fromHigh],
    [...fromHigh, ...fromLow],
  ]) {
    const store = open();
    const outcomes = apply(store, order);
    expect(outcomes.map((outcome) => outcome.kind)).toEqual(["applied", "applied"]);
    expect(serve(store, high.actorId, ONE)).toMatchObject([{ kind: "full" }]);
  }
});

test("columns reset by a reinsert get their default value and are not sent to peers", () => {
  const { writer, resurrection } = resurrect();
  const reader = open();
  apply(reader, resurrection.slice(0, 1));
  // Of version 3, only the sentinel (the change that records that the row exists) and column `a`
  // remain, so the reader's old value of `b` is reset.
  apply(reader, serve(writer, writer.actorId, { start: 3, end: 3 }));
  expect(rowsOf(reader, "SELECT id, b FROM t")).toEqual([["x", ""]]);
  expect(columnsServed(reader, writer, 3)).toEqual(["-1", "a"]);
});

test("a row-existence marker (sentinel) that is generated locally while merging a column is not sent to peers", () => {
  const { writer } = resurrect();
  const reader = open();
  apply(reader, serve(writer, writer.actorId, { start: 4, end: 4 }));
  expect(rowsOf(reader, "SELECT id, b FROM t")).toEqual([["x", "d"]]);
  expect(columnsServed(reader, writer, 4)).toEqual(["b"]);
});

test("a multi-megabyte transaction is replicated in chunks and applied atomically", () => {
  const rows = roundsOf("PATINA_CHUNKED_ROWS", { usual: 1_000, full: 5_000 });
  const [source, target] = [open(1), open(2)];
  const text = "x".repeat(10_000);
  const statements = Array.from({ length: rows }, (_, row) => ({
    sql: "INSERT INTO t VALUES (?, ?, ?)",
    params: [`row ${row}`, BigInt(row), text],
  }));
  const { commit } = source.transact(statements, TS);
  // The replica thread receives only the first chunk and the row count. Peers fetch the rest
  // through sync.
  expect(unpackCommit(packCommit(commit))).toMatchObject({
    changesets: [{ seqs: { start: 0 }, lastSeq: 2 * rows - 1 }],
    rowsInAll: rows,
  });
  const chunks = serve(source, source.actorId, { start: 1, end: 1 });
  expect(chunks.length).toBeGreaterThan(0.8 * rows);
  const [last, ...others] = chunks.toReversed();
  apply(target, others);
  expect(rowsOf(target, "SELECT count(*) FROM t")).toEqual([[0n]]);
  expect(apply(target, [last!])).toMatchObject([{ kind: "applied" }]);
  const sums = "SELECT count(*), sum(a), sum(length(b)) FROM t";
  expect(rowsOf(target, sums)).toEqual(rowsOf(source, sums));
  expect(target.ledger.bookkeeping.partial(source.actorId, 1)).toBeUndefined();
  expect(rowsOf(target, "SELECT count(*) FROM __corro_buffered_changes")).toEqual([[0n]]);
}, 240_000);

test("statement journals are stored in files, where their cost is linear in the number of rows", () => {
  expect(open().databaseForTests.pragma("temp_store", { simple: true })).toBe(1n);
});

test("a transaction above the change limit is rejected with its change count", () => {
  const store = open();
  const count = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000000)";
  // Advance the `seq` counter to simulate a million changes.
  rowsOf(store, `${count} SELECT max(crsql_increment_and_get_seq()) FROM n`);
  expect(() => write(store, "INSERT INTO t VALUES ('x', 1, 'b')")).toThrow(
    "the transaction changes 1,000,002 column values, but the limit is 1,000,000",
  );
  expect(write(store, "INSERT INTO t VALUES ('x', 1, 'b')")).toMatchObject([{ version: 1 }]);
});

test("a partially received version is buffered, and merged when its missing changes arrive", () => {
  const [source, target] = [open(), open()];
  writeAll(source, [
    { sql: "INSERT INTO t VALUES ('x', 1, 'b')" },
    { sql: "INSERT INTO t VALUES ('y', 2, 'c')" },
  ]);
  const chunks = serve(source, source.actorId, ONE, 1) as FullChangeset[];
  expect(chunks).toHaveLength(4);
  const kinds = apply(target, [chunks[3]!, chunks[0]!, chunks[0]!, chunks[2]!]).map(
    ({ kind }) => kind,
  );
  expect(kinds).toEqual(["buffered", "buffered", "known", "buffered"]);
  expect(rowsOf(target, "SELECT * FROM t")).toEqual([]);
  expect(target.ledger.bookkeeping.partial(source.actorId, 1)?.seqs).toEqual([
    { start: 0, end: 0 },
    { start: 2, end: 3 },
  ]);
  expect(serve(target, source.actorId, ONE)).toHaveLength(2);
  expect(apply(target, [chunks[1]!])).toMatchObject([{ kind: "applied", rowsChanged: 2 }]);
  expect(rowsOf(target, "SELECT count(*) FROM __corro_buffered_changes")).toEqual([[0n]]);
  expect(rowsOf(target, "SELECT count(*) FROM __corro_seq_bookkeeping")).toEqual([[0n]]);
  expect(rowsOf(target, "SELECT id, a FROM t ORDER BY id")).toEqual([
    ["x", 1n],
    ["y", 2n],
  ]);
});

test("chunks that arrive together and form a complete version are merged without buffering", () => {
  const [source, target] = [open(), open()];
  writeAll(source, [
    { sql: "INSERT INTO t VALUES ('x', 1, 'b')" },
    { sql: "INSERT INTO t VALUES ('y', 2, 'c')" },
  ]);
  write(source, "INSERT INTO t VALUES ('z', 3, 'd')");
  const chunks = serve(source, source.actorId, { start: 1, end: 2 }, 1);
  const outcomes = apply(target, chunks);
  expect(outcomes.map(({ kind, rowsChanged }) => `${kind} ${rowsChanged}`)).toEqual([
    "buffered 0",
    "applied 1",
    "buffered 0",
    "buffered 0",
    "buffered 0",
    "applied 2",
  ]);
  expect(rowsOf(target, "SELECT id, a, b FROM t ORDER BY id")).toEqual([
    ["x", 1n, "b"],
    ["y", 2n, "c"],
    ["z", 3n, "d"],
  ]);
  expect(target.ledger.bookkeeping.contains(source.actorId, { start: 1, end: 2 })).toBe(true);
  expect(rowsOf(target, "SELECT count(*) FROM __corro_buffered_changes")).toEqual([[0n]]);
});

test("one invalid chunk rejects all chunks of a version that arrive together", () => {
  const [source, target] = [open(), open()];
  writeAll(source, [
    { sql: "INSERT INTO t VALUES ('x', 1, 'b')" },
    { sql: "INSERT INTO t VALUES ('y', 2, 'c')" },
  ]);
  const chunks = serve(source, source.actorId, ONE, 1) as FullChangeset[];
  const last = chunks.at(-1)!;
  const bad = {
    ...last,
    changes: last.changes.map((change) => ({ ...change, pk: Uint8Array.of(0) })),
  };
  const outcomes = apply(target, [...chunks.slice(0, -1), bad]);
  expect(outcomes.map(({ kind }) => kind)).toEqual(Array(4).fill("refused"));
  expect(rowsOf(target, "SELECT * FROM t")).toEqual([]);
  expect(apply(target, chunks).at(-1)).toMatchObject({ kind: "applied", rowsChanged: 2 });
});

test("a sync response stops at the version that reaches the change limit and omits older versions", () => {
  const store = open();
  const insert = (from: number) =>
    Array.from({ length: SERVED_CHANGES_MAX / 4 }, (_, index) => ({
      sql: "INSERT INTO t VALUES (?, 1, 'b')",
      params: [`k${from + index}`],
    }));
  for (let version = 0; version < 4; version += 1) writeAll(store, insert(version * 10_000));
  const versionsOf = (answer: readonly Changeset[]) =>
    new Set(answer.map((one) => (one.kind === "full" ? one.version : summary(one))));
  const all = { start: 1, end: 4 };
  expect(versionsOf(serve(store, store.actorId, all))).toEqual(new Set([4, 3]));
  expect(versionsOf(serve(store, store.actorId, { start: 1, end: 2 }))).toEqual(new Set([2, 1]));
});

test("partially received versions, missing versions and each actor's highest version persist across a restart", () => {
  const source = open();
  const writer = open();
  for (let index = 0; index < 5; index += 1)
    write(writer, "INSERT INTO t VALUES (?, 1, 'b')", `k${index}`);
  const before = open(7);
  const name = `s${counter}`;
  apply(before, serve(writer, writer.actorId, { start: 2, end: 2 }));
  apply(before, serve(writer, writer.actorId, { start: 5, end: 5 }, 1).slice(0, 1));
  write(before, "INSERT INTO k VALUES ('own')");
  const bookkeeping = before.ledger.bookkeeping.snapshot();
  before.close();
  const after = folder.open(name);
  expect(after.ledger.bookkeeping.snapshot()).toEqual(bookkeeping);
  expect(after.actorId).toBe(before.actorId);
  expect(after.databaseId).toBe(before.databaseId);
  expect(after.ledger.lastLocal).toBe(before.ledger.lastLocal);
  expect(source.databaseId).not.toBe(before.databaseId);
});

test.each<[string, Partial<ColumnChange>]>([
  ["an empty key", { pk: new Uint8Array() }],
  ["a key with no columns", { pk: Uint8Array.of(0) }],
  [
    "a nine-byte integer in the key",
    { pk: Uint8Array.of(1, (9 << 3) | 1, 1, 1, 1, 1, 1, 1, 1, 1, 1) },
  ],
  ["a NULL key", { pk: Uint8Array.of(1, 5) }],
  ["an empty key for an unknown table", { table: "nowhere", pk: new Uint8Array() }],
  ["an internal table", { table: "__patina_state" }],
  ["an unknown column of a deleted row", { cid: "nothing", cl: 2 }],
  ["a causal length of 0", { cl: 0 }],
  ["a column of a deleted row", { cl: 2 }],
])(
  "a changeset with %s is rejected, stores nothing, and its version stays marked as missing",
  (_label, change) => {
    const store = open();
    const good = changesetOf(actor(5), 1, { pk: packKey(["good"]) });
    const bad = changesetOf(actor(5), 2, change);
    const last = changesetOf(actor(5), 3, { pk: packKey(["last"]) });
    const kinds = apply(store, [good, bad, last]).map(({ kind }) => kind);
    expect(kinds).toEqual(["applied", "refused", "applied"]);
    expect(rowsOf(store, "SELECT id FROM t ORDER BY id")).toEqual([["good"], ["last"]]);
    expect(rowsOf(store, "SELECT count(*) FROM t__crsql_pks")).toEqual([[2n]]);
    expect(store.ledger.bookkeeping.gaps(actor(5))).toEqual([{ start: 2, end: 2 }]);
  },
);

test.each<[string, Partial<ColumnChange>]>([
  ["a key of the wrong type", { pk: packKey([5n]) }],
  ["a key with too many columns", { pk: packKey(["x", "y"]) }],
  ["NULL in a NOT NULL column", { cid: "b", val: null }],
])("a changeset with %s creates no row, and its version is marked as truncated", (_, change) => {
  const store = open();
  const changeset = changesetOf(actor(5), 1, change);
  apply(store, [changeset]);
  expect(rowsOf(store, "SELECT id FROM t UNION ALL SELECT id FROM t__crsql_pks")).toEqual([]);
  expect(store.stats(0)).toMatchObject({ kept: { versionsTruncated: 1 }, unfit: { rows: 1 } });
  expect(serve(store, actor(5), ONE)).toEqual([changeset]);
});

test("only the changeset that fails inside SQLite is rejected, and later local writes are still tracked", () => {
  const store = open();
  // Simulate a damaged schema with a trigger that the store does not know about.
  store.databaseForTests.exec(
    "CREATE TEMP TRIGGER trip BEFORE INSERT ON t WHEN NEW.id = 'trip'" +
      " BEGIN SELECT RAISE(ABORT, 'tripped'); END",
  );
  const changesets = ["a", "trip", "b"].map((id, index) =>
    changesetOf(actor(5), index + 1, { pk: packKey([id]) }),
  );
  const outcomes = apply(store, changesets);
  expect(outcomes.map(({ kind }) => kind)).toEqual(["applied", "refused", "applied"]);
  expect(outcomes[1]?.reason).toContain("tripped");
  expect(write(store, "INSERT INTO t VALUES ('own', 1, 'b')")).toHaveLength(1);
});

test("CHECK constraints apply to local writes but not to merges, so replicas converge", () => {
  const schemaFiles = [{ name: "c.sql", text: CHECKED }];
  const left = folder.open("left", { schemaFiles });
  const right = folder.open("right", { schemaFiles });
  apply(right, write(left, "INSERT INTO c VALUES ('x', 1, 10)"));
  // The row is valid before and after this update, but not in between, because it is merged column
  // by column.
  const moved = write(left, "UPDATE c SET a = 50, b = 60");
  expect(apply(right, moved)).toMatchObject([{ kind: "applied" }]);
  // Each write satisfies the constraint, but their combination does not. The rest of the batch must
  // apply too.
  const raised = write(left, "UPDATE c SET a = 57");
  const lowered = write(right, "UPDATE c SET b = 53");
  const more = write(right, "INSERT INTO c VALUES ('y', 2, 3)");
  expect(apply(left, [...lowered, ...more]).map(({ kind }) => kind)).toEqual([
    "applied",
    "applied",
  ]);
  expect(apply(right, raised)).toMatchObject([{ kind: "applied" }]);
  const rows = [
    ["x", 57n, 53n],
    ["y", 2n, 3n],
  ];
  for (const store of [left, right]) {
    expect(rowsOf(store, "SELECT * FROM c ORDER BY id")).toEqual(rows);
    const broken = /CHECK constraint failed: a < b/;
    expect(() => write(store, "INSERT INTO c VALUES ('z', 3, 2)")).toThrow(broken);
    expect(() => write(store, "UPDATE c SET a = 56 WHERE id = 'x'")).toThrow(broken);
  }
  const copy = { source: folder.options("left").path, target: join(folder.path, "left.backup") };
  expect(backupDatabase(copy)).toBeGreaterThan(0);
  apply(right, write(left, "UPDATE c SET a = 5 WHERE id = 'x'"));
  expect(rowsOf(right, "SELECT a FROM c WHERE id = 'x'")).toEqual([[5n]]);
});

test("the CHECK constraints of an existing table cannot be changed", () => {
  const store = folder.open("fixed", { schemaFiles: [{ name: "c.sql", text: CHECKED }] });
  const declare = (text: string): unknown => store.applySchema([{ name: "c.sql", text }], TS);
  const refusal = 'c.sql:1: table "c": the CHECK constraints of an existing table cannot be';
  expect(() => declare(CHECKED.replace("a < b", "a <= b"))).toThrow(refusal);
  expect(() => declare(CHECKED.replace(", CHECK (a < b)", ""))).toThrow(refusal);
  expect(() => declare(CHECKED.replace(", CHECK", ", d CHECK (d > 0), CHECK"))).toThrow(refusal);
  declare(CHECKED.replace(", CHECK (a < b)", ", d, check(a  <  b)"));
  expect(rowsOf(store, "SELECT d FROM c")).toEqual([]);
});

test("a known changeset is a no-op, and an unknown version with this replica's actor ID is rejected", () => {
  const store = open();
  const changeset = changesetOf(actor(5), 1, {});
  apply(store, [changeset]);
  const before = store.ledger.lastLocal;
  expect(apply(store, [changeset])).toMatchObject([{ kind: "known" }]);
  expect(apply(store, [changesetOf(store.actorId, 1, {})])).toMatchObject([{ kind: "refused" }]);
  expect(store.ledger.lastLocal).toBe(before);
  expect(store.ledger.bookkeeping.head(store.actorId)).toBe(0);
});

test("a full disk fails with STORE_FULL and preserves all acknowledged writes", () => {
  const store = open();
  write(store, "INSERT INTO t VALUES ('x', 1, 'b')");
  const database = store.databaseForTests;
  const pages = Number(database.pragma("page_count", { simple: true }));
  database.pragma(`max_page_count = ${pages}`);
  const big = "y".repeat(100_000);
  const full = expect.objectContaining({ code: "STORE_FULL" });
  expect(() => write(store, "INSERT INTO t VALUES ('y', 1, ?)", big)).toThrow(full);
  expect(() => apply(store, [changesetOf(actor(5), 1, { cid: "b", val: big })])).toThrow(full);
  database.pragma("max_page_count = 1000000");
  expect(rowsOf(store, "SELECT id FROM t")).toEqual([["x"]]);
  expect(store.ledger.bookkeeping.head(actor(5))).toBe(0);
  expect(write(store, "INSERT INTO t VALUES ('z', 1, 'b')")).toMatchObject([{ version: 2 }]);
});

test("a sync response reports overwritten versions as Empty, and omits versions that are missing or above the highest known one", () => {
  const store = open();
  apply(store, [
    changesetOf(actor(5), 2, { colVersion: 1 }),
    changesetOf(actor(5), 6, { colVersion: 2 }),
    { kind: "empty", actorId: actor(5), versions: { start: 4, end: 5 }, ts: null },
  ]);
  const answer = serve(store, actor(5), { start: 1, end: 100 });
  expect(answer.map(summary)).toEqual(["full 6", "empty 2-2", "empty 4-5"]);
  expect(serve(store, actor(6), { start: 1, end: 100 })).toEqual([]);
  expect(serve(store, actor(5), { start: 1, end: Number.MAX_SAFE_INTEGER })).toEqual(answer);
});

test("a request for a range of sequence numbers within a version is served with chunks that cover exactly that range", () => {
  const store = open();
  writeAll(store, [
    { sql: "INSERT INTO t VALUES ('x', 1, 'b')" },
    { sql: "INSERT INTO t VALUES ('y', 2, 'c')" },
  ]);
  write(store, "UPDATE t SET b = 'd' WHERE id = 'x'");
  const need = { kind: "partial", version: 1, seqs: [{ start: 1, end: 2 }] } as const;
  const answer = store.server.read({ actorId: store.actorId, need, chunkBytes: 8192 });
  expect(answer).toMatchObject([
    { version: 1, seqs: { start: 1, end: 2 }, changes: [{ seq: 2 }], lastSeq: 3 },
  ]);
});

test("adding a column publishes no changes, an undeclared column is retained, and a changed column is rejected", () => {
  const store = open();
  write(store, "INSERT INTO t VALUES ('x', 1, 'b')");
  const before = store.ledger.lastLocal;
  const grown = SMALL.replace(
    "b TEXT NOT NULL DEFAULT ''",
    "b TEXT NOT NULL DEFAULT '', c TEXT NOT NULL DEFAULT 'c'",
  );
  const { change, commit } = store.applySchema([{ name: "s.sql", text: grown }], TS);
  expect({ change, commit }).toEqual({
    change: { tablesCreated: 0, tablesAdopted: 0, columnsAdded: 1, indexesChanged: 0 },
    commit: null,
  });
  expect(store.ledger.lastLocal).toBe(before);
  expect(rowsOf(store, "SELECT * FROM t")).toEqual([["x", 1n, "b", "c"]]);
  expect(write(store, "UPDATE t SET c = 'd'")).toMatchObject([
    { version: 2, changes: [{ cid: "c" }] },
  ]);
  expect(store.applySchema([{ name: "s.sql", text: SMALL }], TS).change.columnsAdded).toBe(0);
  expect(rowsOf(store, "SELECT * FROM t")).toEqual([["x", 1n, "b", "d"]]);
  const changed = grown.replace("v REAL", "v INTEGER");
  expect(() => store.applySchema([{ name: "s.sql", text: changed }], TS)).toThrow(
    /cannot be changed/,
  );
  expect(store.applySchema([{ name: "s.sql", text: grown }], TS).change.columnsAdded).toBe(0);
});

test("existing rows are published as a local version when a schema reload makes their table replicated", () => {
  const [store, peer] = [open(), open()];
  store.databaseForTests.exec(
    "CREATE TABLE plain (id TEXT NOT NULL PRIMARY KEY, v); INSERT INTO plain VALUES ('x', 1)",
  );
  const files = [
    { name: "s.sql", text: `${SMALL} CREATE TABLE plain (id TEXT NOT NULL PRIMARY KEY, v);` },
  ];
  store.applySchema([{ name: "s.sql", text: SMALL }], TS);
  const { change, commit } = store.applySchema(files, TS);
  expect(change).toMatchObject({ tablesAdopted: 1, tablesCreated: 0 });
  expect(commit).toMatchObject({ version: 1, changesets: [{ changes: [{ cid: "v", val: 1n }] }] });
  peer.applySchema(files, TS);
  apply(peer, commit?.changesets ?? []);
  expect(rowsOf(peer, "SELECT * FROM plain")).toEqual([["x", 1n]]);
});

test("virtual generated columns can be added later but not redefined, and stored ones cannot be added", () => {
  const store = open();
  write(store, "INSERT INTO t VALUES ('x', 1, 'b')");
  const grownBy = (columns: string): { name: string; text: string }[] => [
    { name: "s.sql", text: SMALL.replace("DEFAULT '');", `DEFAULT '', ${columns});`) },
  ];
  const grown = grownBy("twice AS (a + c) VIRTUAL, c INTEGER DEFAULT 3");
  const { change, commit } = store.applySchema(grown, TS);
  expect({ change, commit }).toMatchObject({ change: { columnsAdded: 2 }, commit: null });
  expect(rowsOf(store, "SELECT id, c, twice FROM t")).toEqual([["x", 3n, 4n]]);
  const alone = grownBy("twice AS (a + c) VIRTUAL, c INTEGER DEFAULT 3, d AS (upper(id))");
  expect(store.applySchema(alone, TS).change.columnsAdded).toBe(1);
  expect(rowsOf(store, "SELECT d FROM t")).toEqual([["X"]]);
  expect(write(store, "UPDATE t SET a = 5")).toMatchObject([
    { version: 2, changes: [{ cid: "a", val: 5n }] },
  ]);
  expect(store.applySchema(alone, TS).change.columnsAdded).toBe(0);
  const other = grownBy("twice AS (a + a) VIRTUAL, c INTEGER DEFAULT 3, d AS (upper(id))");
  expect(() => store.applySchema(other, TS)).toThrow(/s\.sql:1: .*"twice" cannot be changed/);
  const stored = grownBy(
    "twice AS (a + c), c INTEGER DEFAULT 3, d AS (upper(id)), e AS (a) STORED",
  );
  expect(() => store.applySchema(stored, TS)).toThrow(/"e" is STORED/);
});

test("one invalid declaration rejects the whole schema change, and the error gives its file and line", () => {
  const store = open();
  const catalogue = (): unknown[] =>
    rowsOf(store, "SELECT name, sql FROM sqlite_master ORDER BY name");
  const before = catalogue();
  const text = [
    "CREATE TABLE first (id TEXT NOT NULL PRIMARY KEY);",
    "CREATE INDEX by_b ON t (b);",
    SMALL.replace("a, b", "a, c, b"),
    "CREATE TABLE last (id TEXT NOT NULL PRIMARY KEY);",
  ];
  const files = [
    { name: "a.sql", text: [text[2], text[0], text[1]].join("\n").replace("v REAL", "v TEXT") },
    { name: "b.sql", text: text[3] ?? "" },
  ];
  expect(() => store.applySchema(files, TS)).toThrow(/^a\.sql:3: table "p": .*"v" cannot be/);
  expect(catalogue()).toEqual(before);
  expect(write(store, "INSERT INTO t VALUES ('x', 1, 'b')")).toHaveLength(1);
});

const ONE = { start: 1, end: 1 };
const SMALL = `CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a, b TEXT NOT NULL DEFAULT '');
CREATE TABLE k (id TEXT NOT NULL PRIMARY KEY);
CREATE TABLE p (x INTEGER NOT NULL, y TEXT NOT NULL, v REAL, PRIMARY KEY (x, y));`;

const CHECKED =
  "CREATE TABLE c (id TEXT NOT NULL PRIMARY KEY, a INTEGER NOT NULL DEFAULT 0," +
  " b INTEGER NOT NULL DEFAULT 9, CHECK (a < b))";

/** Creates a row, deletes it, reinserts it and updates column `b`, as versions 1 to 4. */
function resurrect(): { writer: Store; resurrection: Changeset[] } {
  const writer = open();
  const resurrection = [
    ...write(writer, "INSERT INTO t VALUES ('x', 1, 'b')"),
    ...write(writer, "DELETE FROM t"),
    ...write(writer, "INSERT INTO t VALUES ('x', 2, 'c')"),
    ...write(writer, "UPDATE t SET b = 'd'"),
  ];
  return { writer, resurrection };
}

function columnsServed(store: Store, writer: Store, version: number): string[] {
  const served = serve(store, writer.actorId, { start: version, end: version });
  return served.flatMap((changeset) =>
    changeset.kind === "full" ? changeset.changes.map((change) => change.cid) : [],
  );
}

let counter = 0;

/** Simulates garbage collection by deleting the tombstones of table `t`. */
function dropTombstones({ databaseForTests }: Store): void {
  const keys = "SELECT key FROM t__crsql_clock WHERE col_name = '-1' AND col_version % 2 = 0";
  databaseForTests.exec(`DELETE FROM t__crsql_pks WHERE __crsql_key IN (${keys})`);
  databaseForTests.exec(`DELETE FROM t__crsql_clock WHERE key IN (${keys})`);
}

function open(index?: number): Store {
  counter += 1;
  return folder.open(`s${counter}`, index === undefined ? {} : { actorId: actor(index) });
}

function changesetOf(
  actorId: string,
  version: number,
  change: Partial<ColumnChange>,
): FullChangeset {
  const base = { table: "t", pk: packKey(["x"]), cid: "a", val: 1n, colVersion: 1, seq: 0, cl: 1 };
  const changes = [{ ...base, ...change }];
  return {
    kind: "full",
    actorId,
    version,
    changes,
    seqs: { start: 0, end: 0 },
    lastSeq: 0,
    ts: TS,
  };
}

function summary(changeset: Changeset): string {
  if (changeset.kind === "full") return `full ${changeset.version}`;
  return `empty ${changeset.versions.start}-${changeset.versions.end}`;
}
