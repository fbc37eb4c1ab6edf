import { join } from "node:path";
import { expect, test } from "vitest";
import { PatinaError } from "#base/errors.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { readSchema } from "./schema-files.ts";

test("the built-in schema passes validation", () => {
  const folder = join(import.meta.dirname, "../../schema");
  const schema = readSchema(readSchemaFolder(folder));
  expect(schema.tables.map((table) => table.name)).toEqual([
    "apps",
    "checks",
    "edge_stalls",
    "hostnames",
    "machines",
    "nodes",
    "patina_cache_purges",
    "patina_certificates",
    "patina_tokens",
    "services",
  ]);
});

test.each([
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a INTEGER, b TEXT NOT NULL DEFAULT '')"],
  ["CREATE TABLE t (x INTEGER NOT NULL, y BLOB NOT NULL, PRIMARY KEY (x, y))"],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a INTEGER, b INTEGER AS (a + 1)) STRICT"],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a); CREATE INDEX i ON t (a) WHERE a > 1"],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a CHECK (a > 1), b, CHECK (a <> b))"],
  ["DROP INDEX IF EXISTS gone"],
])("readSchema accepts a valid schema: %s", (text) => {
  expect(readSchema([{ name: "a.sql", text }])).toBeDefined();
});

test.each([
  [
    "CREATE TABLE patina_machines (id TEXT NOT NULL PRIMARY KEY)",
    "is reserved for a built-in Patina table",
  ],
  [
    'CREATE TABLE "user.machines" (id TEXT NOT NULL PRIMARY KEY)',
    "is reserved for a built-in Patina table",
  ],
  [
    "CREATE INDEX by_app ON machines (state)",
    "index by_app: the name is used by Patina's built-in schema",
  ],
  [
    "CREATE TABLE mine (id TEXT NOT NULL PRIMARY KEY);\nCREATE TABLE mine (id TEXT NOT NULL PRIMARY KEY)",
    "own.sql:2: table mine is already declared at own.sql:1",
  ],
])(
  "a reserved or duplicate name is rejected with an error that identifies the conflict: %s",
  (text, rule) => {
    const own = `CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, app, state);
    CREATE INDEX by_app ON machines (app);`;
    const read = (): unknown =>
      readSchema([
        { name: "machines.sql", text: own, isOwn: true },
        { name: "own.sql", text },
      ]);
    expect(read).toThrow(rule);
  },
);

test.each([
  ["CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, info)", ["id", "info"]],
  ["CREATE TABLE Machines (id TEXT NOT NULL PRIMARY KEY)", ["id"]],
  ["CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, app, state TEXT)", ["id", "app", "state"]],
  ["CREATE TABLE IF NOT EXISTS machines (id TEXT NOT NULL PRIMARY KEY, info)", ["id", "info"]],
  // These are copies of the built-in declaration, or IF NOT EXISTS forms that the built-in table
  // satisfies.
  [
    "CREATE TABLE MACHINES (id TEXT not null PRIMARY KEY, app TEXT NOT NULL DEFAULT '', /* new */ state)",
    null,
  ],
  ["CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, app TEXT NOT NULL DEFAULT '')", null],
  ["CREATE TABLE IF NOT EXISTS machines (id TEXT NOT NULL PRIMARY KEY, state TEXT)", null],
  ["CREATE INDEX IF NOT EXISTS by_app ON machines (app)", null],
])(
  "a built-in table is renamed to make way for a different user table of the same name, but not for a copy of its declaration: %s",
  (text, columns) => {
    const own = `CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, app TEXT NOT NULL DEFAULT '', state);
    CREATE INDEX by_app ON machines (app);`;
    const { tables, indexes, moved, warnings } = readSchema([
      { name: "machines.sql", text: own, isOwn: true },
      { name: "own.sql", text },
    ]);
    const found = tables.map((table) => [
      table.name.toLowerCase(),
      table.source,
      table.columns.map(({ name }) => name),
    ]);
    const ours = columns === null ? "machines" : "patina_machines";
    const users = columns === null ? [] : [["machines", "own.sql:1", columns]];
    expect(found).toEqual([...users, [ours, "machines.sql:1", ["id", "app", "state"]]]);
    expect(indexes).toMatchObject([{ name: ours.replace("machines", "by_app"), table: ours }]);
    expect([...moved]).toEqual(columns === null ? [] : ["machines"]);
    expect(warnings).toEqual([]);
  },
);

