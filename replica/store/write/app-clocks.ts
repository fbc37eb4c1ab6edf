/** Reads the clocks (cr-sqlite's write metadata) that decide which write to a row of `apps` wins a merge. */
import type Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import { SENTINEL } from "../../types.ts";
import type { CrrTables } from "../crsqlite/crr-tables.ts";
import type { Ledger } from "../merge/ledger.ts";
import { hideFromPlanner } from "../sql/sql-text.ts";

/** Describes the write that has deleted a row, or has set one of its columns. */
export interface AppClock {
  /** The row's causal length (count of inserts and deletes), or 0 if this replica does not know the row. */
  readonly cl: number;
  /** The column version. It is 0 if the row is deleted, or the column has not arrived. */
  readonly version: number;
  /** Whether the write's timestamp comes from `markAppWrite`. */
  readonly isMarked: boolean;
  /** Whether the written routing rules keep any request out. Undefined if the timestamp does not show that. */
  readonly hasBlockingRoutes: boolean | undefined;
  /** Whether this replica has made the write. */
  readonly isLocal: boolean;
}

/**
 * Returns the timestamp for a transaction that writes an app through `objects.ts`, which deletes the records
 * of the rules that it removes. SQL, Corrosion and Patina 0.7 make no such promise. The timestamp is the only
 * part of a write that all of them replicate with it and never merge. The mark adds less than 0.25 ms.
 */
export function markAppWrite(ts: bigint, hasBlockingRoutes?: boolean): bigint {
  return (ts | APP_WRITE_MARK) - BigInt(ROUTE_STATES.indexOf(hasBlockingRoutes));
}

/** Must be recreated after a schema change. */
export class AppClocks {
  readonly #context: AppClocksContext;
  #select:
    | Database.Statement<[string], [column: string, version: number, local: number]>
    | undefined;

  constructor(context: AppClocksContext) {
    this.#context = context;
  }

  of(id: string, name: "settings" | "name" = "settings"): AppClock {
    const clocks = this.#prepare().all(id);
    const sentinel = clocks.find(([column]) => column === SENTINEL);
    const cl = sentinel?.[1] ?? Math.min(clocks.length, 1);
    const write = isLive(cl) ? clocks.find(([column]) => column === name) : sentinel;
    const { ledger } = this.#context;
    const { ts = 0n, actorId } = (write && ledger.versionAt(write[2])) ?? {};
    const version = isLive(cl) ? (write?.[1] ?? 0) : 0;
    const state = Number(APP_WRITE_MARK - (ts & APP_WRITE_MARK));
    const isMarked = state < ROUTE_STATES.length;
    const hasBlockingRoutes = ROUTE_STATES[state];
    return { cl, version, isMarked, hasBlockingRoutes, isLocal: actorId === ledger.actorId };
  }

  #prepare() {
    if (this.#select !== undefined) return this.#select;
    const table = this.#context.tables.get("apps");
    assert(table !== undefined, "a store that writes apps must have their table");
    const sql =
      `SELECT c.col_name, c.col_version, c.db_version FROM ${table.name}__crsql_pks p` +
      ` CROSS JOIN ${table.name}__crsql_clock c ON c.key = p.__crsql_key WHERE p.id = ${hideFromPlanner("?")}`;
    this.#select = this.#context.database.prepare(sql);
    return this.#select.raw().safeIntegers(false);
  }
}

interface AppClocksContext {
  readonly database: Database.Database;
  readonly tables: CrrTables;
  readonly ledger: Pick<Ledger, "versionAt" | "actorId">;
}

/** The lowest four bits are a clock's logical counter, which other writers almost never exhaust. */
const APP_WRITE_MARK = 0xf_ffffn;
/** The values of `hasBlockingRoutes`, by the amount that they subtract from the mark. */
const ROUTE_STATES = [undefined, false, true];
