/**
 * Regression test for a known incident: adding a nullable column to a large table made every
 * replica publish a change for every row, so the cluster retransmitted the table once per replica.
 *
 * The test uses real stores without a network. To reproduce the incident, it does what cr-sqlite
 * did at the time instead of only recreating the triggers: it writes replication metadata (a clock
 * row) for the new column in every row.
 */
import { afterAll, expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { encodeBroadcast } from "../../core/wire/uni-payload.ts";
import type { Store, StoreOptions } from "../store.ts";
import { StoreFolder, TS, actor, apply, copyAll, rowsOf, writeAll } from "../store-fixture.ts";
import { backfillClocks } from "./backfill-fixture.ts";

const REPLICAS = 3;
const ROWS = roundsOf("PATINA_COLUMN_ROWS", { usual: 500, full: 2_000 });
const folder = new StoreFolder();
afterAll(() => folder.remove());

test("adding a nullable column publishes no changes, whereas writing replication metadata for it in every row makes every replica resend the table", () => {
  const hurt = addColumn("storm", { renewTriggers: backfillClocks });
  expect(hurt.changes).toBe(REPLICAS * ROWS);
  expect(hurt.bytes).toBeGreaterThan(REPLICAS * ROWS * 10);
  const calm = addColumn("calm", {});
  expect(calm).toEqual({ changes: 0, bytes: 0, rows: hurt.rows });
});

/**
 * Adds the column on every replica. Returns the total changes and bytes that they publish, and the
 * resulting rows.
 */
function addColumn(name: string, options: Partial<StoreOptions>) {
  const stores = Array.from({ length: REPLICAS }, (_, at) =>
    folder.open(`${name}-${at}`, { ...options, actorId: actor(at + 1), schemaFiles: schema("") }),
  );
  const [first, ...others] = stores as [Store, ...Store[]];
  const sql = "INSERT INTO large (id, v) VALUES (?, ?)";
  writeAll(
    first,
    Array.from({ length: ROWS }, (_, at) => ({ sql, params: [`row ${at}`, BigInt(at)] })),
  );
  for (const other of others) copyAll(first, other);
  const sum = { changes: 0, bytes: 0 };
  for (const store of stores) {
    const { commit } = store.applySchema(schema(", note TEXT"), TS);
    const changesets = commit?.changesets ?? [];
    for (const changeset of changesets) {
      sum.changes += changeset.kind === "full" ? changeset.changes.length : 0;
      sum.bytes += encodeBroadcast(changeset, 0).length;
    }
    for (const other of stores) if (other !== store) apply(other, changesets);
  }
  const rows = rowsOf(first, "SELECT * FROM large ORDER BY id");
  for (const other of others) {
    expect(rowsOf(other, "SELECT * FROM large ORDER BY id")).toEqual(rows);
  }
  return { ...sum, rows };
}

function schema(columns: string): StoreOptions["schemaFiles"] {
  const text = `CREATE TABLE large (id TEXT NOT NULL PRIMARY KEY, v INTEGER${columns});`;
  return [{ name: "large.sql", text }];
}
