/**
 * Tests that schemas and transactions accept double-quoted string literals, as Corrosion's SQLite
 * does.
 */
import { afterEach, beforeEach, expect, test } from "vitest";
import type { SchemaFile } from "../schema/schema-files.ts";
import { apply, copyAll, rowsOf, StoreFolder, write } from "../store-fixture.ts";

let folder: StoreFolder;
beforeEach(() => void (folder = new StoreFolder()));
afterEach(() => folder.remove());

test("defaults, CHECKs, generated columns and indexes accept double-quoted strings", () => {
  const schemaFiles = schemaOf(
    'name TEXT NOT NULL DEFAULT "" CHECK (name <> "root"), label AS ("to " || name)',
    'CREATE INDEX named ON t (name || "!") WHERE name <> "";',
  );
  const [source, target] = [folder.open("a", { schemaFiles }), folder.open("b", { schemaFiles })];
  write(source, 'INSERT INTO t (id, name) VALUES (1, "it\'s ""x"""), (2, "gone")');
  write(source, "INSERT INTO t (id) VALUES (3)");
  write(source, 'DELETE FROM t WHERE "name" = "gone"');
  expect(() => write(source, 'UPDATE t SET name = "root"')).toThrow("CHECK constraint failed");
  copyAll(source, target);
  expect(rowsOf(target, "SELECT name, label FROM t ORDER BY id")).toEqual([
    ['it\'s "x"', 'to it\'s "x"'],
    ["", "to "],
  ]);
});

test("a column can be added to a non-empty table whose schema uses double-quoted strings", () => {
  const columns = 'name TEXT DEFAULT "x" CHECK (name <> "")';
  const store = folder.open("a", { schemaFiles: schemaOf(columns) });
  write(store, "INSERT INTO t (id) VALUES (1)");
  store.applySchema(schemaOf(`${columns}, state TEXT NOT NULL DEFAULT "New"`), 1n);
  expect(rowsOf(store, "SELECT name, state FROM t")).toEqual([["x", "New"]]);
});

test("a reinserted row gets a double-quoted default as text even if another column has that name", () => {
  const schemaFiles = schemaOf('active TEXT, state TEXT DEFAULT "active"');
  const [source, target] = [folder.open("a", { schemaFiles }), folder.open("b", { schemaFiles })];
  write(source, "INSERT INTO t VALUES (1, 'old', 'old')");
  copyAll(source, target);
  write(source, "DELETE FROM t");
  write(source, "INSERT INTO t VALUES (1, 'new', 'new')");
  const [update] = write(source, "UPDATE t SET active = 'newest'");
  apply(target, [update!]);
  expect(rowsOf(target, "SELECT active, state FROM t")).toEqual([["newest", "active"]]);
});

test("a string value may look like an internal name, but a quoted name cannot access an internal table", () => {
  const store = folder.open("a", { schemaFiles: schemaOf("a, b") });
  write(store, `INSERT INTO t VALUES (1, "sqlite_app", 'crsql_app')`);
  expect(rowsOf(store, "SELECT a, b FROM t")).toEqual([["sqlite_app", "crsql_app"]]);
  for (const sql of [
    "DELETE FROM '__PATINA_versions'",
    'DELETE FROM "t__crsql_clock"',
    "DELETE FROM [crsql_changes]",
    "UPDATE t SET a = (SELECT sql FROM 'sqlite_master')",
    'UPDATE t SET a = "crsql_finalize"()',
  ]) {
    expect(() => write(store, sql)).toThrow("is internal and cannot be used in a statement");
  }
});

test.each([
  ['a TEXT DEFAULT "Ab"', "a TEXT DEFAULT 'Ab'"],
  ['a TEXT CHECK ("A" <> "Ab")', "a TEXT CHECK (a <> 'Ab')"],
  ['a AS (id || "Ab")', "a AS (\"id\" || 'Ab')"],
])("changing only the quotes, from %s to %s, is not a schema change", (before, after) => {
  const store = folder.open("a", { schemaFiles: schemaOf(before) });
  expect(store.applySchema(schemaOf(after), 1n).change).toMatchObject({ columnsAdded: 0 });
  expect(() => store.applySchema(schemaOf(before.replace("Ab", "ab")), 1n)).toThrow(/cannot be/);
});

function schemaOf(columns: string, more = ""): SchemaFile[] {
  const text = `CREATE TABLE t (id INT NOT NULL PRIMARY KEY, ${columns}); ${more}`;
  return [{ name: "t.sql", text }];
}
