import { basename, join } from "node:path";
import { MessageChannel, receiveMessageOnPort } from "node:worker_threads";
import { afterAll, describe, expect, test } from "vitest";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { applyToFile, planForFile } from "../../database/schema-offline.ts";
import { readTableSnapshot } from "../../database/table-snapshot-fixture.ts";
import { prepareRead } from "../../query/read-connections.ts";
import { QueryPlan } from "../../subscriptions/query-plan.ts";
import { byNameInFile, readCrrTables } from "../crsqlite/crr-tables.ts";
import { renewTriggers } from "../crsqlite/crr-triggers.ts";
import { OWN_TABLES } from "./own-tables.ts";
import type { SchemaFile } from "./schema-files.ts";
import { tokenize } from "../sql/sql-text.ts";
import type { Store } from "../store.ts";
import {
  actor,
  apply,
  copyAll,
  rowsOf,
  serve,
  StoreFolder,
  TS,
  write,
  writeAll,
} from "../store-fixture.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("OWN_TABLES lists exactly the built-in tables whose names have no prefix", () => {
  const names = OWN.map(({ name }) => name.replace(".sql", ""));
  expect([...OWN_TABLES]).toEqual(names.filter((name) => !name.startsWith("patina_")));
});

test("renaming a built-in table to its reserved name preserves the versions of all its rows and is permanent", () => {
  const store = open("moves", OWN);
  publish(store, "one");
  publish(store, "two");
  store.deleteObject("machines", "two", TS);
  const before = changesOf(store, "machines");
  expect(before).toHaveLength(6);
  const { change, commit } = store.applySchema([...OWN, USERS], TS);
  expect(change).toMatchObject({ tablesCreated: 1, columnsAdded: 0, indexesChanged: 0 });
  expect(commit).toBeNull();
  expect(changesOf(store, "patina_machines")).toEqual(before);
  expect(changesOf(store, "machines")).toEqual([]);
  expect(rowsOf(store, "PRAGMA integrity_check")).toEqual([["ok"]]);
  expect(store.objects.get("machines", "one")).toMatchObject({ id: "one", appId: "shop" });
  store.close();
  // Removing the user's schema file keeps the user's table, and both tables keep their names.
  const again = open("moves", OWN);
  expect(changesOf(again, "patina_machines")).toEqual(before);
  write(again, "INSERT INTO machines VALUES ('mine', 'x')");
  expect(rowsOf(again, "SELECT id FROM patina_machines")).toEqual([["one"]]);
  const snapshot = readTableSnapshot(folder.options("moves").path, ["machines"]);
  expect(snapshot?.rows).toMatchObject([
    { table: "machines", row: { id: "one", state: "started" } },
  ]);
});

test("a failed rename of a built-in table is rolled back completely and succeeds on retry", () => {
  let failures = 1;
  const { extensionPath } = folder.options("failing");
  const store = folder.open("failing", {
    schemaFiles: [...OWN, { name: "index.sql", text: INDEXES }],
    renewTriggers: (database, table) => {
      if (failures-- > 0) throw new Error("no triggers");
      renewTriggers(database, table, extensionPath);
    },
  });
  publish(store, "one");
  const catalogue = (): unknown[] => rowsOf(store, "SELECT * FROM sqlite_master ORDER BY name");
  const before = [catalogue(), changesOf(store, "machines")];
  expect(() => store.applySchema([USERS], TS)).toThrow("no triggers");
  expect([catalogue(), changesOf(store, "machines")]).toEqual(before);
  publish(store, "two");
  store.applySchema([USERS], TS);
  expect(rowsOf(store, "SELECT id FROM patina_machines")).toEqual([["one"], ["two"]]);
  const indexes =
    "SELECT name FROM sqlite_master WHERE type = 'index' AND tbl_name GLOB '*machines'";
  expect(rowsOf(store, `${indexes} AND sql NOTNULL ORDER BY name`)).toEqual([
    ["patina_machines_app_id"],
    ["patina_machines_node_id"],
  ]);
  expect(rowsOf(store, "PRAGMA integrity_check")).toEqual([["ok"]]);
});

test("a user table that was replicated before the built-in table of the same name existed keeps its name and rows", () => {
  const store = open("users-first", [{ ...USERS }]);
  write(store, "INSERT INTO machines VALUES ('mine', 'x')");
  store.close();
  const again = open("users-first", [...OWN, USERS]);
  expect(rowsOf(again, "SELECT id, info FROM machines")).toEqual([["mine", "x"]]);
  expect(rowsOf(again, "SELECT count(*) FROM patina_machines")).toEqual([[0n]]);
});

