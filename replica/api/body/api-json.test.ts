import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { Result } from "#base/result.ts";
import { parseJson, printCells, printSqlValue } from "./api-json.ts";

test("parseJson returns integers as bigint and other numbers as number", () => {
  const text = '{"a": 5, "b": 5.0, "c": [1e3, -0, 9007199254740993], "__proto__": 7}';
  const expected = { a: 5n, b: 5, c: [1000, 0n, 9007199254740993n] };
  Object.defineProperty(expected, "__proto__", { value: 7n, enumerable: true });
  expect(parsed(text)).toEqual(expected);
  expect(parsed('{"a": [5, -0], "__proto__": 7}')).toEqual(
    Object.defineProperty({ a: [5n, 0n] }, "__proto__", { value: 7n, enumerable: true }),
  );
});

test("parseJson accepts the same input as JSON.parse and differs only in how it represents numbers", async () => {
  const parts = `{ } [ ] , : " \\ \\u0041 \\x \n \t - + . e E 0 1 12 255 256 9e9 true false null ab "a" ""`;
  const broken = fc.array(fc.constantFrom(...parts.split(" "), " "), { maxLength: 12 });
  const text = fc.oneof(
    fc.json(),
    fc.string(),
    broken.map((list) => list.join("")),
  );
  await fc.assert(
    fc.property(text, (one) => {
      const expected = withJsonParse(one);
      expect(withNumbers(parseJson(one))).toEqual(expected);
      expect(withNumbers(parseJson(one, { hasBytes: true }))).toEqual(expected);
    }),
    { numRuns: 3_000 },
  );
});

test.each(["[0]", "[ 0 ,\n255 ]", "[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17]"])(
  "with hasBytes, %j is parsed as a Uint8Array",
  (text) => {
    const bytes = Uint8Array.from(JSON.parse(text) as number[]);
    expect(parseJson(text, { hasBytes: true })).toEqual({ ok: true, value: bytes });
  },
);

test("with hasBytes, an array that is empty or contains a non-byte value stays an array", () => {
  const text = "[[], [256], [-1], [1.0], [1, null], [1, [2]]]";
  const value = [[], [256n], [-1n], [1], [1n, null], [1n, Uint8Array.of(2)]];
  expect(parseJson(text, { hasBytes: true })).toEqual({ ok: true, value });
});

test("printCells serializes each value of a row as printSqlValue does", async () => {
  const value = fc.oneof(
    fc.constant(null),
    fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n }),
    fc.double(),
    fc.string(),
    fc.uint8Array(),
  );
  await fc.assert(
    fc.property(fc.array(value), (row) => {
      expect(printCells(row)).toBe(JSON.stringify(row.map(printSqlValue)));
    }),
  );
});

test("parseJson rejects invalid JSON and excessive nesting", () => {
  expect(parseJson("[1,")).toMatchObject({ ok: false });
  expect(parseJson(`${"[".repeat(200_000)}1${"]".repeat(200_000)}`)).toEqual({
    ok: false,
    error: "nested too deeply",
  });
});

function parsed(text: string): unknown {
  const result = parseJson(text);
  if (!result.ok) throw new Error(result.error);
  return result.value;
}

function withJsonParse(text: string): Result<unknown, string> {
  try {
    return withNumbers({ ok: true, value: JSON.parse(text) as unknown });
  } catch (error) {
    return { ok: false, error: (error as Error).message };
  }
}

/** Converts bigints to numbers and `Uint8Array`s to arrays, for comparison with `JSON.parse`. */
function withNumbers(result: Result<unknown, string>): Result<unknown, string> {
  return result.ok ? { ok: true, value: plain(result.value) } : result;
}

function plain(value: unknown): unknown {
  if (typeof value === "bigint") return Number(value);
  if (value instanceof Uint8Array) return [...value];
  // Normalize -0: `JSON.parse` keeps the sign, but a bigint has no negative zero.
  if (value === 0) return 0;
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== "object" || value === null) return value;
  const fields = Object.entries(value).map(([key, one]) => [key, plain(one)] as const);
  return Object.fromEntries(fields);
}
