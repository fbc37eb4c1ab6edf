/**
 * Reads the rows that decide about access to an app: its column, that column's clock, and its versions. It reads
 * cr-sqlite's tables directly, so it also works on a connection without the extension.
 */
import type Database from "better-sqlite3";
import {
  type AccessVersion,
  type ColumnClock,
  isDeletion,
  parseVersion,
  versionRowId,
} from "#model/rows/access-versions.ts";
import { AccessHistory, type AppRows, type ColumnWriter } from "./access-history.ts";
import { writerOf } from "./write-marks.ts";
import { SENTINEL } from "../../types.ts";
import type { CrrTables } from "../crsqlite/crr-tables.ts";
import { hideFromPlanner } from "../sql/sql-text.ts";
import { deleteState, readState, writeState } from "../sql/state-table.ts";
import { longRowOfApp } from "../write/long-settings-rows.ts";

/** The result of `selectOwnRow`: whether the row exists, its column, and its clocks as JSON. */
export type OwnRow = readonly [hasRow: unknown, column: unknown, clocks: string];

/** Must be recreated after a schema change. */
export class AccessReader {
  /** The name of `apps` in the database file. */
  readonly table: string;
  /** True in a mirror of a Corrosion agent, whose clocks are not those that its versions refer to. */
  readonly isMirror: boolean;
  readonly #database: Database.Database;
  readonly #statements = new Map<string, Database.Statement>();

  constructor(database: Database.Database, tables: CrrTables) {
    this.#database = database;
    this.isMirror = readState(database, IS_MIRROR) === "yes";
    this.table = tables.get("apps")?.name ?? "apps";
  }

  /** Returns a cached statement, in which `$apps` stands for the table's name in the file. */
  prepare(sql: string): Database.Statement {
    return this.#statements.getOrInsertComputed(sql, () =>
      this.#database.prepare(sql.replaceAll("$apps", this.table)),
    );
  }

  hasVersions(appId: string): boolean {
    return this.prepare(ANY_IN_RANGE).get(rangeOf(versionRowId(appId, ""))) !== undefined;
  }

  /** `own` replaces the app's present row with an earlier state. */
  history(appId: string, own = this.#ownRow(appId)): AccessHistory {
    return new AccessHistory({ ...this.column(appId, own), versions: this.#versions(appId) });
  }

  /** Reads a row's complete `settings` column, and identifies the write that has set it. */
  column(id: string, own = this.#ownRow(id)): Omit<AppRows, "versions"> {
    const [hasRow, stored, clocks] = own;
    let column = typeof stored === "string" ? stored : null;
    let write = writeOf(clocks);
    const longId = longRowOfApp(id, column);
    const [, longColumn, longClocks = "[]"] = longId === "" ? [] : this.#ownRow(longId);
    if (typeof longColumn === "string") {
      const long = writeOf(longClocks);
      column = longColumn;
      write = { ...(long.ts > write.ts ? long : write), clock: [...write.clock, ...long.clock] };
    }
    return { hasRow: Boolean(hasRow), column, clock: write.clock, writer: write.writer };
  }

  #ownRow(id: string): OwnRow {
    return this.prepare(OWN_ROW).raw().get({ id }) as OwnRow;
  }

  #versions(appId: string): AccessVersion[] {
    const range = rangeOf(versionRowId(appId, ""));
    const rows = this.prepare(NAMES_IN_RANGE).raw().all(range) as [string, unknown][];
    return rows.flatMap(([id, name]) => parseVersion(id, name) ?? []);
  }
}

/** Returns null for a mirror, and for the global cluster, which has the resolved settings of the regions. */
export function openAccessReader(
  database: Database.Database,
  tables: CrrTables,
): AccessReader | null {
  if (!tables.has("apps") || tables.has("patina_region_apps")) return null;
  const reader = new AccessReader(database, tables);
  return reader.isMirror ? null : reader;
}

/** Records whether the database mirrors a Corrosion agent, for all connections that read it. */
export function saveIsMirror(database: Database.Database, isMirror: boolean): void {
  if (isMirror) writeState(database, IS_MIRROR, "yes");
  else if (readState(database, IS_MIRROR) !== undefined) deleteState(database, IS_MIRROR);
}

/** Returns the SQL expressions of an `OwnRow`, for the row whose ID is the expression `id`. */
export function selectOwnRow(table: string, id: string): string {
  return `EXISTS (SELECT 1 FROM ${table} WHERE id = ${id}), (SELECT settings FROM ${table} WHERE id = ${id}),
    (SELECT json_group_array(json_array(c.col_name, c.col_version, CAST(v.ts AS TEXT)))
      FROM ${table}__crsql_pks p CROSS JOIN ${table}__crsql_clock c ON c.key = p.__crsql_key
      LEFT JOIN __patina_versions v ON v.local = c.db_version WHERE p.id = ${hideFromPlanner(id)})`;
}

/** Returns the exclusive bounds of the IDs with this prefix, which ends in a slash. */
export function rangeOf(prefix: string): [string, string] {
  return [prefix, `${prefix.slice(0, -1)}0`];
}

/** Describes the write that has set a row's `settings`, or has deleted the row. */
function writeOf(json: string): { clock: ColumnClock; writer: ColumnWriter; ts: bigint } {
  const clocks = JSON.parse(json) as [column: string, version: number, ts: string | null][];
  if (clocks.length === 0) return { clock: [], writer: "versioned", ts: 0n };
  const sentinel = clocks.find(([column]) => column === SENTINEL);
  const causalLength = sentinel?.[1] ?? 1;
  const isDeleted = isDeletion([causalLength]);
  const [, version = 0, text = null] =
    (isDeleted ? sentinel : clocks.find(([column]) => column === "settings")) ?? [];
  // Only a local transaction has no record yet. A column that has yet to arrive overrides nothing.
  const isKnown = text !== null && version > 0;
  const ts = BigInt.asUintN(64, isKnown ? BigInt(text) : -1n);
  const clock = [causalLength, isDeleted ? 0 : version];
  return { clock, writer: isKnown ? writerOf(ts) : "versioned", ts };
}

const IS_MIRROR = "is_mirror";
export const ANY_IN_RANGE = "SELECT 1 FROM $apps WHERE id > ? AND id < ? LIMIT 1";
const NAMES_IN_RANGE = "SELECT id, name FROM $apps WHERE id > ? AND id < ?";
const OWN_ROW = `SELECT ${selectOwnRow("$apps", ":id")}`;
