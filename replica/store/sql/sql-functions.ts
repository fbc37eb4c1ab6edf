/**
 * Implements the extra SQL functions that Corrosion provides, under the same names.
 *
 * - `corro_json_contains(a, b)` tests whether the JSON value `b` contains `a`. Objects are compared
 *   key by key, and all other values must be equal.
 * - `generate_series(start, stop, step)` returns a table with the column `value`. A negative step
 *   counts down from `stop`.
 * - `unnest(a, b, ...)` returns a table with the columns `value0`, `value1`, ... and one row per
 *   list index.
 *
 * A list is either a JSON array or a blob, because the API converts an array of bytes to a blob
 * parameter.
 */
import type Database from "better-sqlite3";
import { parseJson, readSqlValue } from "../../api/body/api-json.ts";
import type { SqlValue } from "../../types.ts";
import { isObject } from "#model/settings/setting-values.ts";

/** Registers the extra SQL functions on a connection. */
export function addSqlFunctions(database: Database.Database): void {
  const contains = new JsonContainment();
  database.function(
    "corro_json_contains",
    { deterministic: true, safeIntegers: true },
    (selector: unknown, value: unknown) => contains.test(selector, value),
  );
  database.table("generate_series", {
    columns: ["value"],
    parameters: ["start", "stop", "step"],
    safeIntegers: true,
    rows: series,
  });
  for (const name of ["unnest", "corro_unnest"]) {
    const places = Array.from({ length: LISTS_MAX }, (_, at) => at);
    database.table(name, {
      columns: places.map((at) => `value${at}`),
      parameters: places.map((at) => `ptr${at}`),
      safeIntegers: true,
      rows: unnested,
    });
  }
}

/**
 * Implements `corro_json_contains`. It caches the parsed selector, which is usually the same for
 * every row of a query.
 */
class JsonContainment {
  #text: unknown = "{}";
  #selector: unknown = {};

  /** Returns 1 if `value` contains `selector`, 0 if it does not, and NULL if either is NULL. */
  test(selector: unknown, value: unknown): bigint | null {
    if (selector === null || value === null) return null;
    if (selector !== this.#text) {
      this.#selector = readJson("corro_json_contains", selector);
      this.#text = selector;
    }
    return isContained(this.#selector, readJson("corro_json_contains", value)) ? 1n : 0n;
  }
}

function isContained(selector: unknown, value: unknown): boolean {
  if (!isObject(selector) || !isObject(value)) return isEqual(selector, value);
  return Object.entries(selector).every(
    ([key, one]) => Object.hasOwn(value, key) && isContained(one, value[key]),
  );
}

function isEqual(one: unknown, other: unknown): boolean {
  if (Array.isArray(one) && Array.isArray(other)) {
    return one.length === other.length && one.every((item, at) => isEqual(item, other[at]));
  }
  if (!isObject(one) || !isObject(other)) return one === other;
  const keys = Object.keys(one);
  return (
    keys.length === Object.keys(other).length &&
    keys.every((key) => Object.hasOwn(other, key) && isEqual(one[key], other[key]))
  );
}

function* series(...given: readonly unknown[]): Generator<[bigint]> {
  const [start = 0n, stop = SERIES_STOP, step = 1n] = given;
  if (typeof start !== "bigint" || typeof stop !== "bigint" || typeof step !== "bigint") {
    throw new TypeError("generate_series: the arguments must be integers");
  }
  if (step < 0n) {
    for (let value = stop - ((stop - start) % -step); value >= start; value += step) yield [value];
    return;
  }
  for (let value = start; value <= stop; value += step === 0n ? 1n : step) yield [value];
}

function* unnested(...given: readonly unknown[]): Generator<SqlValue[]> {
  const lists = given.map((list) => (list === undefined ? [] : readList(list)));
  const length = Math.max(...lists.map((list) => list.length));
  for (let at = 0; at < length; at += 1) yield lists.map((list) => list[at] ?? null);
}

function readList(list: unknown): readonly SqlValue[] {
  if (list instanceof Uint8Array) return Array.from(list, BigInt);
  const values = readJson("unnest", list);
  if (!Array.isArray(values)) throw new TypeError("unnest: expected a JSON array");
  return values.map((value) => {
    const isNested = typeof value === "object" && value !== null;
    return isNested ? printJson(value) : (readSqlValue(value) ?? null);
  });
}

function readJson(name: string, text: unknown): unknown {
  const parsed =
    typeof text === "string"
      ? parseJson(text)
      : ({ ok: false, error: "the argument is not text" } as const);
  if (parsed.ok) return parsed.value;
  throw new TypeError(`${name}: not JSON: ${parsed.error}`);
}

function printJson(value: unknown): string {
  return JSON.stringify(value, (_key, inner: unknown) =>
    typeof inner === "bigint" ? JSON.rawJSON(inner.toString()) : inner,
  );
}

/**
 * Maximum number of lists for `unnest`. This is the limit in Corrosion and on a virtual table's
 * parameters.
 */
const LISTS_MAX = 32;
/** Default `stop` value of `generate_series`. */
const SERIES_STOP = 0xffff_ffffn;
