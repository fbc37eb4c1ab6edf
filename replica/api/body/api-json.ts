/**
 * Lossless JSON for SQLite values: preserves 64-bit integers and distinguishes REAL from INTEGER.
 *
 * `JSON.parse` rounds 9007199254740993, but a SQLite INTEGER must stay exact. Integers are
 * therefore parsed from their source text as `bigint` and written as plain digits. A REAL with no
 * fractional part is written with `.0` or an exponent, as serde does.
 */
import { failure, success, type Result } from "#base/result.ts";
import type { SqlValue } from "../../types.ts";
import { parseLossless, type JsonParserOptions } from "./json-parser.ts";

declare global {
  interface JSON {
    /** Returns a value that `stringify` outputs verbatim as `text` (ECMAScript 2026, in V8). */
    rawJSON(text: string): object;
  }
}

/**
 * Parses JSON, returning integers as `bigint` and other numbers as `number`. A syntax error
 * includes its position. A leading byte-order mark, which some editors add, is ignored (RFC 8259,
 * section 8.1).
 */
export function parseJson(text: string, options: JsonParserOptions = {}): Result<unknown, string> {
  try {
    return success(parseLossless(text.startsWith("\uFEFF") ? text.slice(1) : text, options));
  } catch (error) {
    if (error instanceof SyntaxError) return failure(error.message);
    // The parser is recursive, so deep nesting overflows the stack.
    if (error instanceof RangeError) return failure("nested too deeply");
    throw error;
  }
}

/** Prepares a SQLite value for `JSON.stringify`. As in Corrosion, blobs become arrays of bytes. */
export function printSqlValue(value: SqlValue): unknown {
  if (typeof value === "bigint") return JSON.rawJSON(value.toString());
  if (typeof value === "number") return JSON.rawJSON(printReal(value));
  if (value instanceof Uint8Array) return [...value];
  return value;
}

/** Serializes a row as a JSON array, with values in the same format as `printSqlValue`. */
export function printCells(row: readonly SqlValue[]): string {
  let text = "";
  for (const value of row) text += `${text === "" ? "" : ","}${printCell(value)}`;
  return `[${text}]`;
}

/**
 * Converts a parsed JSON value to a SQL parameter. Returns `undefined` if there is no equivalent,
 * as for an object or an array of anything but bytes.
 */
export function readSqlValue(value: unknown): SqlValue | undefined {
  if (value === null || typeof value === "string") return value;
  if (typeof value === "number") return Number.isFinite(value) ? value : undefined;
  if (typeof value === "bigint") return isInt64(value) ? value : readSqlValue(Number(value));
  if (typeof value === "boolean") return value ? 1n : 0n;
  if (value instanceof Uint8Array) return value;
  if (Array.isArray(value) && value.every(isByte)) {
    return Uint8Array.from(value, (byte) => Number(byte));
  }
  return undefined;
}

function printCell(value: SqlValue): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "number") return printReal(value);
  if (value instanceof Uint8Array) return printBytes(value);
  return String(value);
}

function printReal(value: number): string {
  if (!Number.isFinite(value)) return "null";
  if (!Number.isInteger(value)) return String(value);
  // Without a decimal point or an exponent, a client would parse the value as an INTEGER.
  return Math.abs(value) < 1e15 ? `${value}.0` : value.toExponential();
}

/** Serializes a blob into a buffer, because joining millions of strings takes seconds. */
function printBytes(bytes: Uint8Array): string {
  const text = Buffer.allocUnsafe(bytes.length * 4 + 2);
  let at = 0;
  text[at++] = 0x5b;
  for (const byte of bytes) {
    if (byte > 99) text[at++] = DIGIT_0 + Math.trunc(byte / 100);
    if (byte > 9) text[at++] = DIGIT_0 + (Math.trunc(byte / 10) % 10);
    text[at++] = DIGIT_0 + (byte % 10);
    text[at++] = 0x2c;
  }
  // The closing bracket overwrites the trailing comma.
  text[bytes.length === 0 ? at++ : at - 1] = 0x5d;
  return text.toString("latin1", 0, at);
}

function isByte(value: unknown): boolean {
  return typeof value === "bigint" && value >= 0n && value <= 255n;
}

function isInt64(value: bigint): boolean {
  return value === BigInt.asIntN(64, value);
}

const DIGIT_0 = 0x30;