test("a schema plan reports that a built-in table will be renamed, and applying only the user's schema files renames it", () => {
  const { path, extensionPath, deadlinePath } = folder.options("planned");
  const store = open("planned", OWN);
  publish(store, "one");
  const target = { path, files: [...OWN, USERS], extensionPath, deadlinePath };
  const { tables } = planForFile(target);
  expect(tables).toMatchObject([
    {
      table: "machines",
      source: "users.sql:1",
      rows: 0,
      statements: { length: 2 },
      columnsKept: [],
    },
    { rows: 1, statements: ['ALTER TABLE "machines" RENAME TO "patina_machines"'], lockSeconds: 0 },
  ]);
  expect(store.applySchema([USERS], TS).change).toMatchObject({ tablesCreated: 1 });
  expect(rowsOf(store, "SELECT id FROM patina_machines")).toEqual([["one"]]);
  expect(planForFile(target).tables).toMatchObject([{ table: "machines", statements: [] }]);
  store.close();
  expect(applyToFile(target)).toMatch(/: schema of 1 files: 0 tables created/);
});

test("rows of a built-in table and a user table with the same name replicate separately, even through a replica without the user table", () => {
  const [first, second] = [open("first", [...OWN, USERS], 1), open("second", [...OWN, USERS], 2)];
  const plain = open("plain", OWN, 3);
  publish(first, "ours");
  const [changeset] = write(first, "INSERT INTO machines VALUES ('theirs', 'x')");
  expect(changeset).toMatchObject({ changes: [{ table: "user.machines", cid: "info" }] });
  for (const store of [second, plain]) copyAll(first, store);
  publish(plain, "plain");
  copyAll(plain, second);
  expect(rowsOf(second, "SELECT id, info FROM machines")).toEqual([["theirs", "x"]]);
  expect(rowsOf(second, "SELECT id FROM patina_machines ORDER BY id")).toEqual([
    ["ours"],
    ["plain"],
  ]);
  expect(rowsOf(plain, "SELECT id FROM machines ORDER BY id")).toEqual([["ours"], ["plain"]]);
  // A replica without the user table stores that table's changes unmerged, serves them to peers,
  // and merges them once it has the table.
  const third = open("third", [...OWN, USERS], 4);
  apply(third, serve(plain, first.actorId, { start: 1, end: 2 }));
  expect(rowsOf(third, "SELECT id FROM machines")).toEqual([["theirs"]]);
  expect(plain.applySchema([...OWN, USERS], TS).keptMerged).toBe(1);
  expect(rowsOf(plain, "SELECT id, info FROM machines")).toEqual([["theirs", "x"]]);
  // Deleting a built-in row does not delete the user's row with the same key.
  writeAll(first, [{ sql: "INSERT INTO machines VALUES ('ours', 'y')" }]);
  first.deleteObject("machines", "ours", TS);
  copyAll(first, second);
  expect(rowsOf(second, "SELECT id FROM machines ORDER BY id")).toEqual([["ours"], ["theirs"]]);
  expect(rowsOf(second, "SELECT id FROM patina_machines")).toEqual([["plain"]]);
});

describe.each([...OWN_TABLES])("%s", (table) => {
  const reserved = `patina_${table}`;
  const user = {
    name: "user.sql",
    text: `CREATE TABLE ${table} (k TEXT NOT NULL PRIMARY KEY, v);`,
  };

  test("the built-in table is accessible by both its plain and reserved names, and by the reserved name once a user table takes the plain one", () => {
    const store = open(`sql-${table}`, OWN);
    const keys = rowsOf(
      store,
      `SELECT name FROM pragma_table_info('${table}') WHERE pk > 0`,
    ).flat();
    const ours = { keys: keys as string[], value: "updated_at" };
    expect(exercise(store, table, ours)).toEqual(DONE);
    expect(exercise(store, reserved, ours)).toEqual(DONE);
    store.applySchema([...OWN, user], TS);
    expect(exercise(store, reserved, ours)).toEqual(DONE);
    expect(exercise(store, table, { keys: ["k"], value: "v" })).toEqual(DONE);
  });

  test("the built-in table is not renamed when a user's schema file repeats its current or an earlier declaration", () => {
    const copy = OWN.filter(({ name }) => name === `${table}.sql`).map(({ text }) => text);
    const earlier = copy.map((text) =>
      text.replace(/^ {2}(?:default_service|service) TEXT,$/m, ""),
    );
    const files = [...copy, ...earlier].map((text, at) => ({ name: `copy-${at}.sql`, text }));
    for (const file of files) {
      const store = open(`copy-${table}-${file.name}`, [...OWN, file]);
      expect(rowsOf(store, `SELECT count(*) FROM ${table}`)).toEqual([[0n]]);
      expect(store.schemaWarnings).toEqual([]);
      expect(rowsOf(store, MOVED)).toEqual([]);
    }
  });
});

