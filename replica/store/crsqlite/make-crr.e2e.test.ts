/**
 * Tests tables whose names need quoting, by running the same operations on a table with a plain
 * name and comparing the stored state.
 */
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterAll, expect, test } from "vitest";
import { backupDatabase } from "../../database/backup.ts";
import { quoteName } from "../sql/sql-text.ts";
import type { Store } from "../store.ts";
import { actor, apply, copyAll, rowsOf, storedState, StoreFolder, TS } from "../store-fixture.ts";
import { write, writeAll } from "../store-fixture.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test.each(["build-jobs", "order", "a.b", 'q"x', "1st", "[x] %"])(
  "a table named %s replicates exactly like a table whose name needs no quotes",
  (name) => {
    const twin = live("plain");
    const store = live(name);
    expect(stateText(store, name)).toBe(stateText(twin, "plain"));
    const peer = open(2);
    peer.applySchema(schemaOf(name, LATER), TS);
    copyAll(store, peer);
    const all = `SELECT * FROM ${quoteName(name)} ORDER BY id`;
    expect(rowsOf(peer, all)).toEqual(rowsOf(store, all));
    expect(rowsOf(peer, all)).toHaveLength(22);
    apply(store, write(peer, `UPDATE ${quoteName(name)} SET b = 'theirs' WHERE id = 'n1'`));
    expect(rowsOf(store, all)).toEqual(rowsOf(peer, all));
    const target = join(folder.path, `${files}.backup`);
    backupDatabase({ source: store.databaseForTests.name, target });
    const backup = new Database(target, { readonly: true });
    expect(
      backup
        .prepare(`SELECT count(*) FROM ${quoteName(name)}`)
        .pluck()
        .get(),
    ).toBe(22);
    backup.close();
  },
);

test("an error from SQLite or cr-sqlite about a declaration includes its file and line", () => {
  const store = open(1);
  const refusal = (text: string): string => {
    try {
      store.applySchema([{ name: "own.sql", text }], TS);
    } catch (thrown) {
      return String(thrown);
    }
    return "";
  };
  expect(refusal(`\nCREATE TABLE "it's" (id TEXT NOT NULL PRIMARY KEY);`)).toContain(
    'own.sql:2: cr-sqlite cannot replicate a table named "it\'s"',
  );
  write(store, "INSERT INTO t (id, b) VALUES ('x', 'no JSON')");
  const table = "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a, b TEXT NOT NULL DEFAULT '');";
  expect(refusal(`${table}\nCREATE INDEX i ON t (b ->> 'x');`)).toContain(
    'own.sql:2: index "i": malformed JSON',
  );
});

const LATER = ", c TEXT DEFAULT 'c'";
let files = 0;

function open(index: number): Store {
  return folder.open(`quoted-${++files}`, { actorId: actor(index) });
}

/**
 * Returns a store in which a table with an existing row was made replicated, written with every
 * kind of statement, and given a new column.
 */
function live(name: string): Store {
  const store = open(1);
  const table = quoteName(name);
  const [{ text }] = schemaOf(name);
  store.databaseForTests.exec(`${text}; INSERT INTO ${table} VALUES ('old', 1, 'b')`);
  store.applySchema(schemaOf(name), TS);
  write(store, `INSERT INTO ${table} VALUES ('x', 1, 'b')`);
  write(store, `UPDATE ${table} SET a = a + 1`);
  write(store, `UPDATE ${table} SET id = 'y' WHERE id = 'x'`);
  write(store, `DELETE FROM ${table} WHERE id = 'y'`);
  writeAll(store, [
    { sql: `REPLACE INTO ${table} VALUES ('old', 2, 'b')` },
    { sql: `INSERT INTO ${table} VALUES ('y', 3, 'c')` },
  ]);
  const numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20)";
  write(store, `${numbers} INSERT INTO ${table} SELECT 'n' || i, i, 'd' FROM n`);
  store.applySchema(schemaOf(name, LATER), TS);
  write(store, `UPDATE ${table} SET c = 'e' WHERE a > 10`);
  return store;
}

function schemaOf(name: string, more = ""): [{ readonly name: string; readonly text: string }] {
  const columns = `id TEXT NOT NULL PRIMARY KEY, a, b TEXT NOT NULL DEFAULT ''${more}`;
  return [{ name: "own.sql", text: `CREATE TABLE ${quoteName(name)} (${columns})` }];
}

/** Serializes the stored state, with the table's name replaced by `plain`. */
function stateText(store: Store, name: string): string {
  const named = Object.entries(storedState(store)).map(([table, rows]) => {
    return { table: table.replace(name, "plain"), rows };
  });
  const sorted = named.toSorted((left, right) => (left.table < right.table ? -1 : 1));
  return JSON.stringify(sorted, (_key, value: unknown) => {
    if (typeof value === "bigint") return `${value}n`;
    return value === name ? "plain" : value;
  });
}
