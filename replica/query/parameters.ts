/**
 * Matches a request's parameter values to the placeholders in its SQL, using SQLite's numbering
 * rules.
 *
 * better-sqlite3 binds `?` by position and all other placeholders by name without the prefix
 * character. It therefore rejects an array for `?1` or `:id`, and silently ignores an extra name.
 * SQLite instead numbers every placeholder: `?` gets the next number, `?NNN` gets NNN, and a name
 * gets the next number where it first appears. With this numbering an array works for every form,
 * as in Corrosion, and mismatches can be reported.
 */
import { failure, success, type Result } from "#base/result.ts";
import type { SqlValue, Statement } from "../types.ts";
import { scanSql } from "../store/sql/sql-text.ts";

/** Parameter values in the form that better-sqlite3 binds. */
export interface BoundParameters {
  /** Values for `?` placeholders, and for numbers that no `?NNN` placeholder uses. */
  readonly positional: readonly SqlValue[];
  /**
   * Values by name without the prefix character, or null if the statement has no named parameters.
   */
  readonly named: Readonly<Record<string, SqlValue>> | null;
}

/**
 * Matches a statement's values to its placeholders. Errors use Corrosion's wording. Scans the SQL
 * once unless `names` is given.
 */
export function bindParameters(
  statement: Statement,
  names: ParameterNames = parameterNames(statement.sql),
): Result<BoundParameters, string> {
  if (names === null) return failure(`parameter numbers must be between 1 and ${PARAMETERS_MAX}`);
  const values = valuesByNumber(names, statement.params ?? []);
  if (!values.ok) return values;
  // Fast path for the common case of only `?` placeholders.
  if (names.every((name) => name === null))
    return success({ positional: values.value, named: null });
  const positional: SqlValue[] = [];
  const named = new Map<string, SqlValue>();
  for (const [index, name] of names.entries()) {
    const value = values.value[index] ?? null;
    if (name === null) {
      positional.push(value);
      continue;
    }
    const bare = name.slice(1);
    if (named.has(bare)) return failure(`two parameters are named ${bare}: rename one`);
    named.set(bare, value);
  }
  return success({ positional, named: named.size === 0 ? null : Object.fromEntries(named) });
}

/** Converts bound parameters to arguments for better-sqlite3's `run`, `all` or `iterate`. */
export function bindArguments({ positional, named }: BoundParameters): unknown[] {
  return named === null ? [...positional] : [...positional, named];
}

/**
 * Returns the SQL with each parameter replaced by a literal, like `sqlite3_expanded_sql`. A real
 * gets 17 digits if 15 would lose precision. Errors use Corrosion's wording.
 */
export function expandParameters(statement: Statement): Result<string, string> {
  const names = parameterNames(statement.sql);
  if (names === null) return failure(`parameter numbers must be between 1 and ${PARAMETERS_MAX}`);
  const values = valuesByNumber(names, statement.params ?? []);
  if (!values.ok) return values;
  const numberByName = new Map<string, number>();
  let last = 0;
  let expanded = "";
  let copiedTo = 0;
  for (const { parameter, offset } of parametersIn(statement.sql)) {
    let number = last + 1;
    if (/^\?\d/.test(parameter)) number = Number(parameter.slice(1));
    else if (parameter !== "?") number = numberByName.get(parameter) ?? number;
    if (parameter !== "?") numberByName.set(parameter, number);
    last = Math.max(last, number);
    const literal = printLiteral(values.value[number - 1] ?? null);
    expanded += statement.sql.slice(copiedTo, offset) + literal;
    copiedTo = offset + parameter.length;
  }
  return success(expanded + statement.sql.slice(copiedTo));
}

function* parametersIn(sql: string): Generator<{ parameter: string; offset: number }> {
  for (const { match } of scanSql(sql, TOKEN)) {
    const parameter = match.groups?.["parameter"];
    if (parameter !== undefined) yield { parameter, offset: match.index };
  }
}

function printLiteral(value: SqlValue): string {
  if (value === null) return "NULL";
  if (typeof value === "bigint") return value.toString();
  if (typeof value === "number") return printRealLiteral(value);
  if (value instanceof Uint8Array) return `x'${Buffer.from(value).toString("hex")}'`;
  // SQLite treats a NUL as the end of the SQL, so encode such a string as hex.
  if (value.includes("\0")) return `CAST(x'${Buffer.from(value).toString("hex")}' AS TEXT)`;
  return `'${value.replaceAll("'", "''")}'`;
}

function printRealLiteral(value: number): string {
  if (!Number.isFinite(value)) return value > 0 ? "9e999" : value < 0 ? "-9e999" : "NULL";
  const short = value.toPrecision(15);
  const [mantissa = "", exponent] = (Number(short) === value ? short : value.toPrecision(17)).split(
    "e",
  );
  const digits = mantissa.includes(".") ? mantissa.replace(/0+$/, "") : `${mantissa}.`;
  const whole = digits.endsWith(".") ? `${digits}0` : digits;
  return exponent === undefined ? whole : `${whole}e${exponent}`;
}

function valuesByNumber(
  names: readonly (string | null)[],
  params: NonNullable<Statement["params"]>,
): Result<readonly SqlValue[], string> {
  if (isList(params)) {
    if (params.length === names.length) return success(params);
    const counts = `Got ${params.length}, needed ${names.length}`;
    return failure(`Wrong number of parameters passed to query. ${counts}`);
  }
  const values: SqlValue[] = names.map(() => null);
  const indexByName = new Map(names.map((name, index) => [name, index]));
  for (const [name, value] of Object.entries(params)) {
    const index = indexByName.get(name);
    if (index === undefined) return failure(`Invalid parameter name: ${name}`);
    values[index] = value;
  }
  return success(values);
}

/**
 * A statement's placeholder names in number order, with null for `?`. The whole value is null if a
 * placeholder number is out of range.
 */
export type ParameterNames = readonly (string | null)[] | null;

export function parameterNames(sql: string): ParameterNames {
  const names: (string | null)[] = [];
  const known = new Set<string>();
  for (const { parameter } of parametersIn(sql)) {
    if (parameter === "?") {
      names.push(null);
    } else if (!parameter.startsWith("?")) {
      if (!known.has(parameter)) names.push(parameter);
      known.add(parameter);
    } else {
      const number = Number(parameter.slice(1));
      if (number < 1 || number > PARAMETERS_MAX) return null;
      while (names.length < number) names.push(null);
      // If a named placeholder already has this number, it keeps its name.
      names[number - 1] ??= parameter;
    }
    if (names.length > PARAMETERS_MAX) return null;
  }
  return names;
}

function isList(params: NonNullable<Statement["params"]>): params is readonly SqlValue[] {
  return Array.isArray(params);
}

/** SQLite's default maximum parameter number. */
const PARAMETERS_MAX = 32_766;
/**
 * Matches a placeholder, or a token that could contain something like one: a comment, a quote or a
 * word.
 */
const TOKEN = new RegExp(
  [
    String.raw`--[^\n]*|/\*[^]*?(?:\*/|$)`,
    String.raw`(?<quote>['"\x60\[])`,
    String.raw`[\p{L}\p{N}_][\p{L}\p{N}_$]*`,
    String.raw`(?<parameter>\?\d*|[:@$#][\p{L}\p{N}_$]+)`,
  ].join("|"),
  "gu",
);