const OWN: readonly SchemaFile[] = readSchemaFolder(join(import.meta.dirname, "../../schema")).map(
  ({ name, text }) => ({ name: basename(name), text, isOwn: true }),
);
const USERS: SchemaFile = {
  name: "users.sql",
  text: "CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, info TEXT NOT NULL DEFAULT '{}');",
};
const MOVED = `SELECT name FROM sqlite_master
  WHERE name GLOB 'patina_*' AND name NOT GLOB 'patina_certificates*'
    AND name NOT GLOB 'patina_cache_purges*' AND name NOT GLOB 'patina_tokens*'`;
/**
 * User indexes on a built-in table, with names that cannot be carried over when the table is
 * renamed.
 */
const INDEXES = `CREATE INDEX "I" ON machines (region);
  CREATE INDEX i2 ON machines (region); CREATE INDEX patina_i2 ON apps (name);`;
const DONE = [1, 1, 1, [[7n]], ["[7]"], 1, 1, 5];

function open(name: string, schemaFiles: readonly SchemaFile[], index = 1): Store {
  return folder.open(name, { schemaFiles, actorId: actor(index), nodeId: "one" });
}

function publish(store: Store, id: string): void {
  const service = {
    name: "web",
    address: "10.0.0.1:80",
    protocol: "http",
    softLimit: 1,
    hardLimit: 2,
  };
  const parts = { services: [service], checks: [] };
  store.putObject("machines", { id, appId: "shop", region: "ams", state: "started", ...parts }, TS);
}

function changesOf(store: Store, table: string): unknown[] {
  return store.databaseForTests
    .prepare(
      "SELECT hex(pk), cid, val, col_version, db_version, hex(site_id), cl, seq FROM crsql_changes" +
        ' WHERE "table" = ? ORDER BY db_version, seq, cid',
    )
    .raw()
    .all(table);
}

/**
 * Runs each kind of statement against the table. Returns the affected row counts, the rows that a
 * query and a subscription read, and the number of notifications that a table watcher received.
 */
function exercise(
  store: Store,
  table: string,
  { keys, value }: { readonly keys: readonly string[]; readonly value: string },
): unknown[] {
  const database = store.databaseForTests;
  const run = (sql: string): number => store.transact([{ sql }], TS).results[0]?.rowsAffected ?? 0;
  const { port1: port, port2: heard } = new MessageChannel();
  expect(store.publisher.updates.add({ table, port, credit: 100 }, () => undefined)).toBe(true);
  const [names, values] = [keys.join(", "), keys.map(() => "'x'").join(", ")];
  const where = `WHERE ${table}.${keys[0]} = 'x'`;
  const insert = `INSERT INTO ${table} (${names}, ${value}) VALUES (${values}, 6)`;
  const read = `SELECT ${table}.${value} FROM "${table}" ${where}`;
  const changed = [
    run(insert),
    run(`UPDATE ${table} SET ${value} = 5 ${where}`),
    run(`${insert} ON CONFLICT (${names}) DO UPDATE SET ${value} = ${table}.${value} + 2`),
    prepareRead({ database }, read, tokenize(read)).raw().all(),
    [...new QueryPlan(database, byNameInFile(readCrrTables(database)), read).rows()].map(
      ({ cells }) => cells,
    ),
    run(`REPLACE INTO ${table} (${names}, ${value}) VALUES (${values}, 8)`),
    run(`DELETE FROM ${table} ${where}`),
  ];
  let notices = 0;
  while (receiveMessageOnPort(heard) !== undefined) notices += 1;
  port.close();
  return [...changed, notices];
}
