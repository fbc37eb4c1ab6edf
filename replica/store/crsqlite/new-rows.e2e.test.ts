/**
 * Tests the fast path that records inserts without cr-sqlite's triggers, using the real extension.
 * `../store-fuzz.e2e.test.ts` verifies that both paths store the same data.
 */
import { afterAll, expect, test } from "vitest";
import { readCrrTables } from "./crr-tables.ts";
import { guessInsert } from "./new-rows.ts";
import {
  StoreFolder,
  actor,
  rowsOf,
  serve,
  storedState,
  write,
  writeAll,
} from "../store-fixture.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

const tables = readCrrTables(folder.open("tables").databaseForTests);
const UPSERT = "INSERT INTO t (id, a, b) VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET a = excluded.a";

test.each([
  ["INSERT INTO t VALUES (?, (1))", true],
  ["insert into t (a, b) values (1, 2) on conflict do update set a = 1, b = 2", true],
  ["INSERT INTO t VALUES (1) RETURNING a, b", true],
  ["INSERT INTO t DEFAULT VALUES", true],
  ["INSERT INTO t VALUES (1), (2)", false],
  ["INSERT OR REPLACE INTO t VALUES (1)", false],
  ["REPLACE INTO t VALUES (1)", false],
  ["INSERT INTO t SELECT 1", false],
  ["WITH x AS (SELECT 1) INSERT INTO t VALUES (1)", false],
  ["UPDATE t SET a = 1", false],
])("guessInsert recognizes only single-row inserts: %s", (sql, isOneRow) => {
  expect(guessInsert(sql, tables).table?.name).toBe(isOneRow ? "t" : undefined);
});

test("inserts of new keys are tracked without cr-sqlite's trigger, but inserts of known keys depend on it", () => {
  const store = folder.open("alone");
  for (const table of ["t", "k", "p"]) {
    store.databaseForTests.exec(`DROP TRIGGER "${table}__crsql_itrig"`);
  }
  const written = writeAll(store, [
    { sql: UPSERT, params: ["x", 1n, "one"] },
    { sql: "INSERT INTO k VALUES ('x')" },
    { sql: "INSERT INTO p VALUES (1, 'x', 1.5)" },
  ]);
  expect(written[0]).toMatchObject({ kind: "full", changes: { length: 4 } });
  write(store, "DELETE FROM k");
  // A previously used key must continue its causal length (its count of inserts and deletes). Only
  // cr-sqlite's trigger does that, and this test has dropped the trigger.
  expect(write(store, "INSERT INTO k VALUES ('x')")).toEqual([]);
});

test("upserts that mix new and known keys store the same changes and per-column metadata as cr-sqlite does", () => {
  const states = [true, false].map((writesRowsDirectly) => {
    const store = folder.open(`mixed-${writesRowsDirectly}`, {
      actorId: actor(1),
      writesRowsDirectly,
    });
    for (let round = 0; round < 3; round += 1) {
      const ids = Array.from({ length: 100 }, (_, at) => `row ${at % (30 * (round + 1))}`);
      writeAll(
        store,
        ids.map((id, at) => ({ sql: UPSERT, params: [id, BigInt(at), `in round ${round}`] })),
      );
    }
    expect(rowsOf(store, "SELECT count(*) FROM t")).toEqual([[90n]]);
    const { changes, t__crsql_clock: clocks } = storedState(store);
    return { changes, clocks };
  });
  expect(states[0]).toEqual(states[1]);
});

test.each<[string, readonly string[]]>([
  ["one table", ["INSERT INTO t (id, a) VALUES ('b', 1)", "INSERT INTO t (id) VALUES ('a')"]],
  [
    "alternating tables with differently spelled names",
    [
      "INSERT INTO T (id, a) VALUES ('é', '12')",
      "INSERT INTO k VALUES ('x')",
      "INSERT INTO [p] VALUES (-1, x'00ff', 2)",
      `INSERT INTO "t" AS other (id, b) VALUES ('y', 7) RETURNING id`,
      "INSERT INTO 'k' VALUES ('y')",
    ],
  ],
  [
    "a schema-qualified table name",
    ["INSERT INTO k VALUES ('x')", "INSERT INTO main.k VALUES ('y')"],
  ],
  [
    "an insert skipped by ON CONFLICT",
    ["INSERT INTO k VALUES ('x')", "INSERT INTO k VALUES ('old') ON CONFLICT DO NOTHING"],
  ],
  ["no inserted row", ["INSERT INTO k VALUES ('old') ON CONFLICT DO NOTHING"]],
  ["an insert followed by an update", ["INSERT INTO t (id) VALUES ('x')", "UPDATE t SET a = 5"]],
  ["a delete followed by an insert", ["DELETE FROM k", "INSERT INTO k VALUES ('x')"]],
])(
  "the fast insert path publishes the same changesets as cr-sqlite and as a later sync: %s",
  (title, texts) => {
    const [direct, twin] = [true, false].map((writesRowsDirectly) => {
      const options = { actorId: actor(1), writesRowsDirectly };
      const store = folder.open(`${title}-${writesRowsDirectly}`, options);
      write(store, "INSERT INTO k VALUES ('old')");
      const published = writeAll(
        store,
        texts.map((sql) => ({ sql })),
      );
      const stored = published.length === 0 ? [] : serve(store, actor(1), { start: 2, end: 2 });
      expect(published).toEqual(stored);
      return published;
    });
    expect(direct).toEqual(twin);
  },
);

test("an ON CONFLICT ROLLBACK violation rolls back the whole transaction", () => {
  const text = "CREATE TABLE r (id TEXT NOT NULL PRIMARY KEY ON CONFLICT ROLLBACK, v);";
  const store = folder.open("rollback", { schemaFiles: [{ name: "r.sql", text }] });
  const insert = { sql: "INSERT INTO r VALUES ('x', 1)" };
  expect(() => writeAll(store, [insert, insert])).toThrow("statement 2: UNIQUE constraint failed");
  expect(rowsOf(store, "SELECT * FROM r")).toEqual([]);
  expect(writeAll(store, [insert])).toMatchObject([{ version: 1, changes: { length: 1 } }]);
});

test("a statement that fails on the trigger-free insert path reports the usual error, and later writes are still tracked for replication", () => {
  const store = folder.open("failing");
  const insert = "INSERT INTO t (id, b) VALUES (?, ?)";
  write(store, insert, "x", "one");
  expect(() => write(store, insert, "x", "two")).toThrow("UNIQUE constraint failed: t.id");
  expect(() => write(store, insert, "y", null)).toThrow("NOT NULL constraint failed: t.b");
  expect(() =>
    writeAll(store, [{ sql: insert, params: ["y", "two"] }, { sql: "SELECT 1 +" }]),
  ).toThrow("statement 2");
  expect(write(store, "UPDATE t SET b = 'two'")).toHaveLength(1);
  expect(write(store, "DELETE FROM t")).toHaveLength(1);
});
