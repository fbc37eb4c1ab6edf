/**
 * Parses SQL statements in the formats that Corrosion's HTTP API accepts:
 *
 *     "SQL"
 *     ["SQL", [p, ...]]
 *     ["SQL", {name: p}]
 *     {query, params}
 *     {query, named_params}
 *
 * The JSON parser may have turned any array of integers from 0 to 255 into a `Uint8Array`.
 */
import { failure, success, type Result } from "#base/result.ts";
import type { SqlValue, Statement } from "../../types.ts";
import { readSqlValue } from "./api-json.ts";

/** Parses a transaction body, an array of statements. An error includes the statement's index. */
export function readStatements(body: unknown): Result<readonly Statement[], string> {
  // The body was an array of small integers, so its first element is not a statement.
  if (body instanceof Uint8Array) return failure(`[0]: ${NO_STATEMENT}`);
  if (!Array.isArray(body)) return failure(`invalid type: ${typeName(body)}, expected a sequence`);
  const statements: Statement[] = [];
  for (const [index, one] of body.entries()) {
    const statement = readStatement(one);
    if (!statement.ok) return failure(`[${index}]: ${statement.error}`);
    statements.push(statement.value);
  }
  return success(statements);
}

/** Parses one statement in any of the accepted formats. */
export function readStatement(value: unknown): Result<Statement, string> {
  if (typeof value === "string") return success({ sql: value });
  const [sql, params] = parts(value);
  if (typeof sql !== "string") return failure(NO_STATEMENT);
  if (params === undefined) return isPlainObject(value) ? success({ sql }) : failure(NO_STATEMENT);
  const read = readParams(params);
  return read === undefined ? failure(NO_STATEMENT) : success({ sql, params: read });
}

function parts(value: unknown): [unknown, unknown] {
  if (Array.isArray(value))
    return value.length === 2 ? [value[0], value[1]] : [undefined, undefined];
  if (isPlainObject(value)) return [value["query"], value["params"] ?? value["named_params"]];
  return [undefined, undefined];
}

function readParams(params: unknown): Statement["params"] | undefined {
  if (params instanceof Uint8Array) return Array.from(params, BigInt);
  if (Array.isArray(params)) {
    const values = params.map(readSqlValue);
    return values.includes(undefined) ? undefined : (values as SqlValue[]);
  }
  if (!isPlainObject(params)) return undefined;
  const named: [string, SqlValue][] = [];
  for (const [key, value] of Object.entries(params)) {
    const read = readSqlValue(value);
    if (read === undefined) return undefined;
    named.push([key, read]);
  }
  return Object.fromEntries(named);
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (Array.isArray(value) || value instanceof Uint8Array) return false;
  return typeof value === "object" && value !== null;
}

function typeName(value: unknown): string {
  if (value === null) return "null";
  if (Array.isArray(value)) return "sequence";
  return typeof value === "object" ? "map" : typeof value;
}

const NO_STATEMENT = "data did not match any variant of untagged enum Statement";
