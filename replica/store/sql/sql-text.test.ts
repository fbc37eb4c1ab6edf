import * as fc from "fast-check";
import { expect, test } from "vitest";
import { firstKeyword, internalName, splitStatements, tokenize } from "./sql-text.ts";

test("splitStatements splits at semicolons outside strings, quoted names and comments", () => {
  const text = `-- a; b
CREATE TABLE "x;y" (a TEXT DEFAULT ';' /* ; */);
  DROP INDEX IF EXISTS [z;]; ;
`;
  expect(splitStatements(text).map(({ sql, line }) => ({ sql, line }))).toEqual([
    { sql: `CREATE TABLE "x;y" (a TEXT DEFAULT ';' /* ; */)`, line: 2 },
    { sql: "DROP INDEX IF EXISTS [z;]", line: 3 },
  ]);
});

test("firstKeyword skips leading comments", () => {
  expect(firstKeyword(tokenize("/* x */ -- y\n select 1"))).toBe("SELECT");
  expect(firstKeyword(tokenize("  "))).toBe("");
});

test.each([
  ["DELETE FROM crsql_changes", "crsql_changes"],
  ["SELECT crsql_internal_sync_bit(1)", "crsql_internal_sync_bit"],
  [`UPDATE "t__crsql_clock" SET seq = 0`, "t__crsql_clock"],
  ["INSERT INTO '__patina_versions' VALUES (1)", "__patina_versions"],
  ["DELETE FROM [__corro_members]", "__corro_members"],
  ["DELETE FROM `crsql_site_id`", "crsql_site_id"],
  ["UPDATE main.sqlite_master SET sql = ''", "sqlite_master"],
])("internalName detects an internal name in any quoting style: %s", (sql, name) => {
  expect(internalName(tokenize(sql))).toBe(name);
});

test("internalName ignores a string that merely contains an internal name", () => {
  expect(internalName(tokenize("INSERT INTO t VALUES ('about crsql_changes')"))).toBeNull();
});

test("the tokenizer never throws or returns an out-of-range offset on arbitrary input", async () => {
  await fc.assert(
    fc.property(fc.uint16Array({ maxLength: 50 }), (units) => {
      const text = String.fromCharCode(...units);
      const tokens = tokenize(text);
      expect(tokens.every((token) => token.offset < text.length)).toBe(true);
      splitStatements(text);
    }),
  );
});
