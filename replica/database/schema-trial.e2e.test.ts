/** Tests that a trial on a copy finds the errors that applying a schema to the database would cause. */
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Store } from "../store/store.ts";
import { StoreFolder, TS, write } from "../store/store-fixture.ts";
import { planForFile } from "./schema-offline.ts";

/** SQLite does not name the cause when it checks a new column. */
const UNFIT_ROW = /^t\.sql:1: (?:index "i": malformed JSON|table "t": SQL logic error)/;
const folder = new StoreFolder();
const filesOf = (column = "", index = "") => [
  {
    name: "t.sql",
    text: `CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, body TEXT${column}); ${index}`,
  },
];
let store: Store;

beforeAll(() => {
  store = folder.open("rows", { schemaFiles: filesOf() });
  // Only the last row is not JSON. It is the first one of the second batch.
  const numbers = "WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT 10100)";
  write(store, `${numbers} INSERT INTO t SELECT id, '{"a":1}' FROM n`);
  write(store, "INSERT INTO t VALUES (10101, 'text')");
});
afterAll(() => folder.remove());

test.each([
  ["an index on an expression", "", "CREATE INDEX i ON t (body ->> 'a');"],
  ["a partial index", "", "CREATE INDEX i ON t (id) WHERE body ->> 'a' = 1;"],
  ["an index on a generated column", ", a AS (body ->> 'a')", "CREATE INDEX i ON t (a);"],
  ["a generated column that is NOT NULL", ", a AS (body ->> 'a') NOT NULL", ""],
])(
  "a plan for %s fails like the change, if only a late row does not fit",
  (_name, column, index) => {
    const files = filesOf(column, index);
    expect(() => store.applySchema(files, TS)).toThrow(UNFIT_ROW);
    expect(() => plan(files)).toThrow(UNFIT_ROW);
  },
);

test("a plan accepts an expression that fits every row", () => {
  expect(plan(filesOf("", "CREATE INDEX i ON t (length(body));")).tables).toMatchObject([
    { table: "t" },
  ]);
});

function plan(files: ReturnType<typeof filesOf>) {
  const { path, extensionPath, deadlinePath } = folder.options("rows");
  return planForFile({ path, files, extensionPath, deadlinePath });
}
