/**
 * Tests that a transaction is interrupted at its deadline and rolled back completely. The tests use
 * an endless transaction that only an interrupt can stop, and many transactions whose deadlines
 * fall at random points, including inside cr-sqlite.
 */
import { afterAll, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { Store } from "../store.ts";
import { StoreFolder, TS, actor, copyAll, rowsOf, storedState, write } from "../store-fixture.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

const COUNT = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c)";
const ENDLESS = `INSERT INTO p (x, y) ${COUNT} SELECT x, 'y' FROM c`;

test("a transaction that exceeds its deadline is rolled back and does not consume a version number", () => {
  const store = folder.open("whole", { actorId: actor(1) });
  write(store, "INSERT INTO t (id, a) VALUES ('before', 1)");
  const before = storedState(store);
  const { dbVersion } = store.stats(0);
  const statements = [{ sql: "DELETE FROM t" }, { sql: ENDLESS }];
  expect(() => store.transact(statements, TS, 50)).toThrow(
    expect.objectContaining({
      code: "STORE_TIMEOUT",
      message: "interrupted: the transaction took longer than 50 ms",
    }),
  );
  expect(storedState(store)).toEqual(before);
  expect(store.stats(0)).toMatchObject({ timeouts: 1, dbVersion });
  expect(write(store, "DELETE FROM t")).toMatchObject([{ version: 2 }]);
  expect(store.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
});

test("the store's time limit caps a longer timeout, and the `limited` callback reports when SQL with a deadline starts and stops", () => {
  const events: boolean[] = [];
  const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
  const options = folder.options("limit", { transactionMs: 200 });
  const store = new Store(options, clocks, { limited: (isRunning) => events.push(isRunning) });
  try {
    // Applying the schema at startup also ran with a deadline.
    expect(events.splice(0)).toEqual([true, false]);
    expect(() => store.transact([{ sql: ENDLESS }], TS, 600_000)).toThrow(
      "interrupted: the transaction took longer than 200 ms and was blocking other writes",
    );
    expect(events).toEqual([true, false]);
    expect(write(store, "INSERT INTO t (id) VALUES ('x')")).toMatchObject([{ version: 1 }]);
  } finally {
    store.close();
  }
});

test("a transaction that finishes in time commits normally and clears its deadline", () => {
  const store = folder.open("within", { actorId: actor(2) });
  const insert = { sql: "INSERT INTO t (id) VALUES ('x')" };
  expect(store.transact([insert], TS, 600_000).commit).toMatchObject({ version: 1 });
  expect(rowsOf(store, "SELECT patina_deadline(0)")).toEqual([[0n]]);
  expect(store.stats(0).timeouts).toBe(0);
});

test("a SQL error before the deadline is reported as STORE_SQL, not as a timeout", () => {
  const store = folder.open("error");
  expect(() => store.transact([{ sql: "DELETE FROM nowhere" }], TS, 600_000)).toThrow(
    expect.objectContaining({ code: "STORE_SQL", message: "statement 1: no such table: nowhere" }),
  );
});

test("deadlines at random points leave version numbers contiguous and no transaction partially applied", () => {
  const store = folder.open("anywhere", { actorId: actor(3) });
  const prng = createPrng(5);
  const upsert =
    `INSERT INTO t (id, a) ${COUNT} SELECT 'k' || (x % 50), random() FROM c WHERE true` +
    " LIMIT 40 ON CONFLICT DO UPDATE SET a = excluded.a";
  const statements = Array.from({ length: 50 }, () => ({ sql: upsert }));
  const startedMs = performance.now();
  store.transact(statements, TS);
  const limitMs = Math.ceil(2 * (performance.now() - startedMs));
  const { dbVersion } = store.stats(0);
  const ends = { done: 0, late: 0 };
  while (ends.done < 3 || ends.late < 10) {
    try {
      const { commit } = store.transact(statements, TS, 1 + prng.below(limitMs));
      expect(commit).toMatchObject({ version: 1 + ++ends.done });
    } catch (thrown) {
      expect(thrown).toMatchObject({ code: "STORE_TIMEOUT" });
      ends.late += 1;
    }
  }
  const after = { timeouts: ends.late, dbVersion: dbVersion + ends.done };
  expect(store.stats(0)).toMatchObject(after);
  expect(store.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
  const peer = folder.open("peer");
  copyAll(store, peer);
  expect(rowsOf(peer, "SELECT * FROM t ORDER BY id")).toEqual(
    rowsOf(store, "SELECT * FROM t ORDER BY id"),
  );
});

test("a client statement cannot call patina_deadline", () => {
  const store = folder.open("own");
  for (const sql of ["SELECT patina_deadline(0)", 'DELETE FROM t WHERE "PATINA_DEADLINE"(0)']) {
    expect(() => write(store, sql)).toThrow(/^statement 1: patina_deadline is internal/i);
  }
});

test("opening the store fails with the path of a missing deadline extension", () => {
  expect(() => folder.open("without", { deadlinePath: "/nowhere/sql-deadline.so" })).toThrow(
    expect.objectContaining({
      code: "STORE_EXTENSION",
      message: expect.stringContaining("/nowhere/sql-deadline.so cannot be loaded"),
    }),
  );
});
