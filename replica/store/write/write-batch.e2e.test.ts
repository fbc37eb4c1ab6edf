import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { createPrng } from "#base/prng.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import type { LocalCommit, Statement } from "../../types.ts";
import { errorToRecord } from "../errors.ts";
import { readBookkeeping } from "../merge/ledger.ts";
import {
  actor,
  contendedWrites,
  pick,
  rowsOf,
  serve,
  StoreFolder,
  tablesOf,
  TS,
  write,
} from "../store-fixture.ts";
import type { Store } from "../store.ts";
import { StoreClient } from "../thread/store-client.ts";
import { startStore } from "../thread/store-thread.ts";
import { PORT_CHECK } from "./check-definition.ts";

const FAILING = [
  "INSERT INTO t VALUES ('z', 1, NULL)",
  "INSERT OR ROLLBACK INTO t VALUES ('z', 1, NULL)",
  "INSERT INTO missing VALUES (1)",
];
/** Keeps a slow host from splitting a batch. */
const PATIENT = { sharedSqlMs: 600_000 };
let folder = new StoreFolder();

afterEach(() => {
  folder.remove();
  folder = new StoreFolder();
});

test.each([1, 2, 3, 4])(
  "random batches give the same results, rows and sync responses as separate commits (seed %i)",
  (seed) => {
    const prng = createPrng(seed);
    const batched = folder.open("batched", { ...PATIENT, actorId: actor(1) });
    const separate = folder.open("separate", { actorId: actor(1) });
    for (let round = 0; round < 40; round++) {
      const writes = Array.from({ length: 2 + prng.below(6) }, (_, at) => [
        ...(prng.below(3) === 0 ? [insert(`new-${round}-${at}`)] : contendedWrites(prng)),
        ...(prng.below(6) === 0 ? [{ sql: pick(prng, FAILING) }] : []),
      ]);
      const expected = writes.flatMap((statements) => runAll(separate, [statements], false));
      expect(runAll(batched, writes)).toEqual(expected);
    }
    expect(tablesOf(batched)).toEqual(tablesOf(separate));
    const versions = { start: 1, end: separate.ledger.bookkeeping.head(actor(1)) };
    expect(versions.end).toBeGreaterThan(50);
    expect(serve(batched, actor(1), versions)).toEqual(serve(separate, actor(1), versions));
  },
);

test("a batch publishes its rows in one event, each with the version of its own write", () => {
  const store = folder.open("a", PATIENT);
  const batches: unknown[] = [];
  const start = { from: { databaseId: store.databaseId, dbVersion: 0 }, tables: null, credit: 9 };
  store.publisher.streams.add(start, (event) => {
    if (event.kind === "rows")
      batches.push(event.rows.map(({ key, version }) => [key[0], version]));
  });
  runAll(store, [[insert("a")], [insert("b")], [insert("c")]]);
  expect(batches).toEqual([
    [
      ["a", 1],
      ["b", 2],
      ["c", 3],
    ],
  ]);
});

test("a batch reports exactly the tables that it changes to the change publisher", () => {
  const store = folder.open("a", PATIENT);
  write(store, "INSERT INTO t (id) VALUES ('first')");
  const committed = vi.spyOn(store.publisher, "committed");
  runAll(store, [[insert("a")], [insert("b")]]);
  expect(committed).toHaveBeenLastCalledWith(new Set(["t"]));
  runAll(store, [[{ sql: "INSERT INTO k VALUES ('x')" }], [insert("c")]]);
  expect(committed).toHaveBeenLastCalledWith(new Set(["k", "t"]));
});

test.each(FAILING)("a write that fails with %s leaves the others of its batch intact", (sql) => {
  const store = folder.open("a", PATIENT);
  const results = runAll(store, [[insert("a")], [insert("lost"), { sql }], [insert("b")]]);
  expect(results.map(summaryOf)).toEqual([1, "STORE_SQL", 2]);
  expect(rowsOf(store, "SELECT id FROM t ORDER BY id")).toEqual([["a"], ["b"]]);
  expect(readBookkeeping(store.databaseForTests)).toEqual(store.ledger.bookkeeping.snapshot());
});

test("object writes in a batch see the earlier ones, and one that fails halfway leaves no trace", () => {
  const schemaFiles = readSchemaFolder(join(import.meta.dirname, "../../schema"));
  const store = folder.open("a", { schemaFiles });
  const web = { name: "web", address: "10.0.0.1:80", protocol: "http", softLimit: 0, hardLimit: 0 };
  const check = { service: "web", name: "up", status: "" };
  const put = (id: string, { services = [web], intervalMs = 1 } = {}) => {
    const checks = [{ ...check, definition: { ...PORT_CHECK, intervalMs } }];
    const machine = { id, appId: "shop", region: "ams", state: "started", services, checks };
    return () => store.putObject("machines", machine, TS);
  };
  const results = runWrites(store, [
    put("a"),
    put("duplicate", { services: [web, web] }),
    // A definition is not replicated, so this write is stored without a version.
    put("a", { intervalMs: 2 }),
    put("b"),
    () => store.deleteObject("machines", "b", TS).commit,
    put("b", { intervalMs: 3 }),
  ]);
  expect(results.map(summaryOf)).toEqual([1, "STORE_OBJECT", undefined, 2, 3, 4]);
  expect(rowsOf(store, "SELECT id FROM machines ORDER BY id")).toEqual([["a"], ["b"]]);
  const { checks } = store.readChecks(["", "", ""]);
  expect(checks.map(({ definition }) => definition.intervalMs)).toEqual([2, 3]);
});

