import { setImmediate as nextTurn } from "node:timers/promises";
import { afterAll, expect, test, vi } from "vitest";
import {
  SMALL_SCHEMA,
  StoreFolder,
  copyAll,
  rowsOf,
  serve,
  write,
  writeAll,
} from "../store-fixture.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("overwritten versions are pruned from the version map without changing sync responses", async () => {
  const store = folder.open("busy");
  const insert = (id: string): unknown => write(store, "INSERT INTO t VALUES (?, 0, '')", id);
  for (const id of ["kept", "deleted", "busy"]) insert(id);
  write(store, "DELETE FROM t WHERE id = 'deleted'");
  const last = store.ledger.lastLocal;
  const update = { sql: "UPDATE t SET a = a + 1 WHERE id = 'busy'" };
  for (let at = 0; at < 500; at += 1) writeAll(store, [update]);
  const before = serve(store, store.actorId, { start: 1, end: last + 500 });
  expect(rowsOf(store, "SELECT count(*) FROM __patina_versions")).toEqual([[504n]]);
  // Make pruning start at the next commit instead of after 10,000 versions.
  store.databaseForTests.exec("INSERT INTO __patina_state VALUES ('versions_cleared_next_at', 1)");
  store.close();
  const again = folder.open("busy");
  writeAll(again, [update]);
  await vi.waitFor(() => expect(again.stats(0).versionsCleared).toBeGreaterThan(499), WAIT);
  expect(rowsOf(again, "SELECT version FROM __patina_versions ORDER BY version")).toEqual(
    [1, 3, 4, 505].map((version) => [BigInt(version)]),
  );
  expect(serve(again, again.actorId, { start: 1, end: last + 500 })).toEqual(
    before.map((changeset) => expect.objectContaining({ kind: changeset.kind })),
  );
  expect(again.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
  expect(again.checkRows({ table: "t", afterKey: 0 }).findings).toEqual([]);
  const reader = folder.open("reader");
  copyAll(again, reader);
  expect(rowsOf(reader, "SELECT id, a FROM t ORDER BY id")).toEqual([
    ["busy", 501n],
    ["kept", 0n],
  ]);
  expect(again.ledger.lastLocal).toBeGreaterThan(last + 500);
});

test("pruning of overwritten versions preserves the versions of a table that is created while the pruning runs", async () => {
  const first = folder.open("growing");
  write(first, "INSERT INTO t VALUES ('busy', 0, '')");
  const update = "UPDATE t SET a = a + 1";
  for (let at = 0; at < 1_100; at += 1) write(first, update);
  first.databaseForTests.exec("INSERT INTO __patina_state VALUES ('versions_cleared_next_at', 1)");
  first.close();
  const store = folder.open("growing");
  write(store, update);
  // Poll on every event-loop iteration, so that the table is added before the timer for the next
  // pruning step fires.
  while (store.stats(0).versionsCleared === 0) await nextTurn();
  const late = { name: "late.sql", text: "CREATE TABLE late (id TEXT NOT NULL PRIMARY KEY);" };
  store.applySchema([...SMALL_SCHEMA, late], 1n);
  write(store, "INSERT INTO late VALUES ('x')");
  write(store, update);
  await vi.waitFor(() => expect(store.stats(0).versionsCleared).toBeGreaterThan(1_100), WAIT);
  expect(rowsOf(store, "SELECT version FROM __patina_versions ORDER BY version")).toEqual(
    [1, 1_103, 1_104].map((version) => [BigInt(version)]),
  );
});

/** Generous timeout for a heavily loaded host. */
const WAIT = { timeout: 60_000 };
