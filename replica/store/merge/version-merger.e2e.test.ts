/** Tests tables that can reject a row, with real stores and without a network. */
import { afterAll, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import type { Store, StoreOptions } from "../store.ts";
import {
  SMALL_SCHEMA,
  StoreFolder,
  TS,
  actor,
  apply,
  contendedWrites,
  copyAll,
  isComplete,
  pick,
  pullVersions,
  rowsOf,
  serve,
  tablesOf,
  write,
  writeAll,
} from "../store-fixture.ts";

const SEEDS = roundsOf("PATINA_ROW_SEEDS", { usual: 5, full: 50 });
const ORDERS = "CREATE TABLE o (id TEXT NOT NULL PRIMARY KEY, doc TEXT, note TEXT);";
const INDEXED = `${ORDERS} CREATE INDEX o_item ON o (json_extract(doc, '$.item'));`;
const PAIR = "CREATE TABLE o (id TEXT NOT NULL PRIMARY KEY, a TEXT DEFAULT '', b TEXT DEFAULT ''";
const NOCASE = "CREATE TABLE o (id TEXT NOT NULL PRIMARY KEY COLLATE NOCASE, v)";
const NOTHING_WAITS = { kept: { changes: 0, versionsTruncated: 0 }, unfit: { rows: 0 } };
const ONE = { start: 1, end: 1 };

const folder = new StoreFolder();
afterAll(() => folder.remove());

test.each([
  ["an expression index", `${PAIR}); CREATE INDEX i ON o (json(a || b))`],
  ["a partial index", `${PAIR}); CREATE INDEX i ON o (a) WHERE json(a || b) <> ''`],
  ["a stored generated column", `${PAIR}, c AS (json(a || b)) STORED)`],
])("a table with %s that rejects half a row merges everything that a writer commits", (_, sql) => {
  const [writer, live] = [open(sql), open(sql)];
  for (const statement of [
    "INSERT INTO o (id, a, b) VALUES ('x', '[1', ']'), ('y', '[2', ']'), ('z', '[3', ']')",
    "UPDATE o SET a = '{', b = '}' WHERE id = 'x'",
    "UPDATE o SET b = ',2]' WHERE id = 'y'",
    "DELETE FROM o WHERE id = 'z'",
    "INSERT INTO o (id, a, b) VALUES ('z', '[4', ']')",
  ]) {
    apply(live, write(writer, statement));
    expect(rows(live)).toEqual(rows(writer));
  }
  // Sync delivers the two columns of row y in different versions.
  const [late, relayed] = [open(sql), open(sql)];
  copyAll(writer, late);
  copyAll(late, relayed);
  for (const store of [live, late, relayed]) expectSame(store, writer);
});

test.each(["", "ON CONFLICT IGNORE", "ON CONFLICT ROLLBACK"])(
  "a table that has gained a generated column with NOT NULL %s merges a row that is complete",
  (clause) => {
    const [writer, peer] = [open(`${PAIR})`), open(`${PAIR})`)];
    const schema = files(`${PAIR}, c AS (nullif(b, '')) NOT NULL ${clause})`);
    for (const store of [writer, peer]) store.applySchema(schema, TS);
    for (const sql of [
      "INSERT INTO o (id, a, b) VALUES ('x', 'a', 'b')",
      "UPDATE o SET a = 'updated'",
      "REPLACE INTO o (id, a, b) VALUES ('x', 'replaced', 'b')",
    ]) {
      apply(peer, write(writer, sql));
      expectSame(peer, writer);
    }
  },
);

test.each([
  ["DATE", "", "('2026-01-02', 1), (5, 2), (1.5, 3), (x'00', 4), ('0x10', 5), ('', 6), (' 7 ', 7)"],
  ["INT", "", "('one', 1), (200, 2), (1.5, 3), (1e30, 4), (-1, 5), ('1e', 6), (40000, 7)"],
  ["REAL", "", "('one', 1), (2, 2), (x'01', 3), (9e999, 4)"],
  ["TEXT", "", "(1, 1), (x'01', 2), (printf('%.200c', 'x'), 3), ('', 4), (x'', 5)"],
  ["ANY", "STRICT", "('1', 1), (2.0, 2), (x'01', 3)"],
  ["INTEGER", "WITHOUT ROWID", "('one', 1), (2, 2)"],
])("every key that a %s %s column accepts is merged", (type, options, values) => {
  const sql = `CREATE TABLE o (id ${type} NOT NULL PRIMARY KEY, v INT) ${options}`;
  const [writer, peer] = [open(sql), open(sql)];
  for (const one of [`INSERT INTO o VALUES ${values}`, "UPDATE o SET v = 0", "DELETE FROM o"]) {
    apply(peer, write(writer, one));
    expectSame(peer, writer);
  }
});

test("a write with a key that is not UTF-8 is rejected, because no peer could merge it", () => {
  const writer = open(ORDERS);
  const insert = () => write(writer, "INSERT INTO o (id) VALUES (CAST(x'ff' AS TEXT))");
  expect(insert).toThrow(/must be UTF-8/);
  expect(rows(writer)).toEqual([]);
});

test.each(["before", "after"])(
  "an index that is added %s a version arrives rejects only the unfit row, and peers still get the complete version",
  (when) => {
    const [writer, peer] = [open(ORDERS), open(when === "before" ? INDEXED : "")];
    apply(peer, write(writer, "INSERT INTO o (id, doc) VALUES ('a', '{}'), ('b', ''), ('c', '1')"));
    peer.applySchema(files(INDEXED), TS);
    expect(rowsOf(peer, "SELECT id FROM o ORDER BY id")).toEqual([["a"], ["c"]]);
    expect(peer.stats(0)).toMatchObject({
      kept: { changes: 0, versionsTruncated: 1 },
      unfit: { rows: 1, reason: "o: malformed JSON" },
    });
    const relayed = open(ORDERS);
    copyAll(peer, relayed);
    expectSame(relayed, writer);
  },
);

test.each<[string, (writer: Store, peer: Store) => unknown]>([
  ["the writer corrects it", (writer, peer) => apply(peer, write(writer, "UPDATE o SET doc = 1"))],
  ["the writer deletes it", (writer, peer) => apply(peer, write(writer, "DELETE FROM o"))],
  ["the index is dropped", (_, peer) => peer.applySchema(files(ORDERS), TS)],
])("an unfit row survives a restart, and is resolved when %s", (name, resolve) => {
  const writer = open(ORDERS);
  const before = folder.open(name, { schemaFiles: files(ORDERS) });
  before.applySchema(files(INDEXED), TS);
  apply(before, write(writer, "INSERT INTO o VALUES ('x', '', 'note')"));
  apply(before, write(writer, "UPDATE o SET doc = 'still not JSON'"));
  before.close();
  const peer = folder.open(name, { schemaFiles: files(INDEXED) });
  expect(peer.stats(0)).toMatchObject({ kept: { versionsTruncated: 2 }, unfit: { rows: 1 } });
  resolve(writer, peer);
  expectSame(peer, writer);
});

test("an unfit value does not block later updates of the row's other columns", () => {
  const [writer, peer] = [open(ORDERS), open(INDEXED)];
  apply(peer, write(writer, "INSERT INTO o VALUES ('x', '{}', 'old')"));
  apply(peer, write(writer, "UPDATE o SET doc = ''"));
  apply(peer, write(writer, "UPDATE o SET note = 'new'"));
  expect(rows(peer)).toEqual([["x", "{}", "new"]]);
  expect(peer.stats(0)).toMatchObject({ kept: { versionsTruncated: 1 }, unfit: { rows: 1 } });
});

test.each([
  ["NOT NULL", "v NOT NULL DEFAULT 0, w)", "NULL", "NULL for o.v"],
  ["STRICT", "v INT DEFAULT 0, w INT) STRICT", "'text'", "wrong type for o.v"],
])(
  "a value that violates %s is reported, and the rest of its row is merged",
  (_, rest, bad, reason) => {
    const head = "CREATE TABLE o (id TEXT NOT NULL PRIMARY KEY,";
    const [writer, peer] = [open(`${head} v, w)`), open(`${head} ${rest}`)];
    apply(peer, write(writer, `INSERT INTO o VALUES ('x', ${bad}, 1), ('y', 2, 2)`));
    expect(rowsOf(peer, "SELECT v, w FROM o ORDER BY id")).toEqual([
      [0n, 1n],
      [2n, 2n],
    ]);
    expect(peer.stats(0)).toMatchObject({
      kept: { versionsTruncated: 1 },
      unfit: { rows: 1, reason },
    });
    apply(peer, write(writer, "UPDATE o SET v = 1"));
    expectSame(peer, writer);
  },
);

test("a key of another type is reported, and the version's other rows are merged", () => {
  const writer = open("CREATE TABLE o (id NOT NULL PRIMARY KEY, v)");
  const peer = open("CREATE TABLE o (id INTEGER NOT NULL PRIMARY KEY, v)");
  apply(peer, write(writer, "INSERT INTO o VALUES ('x', 1), (2, 2)"));
  expect(rows(peer)).toEqual([[2n, 2n]]);
  expect(peer.stats(0).unfit).toEqual({ rows: 1, reason: "key of o: wrong type for id" });
  apply(peer, write(writer, "DELETE FROM o WHERE id = 'x'"));
  expectSame(peer, writer);
});

test("a row that has only unknown columns is created, so that it does not pass for deleted", () => {
  const [writer, peer] = [open(ORDERS), open("CREATE TABLE o (id TEXT NOT NULL PRIMARY KEY)")];
  const inserted = write(writer, "INSERT INTO o VALUES ('x', 'doc', 'note')");
  apply(peer, inserted);
  expect(rows(peer)).toEqual([["x"]]);
  expect(serve(peer, writer.actorId, ONE)).toEqual(inserted);
  peer.applySchema(files(ORDERS), TS);
  expectSame(peer, writer);
});

test("unfit rows beyond the size limit are requested again when the index is dropped", () => {
  const writer = open(ORDERS);
  const peer = open(INDEXED, { deferredLimits: { changesMax: 2, bytesMax: 10_000 } });
  apply(peer, write(writer, "INSERT INTO o (id, doc) VALUES ('a', ''), ('b', ''), ('c', '')"));
  apply(peer, write(writer, "DELETE FROM o WHERE id <> 'c'"));
  expect(peer.stats(0).kept.versionsTruncated).toBe(1);
  expect(peer.applySchema(files(ORDERS), TS).bookkeeping?.get(writer.actorId)?.gaps).toEqual([ONE]);
  copyAll(writer, peer);
  expectSame(peer, writer);
});

test("a deferred version that fails to merge for an unforeseen reason is marked as truncated", () => {
  const [writer, peer] = [open(ORDERS), open(ORDERS.replace(", note TEXT", ""))];
  apply(peer, write(writer, "INSERT INTO o VALUES ('x', 'doc', 'note')"));
  peer.databaseForTests.exec(
    "CREATE TEMP TRIGGER trip BEFORE UPDATE ON o BEGIN SELECT RAISE(ABORT, 'tripped'); END",
  );
  peer.applySchema(files(ORDERS), TS);
  expect(peer.stats(0).kept.versionsTruncated).toBe(1);
  expect(serve(peer, writer.actorId, ONE)).toEqual([]);
});

test.each([
  ["rowid", "id INTEGER NOT NULL PRIMARY KEY, v", "1", "UPDATE o SET rowid = 2"],
  ["_ROWID_", "id INTEGER NOT NULL PRIMARY KEY, v", "1", "UPDATE o SET _ROWID_ = 2"],
  ["oid", "id INTEGER NOT NULL PRIMARY KEY, v", "1", "UPDATE o SET (oid, v) = (2, v)"],
  ["its type", "id NOT NULL PRIMARY KEY, v", "1", "UPDATE o SET id = 1.0"],
  ["letter case", "id TEXT NOT NULL PRIMARY KEY COLLATE NOCASE, v", "'a'", "UPDATE o SET id = 'A'"],
  ["spaces", "id TEXT NOT NULL PRIMARY KEY COLLATE RTRIM, v", "'a'", "UPDATE o SET id = 'a '"],
  [
    "a collated index",
    "id NOT NULL, v, PRIMARY KEY (id COLLATE NOCASE)",
    "'a'",
    "UPDATE o SET id = 'A'",
  ],
  [
    "REPLACE",
    "id NOT NULL PRIMARY KEY COLLATE NOCASE, v",
    "'a'",
    "REPLACE INTO o VALUES ('A', 'value')",
  ],
  [
    "a conflict clause",
    "id NOT NULL COLLATE NOCASE PRIMARY KEY ON CONFLICT REPLACE, v",
    "'a'",
    "INSERT INTO o VALUES ('A', 'value')",
  ],
  [
    "an upsert",
    "id TEXT NOT NULL PRIMARY KEY, v",
    "'a'",
    "INSERT INTO o VALUES ('a', 0) ON CONFLICT DO UPDATE SET id = 'b'",
  ],
])("a key that changes through %s arrives with the row's values", (_, columns, key, update) => {
  const sql = `CREATE TABLE o (${columns})`;
  const [writer, live, late] = [open(sql), open(sql), open(sql)];
  apply(live, write(writer, `INSERT INTO o VALUES (${key}, 'value')`));
  apply(live, write(writer, update));
  copyAll(writer, late);
  for (const store of [writer, live, late]) {
    // 1 and 1.0 are the same key, so a peer may keep either.
    const others = "SELECT v FROM o WHERE id IS ? COLLATE BINARY";
    const [[id]] = rows(writer) as [[unknown]];
    expect(store.databaseForTests.prepare(others).pluck().all(id)).toEqual(["value"]);
    expect(rows(store)).toHaveLength(1);
  }
});

test("UPDATE OR IGNORE to a key that is taken keeps the row", () => {
  const writer = open(ORDERS);
  write(writer, "INSERT INTO o (id) VALUES ('a'), ('b')");
  const update = { sql: "UPDATE OR IGNORE o SET id = 'b' WHERE id = 'a'" };
  expect(writer.transact([update], TS)).toMatchObject({
    results: [{ rowsAffected: 0 }],
    commit: null,
  });
  expect(rows(writer)).toHaveLength(2);
});

test("the delete of a collated key's old spelling does not remove the new one, in any order", () => {
  const writer = open(NOCASE);
  const [first = [], ...rest] = [
    "INSERT INTO o VALUES ('a', 1)",
    "DELETE FROM o",
    "INSERT INTO o VALUES ('A', 2)",
  ].map((sql) => write(writer, sql));
  for (const order of [
    [first, ...rest.toReversed()],
    [...rest.toReversed(), first],
  ]) {
    const peer = open(NOCASE);
    for (const version of order) apply(peer, version);
    expectSame(peer, writer);
  }
});

test(
  "replicas that merge whole rows converge with replicas that merge through cr-sqlite",
  { timeout: 120_000 },
  () => {
    const plain = SMALL_SCHEMA[0]?.text ?? "";
    const indexes = ["t", "k"].map((name) => `CREATE INDEX ${name}_i ON ${name} (lower(id));`);
    const indexed = `${plain}${indexes.join("")} CREATE INDEX p_i ON p (v) WHERE v > 0;`;
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const prng = createPrng(seed);
      const peers = [plain, indexed, plain, indexed].map((sql, at) =>
        open(sql, { actorId: actor(at + 1) }),
      );
      for (let step = 0; step < 60; step += 1) {
        const reader = pick(prng, peers);
        const val = pick(prng, [null, 1n, 1.5, "é", "\u{1F600}", "\uFFFD", Uint8Array.of(1)]);
        writeAll(reader, [...contendedWrites(prng), { sql: "UPDATE t SET a = ?", params: [val] }]);
        if (prng.below(2) === 0) pullVersions({ reader, peers, prng, isThorough: false });
      }
      const all = [...peers, open(plain), open(indexed)];
      for (let round = 0; !all.every((store) => isComplete(store, peers)); round += 1) {
        expect(round, `seed ${seed}`).toBeLessThan(20);
        for (const reader of all) pullVersions({ reader, peers, prng, isThorough: true });
      }
      const states = all.map((store) => [tablesOf(store), rowsOf(store, COLUMN_CLOCKS)]);
      for (const state of states) expect(state, `seed ${seed}`).toEqual(states[0]);
      for (const store of all) store.close();
    }
  },
);

const COLUMN_CLOCKS =
  'SELECT "table", hex(pk), cid, col_version, hex(site_id), cl FROM crsql_changes' +
  " WHERE cid <> '-1' AND col_version > 0 ORDER BY 1, 2, 3";

let opened = 0;

function open(sql: string, options: Partial<StoreOptions> = {}): Store {
  opened += 1;
  return folder.open(`s${opened}`, { schemaFiles: files(sql), ...options });
}

function files(text: string): StoreOptions["schemaFiles"] {
  return [{ name: "own.sql", text }];
}

function rows(store: Store): unknown[] {
  return rowsOf(store, "SELECT * FROM o ORDER BY id");
}

function expectSame(peer: Store, writer: Store): void {
  expect(rows(peer)).toEqual(rows(writer));
  expect(isComplete(peer, [writer])).toBe(true);
  expect(peer.stats(0)).toMatchObject(NOTHING_WAITS);
  expect(peer.checkBookkeeping().findings).toEqual([]);
}