test("a write that fills the disk fails alone, and later writes continue with the next version", () => {
  const store = folder.open("a", PATIENT);
  write(store, "INSERT INTO t (id) VALUES ('first')");
  const [[pages]] = rowsOf(store, "PRAGMA page_count") as [[bigint]];
  store.databaseForTests.pragma(`max_page_count = ${pages + 5n}`);
  const huge = { sql: "INSERT INTO t VALUES ('huge', zeroblob(1000000), '')" };
  const results = runAll(store, [[insert("a")], [huge], [insert("b")]]);
  expect(results.map(summaryOf)).toEqual([2, "STORE_FULL", 3]);
  expect(rowsOf(store, "SELECT id FROM t ORDER BY id")).toEqual([["a"], ["b"], ["first"]]);
});

test("if the shared commit fails, each write is committed or rejected separately", () => {
  const store = folder.open("a", PATIENT);
  // A deferred foreign key is checked only by COMMIT.
  store.databaseForTests.exec(`PRAGMA foreign_keys = ON;
    CREATE TABLE parent (id PRIMARY KEY);
    CREATE TABLE child (id REFERENCES parent DEFERRABLE INITIALLY DEFERRED)`);
  const orphan = { sql: "INSERT INTO child VALUES (1)" };
  const results = runAll(store, [[insert("a")], [insert("lost"), orphan], [insert("b")]]);
  expect(results.map(summaryOf)).toEqual([1, "STORE_SQL", 2]);
  expect(rowsOf(store, "SELECT id FROM t ORDER BY id")).toEqual([["a"], ["b"]]);
});

test("slow SQL does not delay the commit of the writes before it, and then gets its full time limit", () => {
  const store = folder.open("a");
  const writes = [
    () => store.transact([insert("a")], TS),
    () => store.transact([ENDLESS], TS, 100),
  ];
  expect(store.writeBatch(writes, Infinity)).toMatchObject([{ ok: true }]);
  expect(rowsOf(store, "SELECT id FROM t")).toEqual([["a"]]);
  expect(store.stats(0).timeouts).toBe(0);
  const [second] = store.writeBatch(writes.slice(1), Infinity);
  expect(second).toMatchObject({ error: { message: expect.stringContaining("100 ms") as string } });
});

test("writes of a batch whose thread is killed are neither acknowledged nor stored", async () => {
  const options = folder.options("a", PATIENT);
  const isReached = new Int32Array(new SharedArrayBuffer(4));
  const entry = new URL("../thread/hanging-store-fixture.ts", import.meta.url);
  const thread = await startStore(options, { entry, workerData: { isReached, hangsAtWrite: 3 } });
  const client = await StoreClient.connect(thread.connect());
  // The first write is sent alone, so it may be committed before the batch of the others starts.
  const results = Promise.allSettled(
    ["first", "a", "b", "c"].map((id) => client.transact([insert(id)], TS)),
  );
  while (Atomics.load(isReached, 0) === 0) await new Promise((resolve) => setTimeout(resolve, 5));
  await thread.terminate();
  const closed = { reason: { code: "STORE_CLOSED" } };
  const [first, ...others] = await results;
  expect(others).toMatchObject([closed, closed, closed]);
  const acknowledged = first?.status === "fulfilled" ? [["first"]] : [];
  const reopened = folder.open("a", PATIENT);
  expect(rowsOf(reopened, "SELECT id FROM t")).toEqual(acknowledged);
  expect(runAll(reopened, [[insert("next")]]).map(summaryOf)).toEqual([acknowledged.length + 1]);
});

test("callers resume in version order, however many promises they chain", async () => {
  const thread = await startStore(folder.options("a", PATIENT));
  const client = await StoreClient.connect(thread.connect());
  const versions: unknown[] = [];
  await Promise.all(
    [9, 9, 5, 0, 3].map(async (hops, at) => {
      const { commit } = await client.transact([insert(`row-${at}`)], TS);
      for (let hop = 0; hop < hops; hop++) await Promise.resolve();
      versions.push(commit?.version);
    }),
  );
  await thread.close();
  expect(versions).toEqual([1, 2, 3, 4, 5]);
});

type Result = LocalCommit | null | { readonly code: string };

function runAll(store: Store, writes: readonly Statement[][], isBatched = true): Result[] {
  const runs = writes.map((statements) => () => store.transact(statements, TS).commit);
  return runWrites(store, runs, isBatched);
}

/** Runs the writes in as many batches as they need, or without a batch. */
function runWrites(store: Store, runs: (() => LocalCommit | null)[], isBatched = true): Result[] {
  const results: Result[] = [];
  while (results.length < runs.length) {
    const rest = runs.slice(results.length);
    if (isBatched) {
      const outcomes = store.writeBatch(rest, Infinity);
      results.push(...outcomes.map((one) => (one.ok ? one.value : errorToRecord(one.error))));
      continue;
    }
    try {
      results.push(rest[0]!());
    } catch (error) {
      results.push(errorToRecord(error));
    }
  }
  return results;
}

function summaryOf(result: Result): number | string | undefined {
  return result !== null && "code" in result ? result.code : result?.version;
}

function insert(id: string): Statement {
  return { sql: "INSERT INTO t (id) VALUES (?)", params: [id] };
}

const ENDLESS = {
  sql: "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n",
};