test.each([
  ["CREATE TABLE t (id TEXT PRIMARY KEY)", "must be NOT NULL"],
  ["CREATE TABLE t (id TEXT)", "a primary key is required"],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a TEXT NOT NULL)", "NOT NULL needs a DEFAULT"],
  [
    "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a TEXT NOT NULL DEFAULT NULL)",
    "needs a DEFAULT",
  ],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a UNIQUE)", "UNIQUE is not allowed"],
  [
    "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT)",
    "AUTOINCREMENT is not allowed",
  ],
  [
    "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a REFERENCES t (id))",
    "foreign keys are not allowed",
  ],
  ["CREATE TABLE t AS SELECT 1 AS a", "AS SELECT is not allowed"],
  ["CREATE TEMP TABLE t (id TEXT NOT NULL PRIMARY KEY)", "temporary tables are not allowed"],
  ["CREATE TABLE temp.t (id TEXT NOT NULL PRIMARY KEY)", "temporary tables are not allowed"],
  ["CREATE TABLE IF NOT EXISTS t AS SELECT 1 AS a", "AS SELECT is not allowed"],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a, UNIQUE (id, a))", "UNIQUE is not allowed"],
  ["CREATE TABLE t (id NOT NULL, a, PRIMARY KEY (id, a || 'x'))", "prohibited in PRIMARY KEY"],
  ["CREATE TABLE t (id NOT NULL, a, PRIMARY KEY (id, a))", 'primary key column "a"'],
  [
    "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a, FOREIGN KEY (a) REFERENCES t (id))",
    "foreign keys are not allowed",
  ],
  ["CREATE INDEX i ON t (a); CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a)", "no such table"],
  [
    "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY); CREATE INDEX i ON t (id); DROP INDEX IF EXISTS i",
    "cannot be dropped by the files that create it",
  ],
  ["CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1", "CREATE TRIGGER is not allowed"],
  ["CREATE VIRTUAL TABLE v USING fts5 (a)", "CREATE VIRTUAL is not allowed"],
  ["ALTER TABLE t ADD COLUMN x", "ALTER is not allowed"],
  ["INSERT INTO t VALUES (1)", "INSERT is not allowed"],
  [
    "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY); CREATE UNIQUE INDEX i ON t (id)",
    "unique indexes",
  ],
  ["CREATE VIEW v AS SELECT 1", "CREATE VIEW is not allowed"],
  ["DROP TABLE t", "DROP is not allowed"],
  ["DROP INDEX i", "only allowed with IF EXISTS"],
  ["PRAGMA journal_mode = DELETE", "PRAGMA is not allowed"],
  ["CREATE TABLE crsql_x (id TEXT NOT NULL PRIMARY KEY)", "is reserved"],
  ["CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY", "incomplete input"],
])("readSchema rejects an invalid schema: %s", (text, expected) => {
  expect(errorOf(text)).toContain(expected);
});

test("all violations are reported together, each with its file and line", () => {
  const text = "CREATE TABLE t (id TEXT);\n\nDROP TABLE u;\nSELECT 1;";
  const message = errorOf(text);
  expect(message.split("\n")).toHaveLength(3);
  expect(message).toContain("bad.sql:3: DROP is not allowed");
  expect(message).toContain('bad.sql:1: table "t"');
});

test("a violation is reported at the line of the offending column or keyword", () => {
  const text = `-- A table.
CREATE TABLE t (
  id TEXT NOT NULL PRIMARY KEY,
  a TEXT NOT NULL, -- a, comma
  "b c" TEXT DEFAULT ',' UNIQUE,
  d TEXT NOT NULL DEFAULT (1, 2)
);
CREATE TABLE u (
  id TEXT NOT NULL PRIMARY KEY,
  t TEXT DEFAULT 'REFERENCES'
    REFERENCES t (id)
);`.replace("(1, 2)", "(max(1, 2))");
  expect(errorOf(text).split("\n")).toEqual([
    expect.stringMatching(/^bad\.sql:11: foreign keys/),
    expect.stringMatching(/^bad\.sql:4: table "t": column "a": NOT NULL needs a DEFAULT/),
    expect.stringMatching(/^bad\.sql:5: table "t": UNIQUE is not allowed \("b c"\)/),
  ]);
});

function errorOf(text: string): string {
  try {
    readSchema([{ name: "bad.sql", text }]);
  } catch (thrown) {
    expect(thrown).toBeInstanceOf(PatinaError);
    return thrown instanceof PatinaError && thrown.code === "STORE_SCHEMA" ? thrown.message : "";
  }
  return "";
}
