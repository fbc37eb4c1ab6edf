/**
 * Checks a peer's change before it is merged. A malformed change is invalid under any schema, and its
 * changeset is rejected. An unfit change is valid under the writer's schema, but not under this one.
 */
import { unpackKey } from "../../core/wire/packed-key.ts";
import { SENTINEL, type ColumnChange, type SqlValue } from "../../types.ts";
import { isInternalName } from "../sql/sql-text.ts";
import type { CrrTable } from "./crr-tables.ts";

/**
 * Returns the reason why a change is malformed, or null. cr-sqlite aborts the process on a malformed key.
 *
 * `previous` is the change that was checked before this one. Columns of the same row share one
 * key object, so the key is decoded only once.
 */
export function malformedReason(
  change: ColumnChange,
  previous: ColumnChange | null,
): string | null {
  const { table, pk, cid, cl } = change;
  if (previous?.table !== table && isInternalName(table)) return `table ${table} is internal`;
  if (previous?.pk !== pk) {
    const key = unpackKey(pk);
    if (!key.ok) return `key of ${table}: ${key.error}`;
  }
  if (cl < 1) return "the causal length is less than 1";
  if (change.colVersion < 0) return "the column version is negative";
  if (change.seq < 0) return "the seq is negative";
  return cid !== SENTINEL && cl % 2 === 0
    ? `column ${table}.${cid} has a value, but its row is deleted`
    : null;
}

/** Returns the reason why the table cannot store a row with this key, or null if it can. */
export function unfitKeyReason(table: CrrTable, pk: Uint8Array): string | null {
  const key = unpackKey(pk);
  if (!key.ok) return `key of ${table.name}: ${key.error}`;
  if (key.value.length !== table.keys.length)
    return `key of ${table.name}: wrong number of columns`;
  const fits = table.isStrict || table.hasRowidKey ? fitsStrictKey : keepsType;
  for (const [index, { name, type }] of table.keys.entries()) {
    if (!fits(type, key.value[index] ?? null))
      return `key of ${table.name}: wrong type for ${name}`;
  }
  return null;
}

/** Returns the reason why the change's column cannot store its value, or null if it can. */
export function unfitValueReason(table: CrrTable, { cid, val }: ColumnChange): string | null {
  const column = table.valueByName.get(cid);
  if (column === undefined) return null;
  if (val === null) return column.isNotNull ? `NULL for ${table.name}.${cid}` : null;
  if (!table.isStrict || fitsStrict(column.type, val)) return null;
  return `wrong type for ${table.name}.${cid}`;
}

/**
 * Returns true if a column of this declared type stores the value without converting it
 * (https://sqlite.org/datatype3.html#type_affinity). cr-sqlite stores keys in a table without type
 * affinity, so a converted value would produce two different keys for one row.
 */
function keepsType(type: string, value: SqlValue): boolean {
  if (value instanceof Uint8Array) return true;
  const isInteger = type.includes("INT");
  if (!isInteger && /CHAR|CLOB|TEXT/.test(type)) return typeof value === "string";
  if (!isInteger && (type === "" || type.includes("BLOB"))) return true;
  if (typeof value === "string") return !NUMBER.test(value);
  if (!isInteger && /REAL|FLOA|DOUB/.test(type)) return typeof value === "number";
  return typeof value !== "number" || !Number.isInteger(value) || Math.abs(value) >= 2 ** 63;
}

function fitsStrictKey(type: string, value: SqlValue): boolean {
  return type === "REAL" ? typeof value === "number" : fitsStrict(type, value);
}

function fitsStrict(type: string, value: SqlValue): boolean {
  switch (type) {
    case "INT":
    case "INTEGER":
      return typeof value === "bigint";
    case "REAL":
      return typeof value === "number" || typeof value === "bigint";
    case "TEXT":
      return typeof value === "string";
    case "BLOB":
      return value instanceof Uint8Array;
    default:
      return true;
  }
}

/** Text that a numeric column converts to a number. */
const NUMBER = /^[\t-\r ]*[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?[\t-\r ]*$/i;
