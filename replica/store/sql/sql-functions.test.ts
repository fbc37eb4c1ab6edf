import Database from "better-sqlite3";
import { afterAll, expect, test } from "vitest";
import { addSqlFunctions } from "./sql-functions.ts";

const database = new Database(":memory:").defaultSafeIntegers(true);
addSqlFunctions(database);
afterAll(() => database.close());

test.each([
  ["{}", "{}", true],
  ["{}", '{"a":1}', true],
  ['{"a":1}', "{}", false],
  ['{"a":1}', '{"b":2,"a":1}', true],
  ['{"a":1}', '{"a":1.0}', false],
  ['{"a":9007199254740993}', '{"a":9007199254740992}', false],
  ['{"a":{"b":null}}', '{"a":{"b":null,"c":1}}', true],
  ['{"a":{"b":null}}', '{"a":{"c":1}}', false],
  // Arrays, including the objects inside them, must match exactly.
  ['{"a":[{"b":1}]}', '{"a":[{"b":1}]}', true],
  ['{"a":[{"b":1}]}', '{"a":[{"b":1,"c":2}]}', false],
  ['{"a":[{"b":1,"c":2}]}', '{"a":[{"c":2,"b":1}]}', true],
  ["[1]", "[1,2]", false],
  ['"a"', '"a"', true],
  ['{"toString":1}', "{}", false],
])("corro_json_contains(%s, %s) is %s", (selector, value, isContained) => {
  const sql = "SELECT corro_json_contains(?, ?)";
  expect(values(sql, selector, value)).toEqual([isContained ? 1n : 0n]);
});

test.each([
  ["generate_series(0, 20, 5)", [0n, 5n, 10n, 15n, 20n]],
  ["generate_series WHERE start = 1 AND stop = 9 AND step = 3", [1n, 4n, 7n]],
  ["generate_series(1, 6, -2)", [5n, 3n, 1n]],
  ["generate_series(0, 12, 5) ORDER BY value DESC", [10n, 5n, 0n]],
  ["generate_series(1, 3, 0)", [1n, 2n, 3n]],
  ["generate_series(3, 1)", []],
  ["generate_series(1, NULL)", []],
  ["generate_series(4294967294)", [4294967294n, 4294967295n]],
  ["generate_series LIMIT 2", [0n, 1n]],
  ["generate_series(9223372036854775806, 9223372036854775807)", [2n ** 63n - 2n, 2n ** 63n - 1n]],
])("%s returns the expected series", (table, expected) => {
  expect(values(`SELECT value FROM ${table}`)).toEqual(expected);
});

test("unnest returns one row per index and pads shorter lists with NULL", () => {
  const lists = [
    "[1, 2.5, true]",
    '["a", null]',
    Buffer.from([7, 255]),
    '[{"b": 9007199254740993}]',
  ];
  const sql = "SELECT value0, value1, value2, value3, value4 FROM unnest(?, ?, ?, ?)";
  expect(database.prepare(sql).raw().all(lists)).toEqual([
    [1n, "a", 7n, '{"b":9007199254740993}', null],
    [2.5, null, 255n, null, null],
    [1n, null, null, null, null],
  ]);
  expect(values("SELECT value0 FROM corro_unnest('[]')")).toEqual([]);
});

test.each([
  ["SELECT corro_json_contains('{', '{}')", "corro_json_contains: not JSON: "],
  [
    "SELECT corro_json_contains(1, '{}')",
    "corro_json_contains: not JSON: the argument is not text",
  ],
  ["SELECT * FROM unnest('{}')", "unnest: expected a JSON array"],
  ["SELECT * FROM generate_series(1.5)", "generate_series: the arguments must be integers"],
])("%s fails with a descriptive error", (sql, text) => {
  expect(() => values(sql)).toThrow(text);
});

function values(sql: string, ...parameters: unknown[]): unknown[] {
  return database.prepare(sql).pluck().all(parameters);
}
