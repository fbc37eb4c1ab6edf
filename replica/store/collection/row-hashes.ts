/** Hashes the values of a replicated table for audits. See `../../core/collection/audit.ts`. */
import { crc32 } from "node:zlib";
import type Database from "better-sqlite3";
import type { RowRange } from "../../core/collection/audit-messages.ts";
import type { RowHashes } from "../../core/collection/storage.ts";
import { packKey, unpackKey } from "../../core/wire/packed-key.ts";
import type { SqlValue } from "../../types.ts";
import { columnNames, type CrrTable } from "../crsqlite/crr-tables.ts";
import type { ColumnSpec } from "../schema/schema-files.ts";
import { hideFromPlanner, quoteName } from "../sql/sql-text.ts";

/** See `CollectionStorage.hashRows`. The range's columns must exist. */
export function hashRows(
  database: Database.Database,
  table: CrrTable,
  range: RowRange,
  limit: number,
): RowHashes | null {
  const keys = columnNames(table.keys);
  const conditions: string[] = ["1"];
  const params: SqlValue[] = [];
  for (const [pk, operator] of [
    [range.after, ">"],
    [range.last, "<="],
  ] as const) {
    if (pk === null) continue;
    const key = unpackKey(pk);
    if (!key.ok || key.value.length !== table.keys.length) return null;
    conditions.push(`(${keys}) ${operator} (${key.value.map(() => hideFromPlanner("?")).join()})`);
    params.push(...key.value);
  }
  const rows = `FROM ${quoteName(table.name)} WHERE ${conditions.join(" AND ")} ORDER BY ${keys}`;
  const values = [...new Set(range.columns)].flatMap((name) => table.valueByName.get(name) ?? []);
  const text = concatenate([...table.keys, ...values].map(textOf));
  const hashes: number[] = [];
  let length = 0;
  let isComplete = true;
  for (const row of database
    .prepare<SqlValue[], string>(`SELECT ${text} ${rows}`)
    .pluck()
    .iterate(...params)) {
    isComplete = hashes.length < limit && length < limit * LENGTH_PER_ROW;
    if (!isComplete) break;
    hashes.push(crc32(row));
    length += row.length;
  }
  const keysFrom = (start: number): Uint8Array[] =>
    database
      .prepare<SqlValue[], SqlValue[]>(
        `SELECT ${keys} ${rows} LIMIT ${hashes.length - start} OFFSET ${start}`,
      )
      .raw()
      .all(...params)
      .map((key) => packKey(key));
  return { hashes, isComplete, keysFrom };
}

/** Quoting preserves NULL, blobs and all digits, but adds almost half to the time of a scan. */
function textOf({ name, type, isNotNull }: ColumnSpec): string {
  const isPlain = isNotNull && (type === "TEXT" || type === "INTEGER");
  return isPlain ? quoteName(name) : `quote(${quoteName(name)})`;
}

/** Joins SQL expressions in groups, because a function has a limited number of arguments. */
function concatenate(parts: readonly string[]): string {
  const rest = parts.length > GROUP ? [concatenate(parts.slice(GROUP))] : [];
  return `concat_ws(char(31), ${[...parts.slice(0, GROUP), ...rest].join()})`;
}

const GROUP = 100;
/** Average length of a row above which a page has fewer rows than its limit. */
const LENGTH_PER_ROW = 512;
