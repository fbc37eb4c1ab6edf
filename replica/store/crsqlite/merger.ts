/**
 * Merges the changes of one version (another replica's transaction) at a time. Changes go through
 * cr-sqlite, except that rows without a conflict are written directly (`row-writer.ts`).
 *
 * A plain insert into `crsql_changes` lets replicas diverge, so this module adds four rules
 * (docs/internals/decisions/0004-version-map.md):
 * - Each version gets its own local `db_version`.
 * - A sentinel (the change that creates or deletes a row) that ties on causal length (the row's
 *   count of inserts and deletes) takes over the clock row if its site ID is higher.
 * - A version enters the version map (`__patina_versions`, which locates its rows) only if at least
 *   one of its changes won.
 * - A row that was deleted and reinserted keeps no values from before the delete (`resetSql`).
 */
import type Database from "better-sqlite3";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { EPOCH_SIZE } from "../../core/collection/causal-length.ts";
import { assert } from "#base/errors.ts";
import { SENTINEL, type ActorId, type ColumnChange } from "../../types.ts";
import type { CrrTable, CrrTables } from "./crr-tables.ts";
import type { Ledger, VersionRecord } from "../merge/ledger.ts";
import { actorBytes } from "../merge/ledger.ts";
import { rowEnd, RowWriter, type RowOrigin } from "./row-writer.ts";
import type { RowChange } from "./row-conflicts.ts";
import { WholeRows, type RowOutcome } from "./whole-rows.ts";
import { quoteName, quoteText } from "../sql/sql-text.ts";

export interface MergerContext {
  readonly database: Database.Database;
  readonly tables: CrrTables;
  readonly ledger: Ledger;
  /** Whether to write rows without a conflict directly. See `row-writer.ts`. */
  readonly isDirect: boolean;
  /** `progressed` is called periodically while a large version is being merged. */
  readonly hooks: { readonly progressed?: () => void };
}

/**
 * Merges other replicas' transactions ("versions") inside the caller's transaction. Call `begin`,
 * then `merge` for each version, then `finish`.
 */
export class Merger {
  readonly #context: MergerContext;
  readonly #insert: Database.Statement;
  readonly #nextNumber: Database.Statement;
  readonly #raiseNumber: Database.Statement;
  readonly #takeSentinel = new Map<string, Database.Statement>();
  readonly #markGenerated = new Map<string, Database.Statement>();
  readonly #resets = new Map<string, Reset>();
  readonly #setSyncBit: Database.Statement;
  /**
   * One statement per table that moves a version's cr-sqlite metadata (clock rows) to a new local
   * `db_version`.
   */
  readonly #moveRows: readonly Database.Statement[];
  /** Null if all changes go through cr-sqlite. */
  readonly #rows: RowWriter | null;
  /**
   * Index of each table in name order. A row is identified by its table's index and its cr-sqlite
   * row number.
   */
  readonly #indexByTable = new Map<string, number>();
  readonly #wholeRows = new Map<CrrTable, WholeRows>();
  /** The versions that `mergeRow` has stored changes of since the last `recordRows`. */
  readonly #unrecorded = new Map<string, UnrecordedVersion>();
  /** Number of rows that this merger has written without going through cr-sqlite. */
  rowsWrittenDirectly = 0;
  /** Local `db_version` to assign to the next version. */
  #next = 0;

  constructor(context: MergerContext) {
    const { database } = context;
    this.#context = context;
    this.#insert = database.prepare(
      "INSERT INTO crsql_changes" +
        ' ("table", pk, cid, val, col_version, db_version, site_id, cl, seq)' +
        " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
    );
    this.#nextNumber = database.prepare("SELECT crsql_next_db_version()").pluck();
    this.#raiseNumber = database.prepare("SELECT crsql_next_db_version(?)").pluck();
    this.#rows = context.isDirect ? new RowWriter(database, context.tables) : null;
    this.#setSyncBit = database.prepare("SELECT crsql_internal_sync_bit(?)");
    for (const table of context.tables.values()) {
      this.#indexByTable.set(table.changeName, this.#indexByTable.size);
      const reset = resetSql(table);
      if (reset !== null) {
        const isDue = database.prepare(reset.isDue).pluck();
        this.#resets.set(table.changeName, { isDue, reset: database.prepare(reset.reset) });
      }
      this.#markGenerated.set(table.changeName, database.prepare(markGeneratedSql(table)));
      this.#takeSentinel.set(table.changeName, database.prepare(takeSentinelSql(table)).pluck());
    }
    this.#moveRows = [...context.tables.values()].map((table) =>
      database.prepare(
        `UPDATE ${quoteName(`${table.name}__crsql_clock`)} SET db_version = ?` +
          " WHERE db_version = ? AND site_id = ?",
      ),
    );
  }

  /** Determines the next local `db_version`. Call this after BEGIN. */
  begin(): void {
    this.#unrecorded.clear();
    this.#rows?.noteCleared();
    const proposed = Number(this.#nextNumber.get());
    this.#next = Math.max(proposed, this.#context.ledger.lastLocal + 1);
  }

  /**
   * Merges the changes of one version, which must already be validated. Returns the number of
   * changed rows.
   */
  merge(version: Omit<VersionRecord, "local">, changes: readonly ColumnChange[]): number {
    if (changes.length === 0) return 0;
    const { ledger } = this.#context;
    const ordinal = Number(ledger.ensureOrdinal(version.actorId));
    const origin = { actorId: version.actorId, ordinal, local: this.#next };
    const rows = new Set<number>();
    const remade = new Map<number, string>();
    const ordered = bySeq(changes);
    let nextProgressAt = PROGRESS_INTERVAL_CHANGES;
    for (let at = 0; at < ordered.length;) {
      if (at >= nextProgressAt) {
        this.#context.hooks.progressed?.();
        nextProgressAt = at + PROGRESS_INTERVAL_CHANGES;
      }
      const end = this.#rows === null ? at : rowEnd(ordered, at);
      const written = end > at ? (this.#rows?.write(ordered, { at, end }, origin) ?? null) : null;
      if (written !== null) {
        rows.add(this.#rowNumber(ordered[at]?.table ?? "", written));
        this.rowsWrittenDirectly += 1;
        at = end;
        continue;
      }
      const next = Math.max(end, at + 1);
      for (; at < next; at += 1) {
        const change = ordered[at];
        const won = change === undefined ? null : this.#mergeChange(change, origin);
        if (change === undefined || won === null) continue;
        const row = this.#rowNumber(change.table, won);
        rows.add(row);
        // An odd causal length (the row's count of inserts and deletes) above 1 means that the row
        // was deleted and reinserted.
        if (change.cl > 1 && change.cl % 2 === 1) remade.set(row, change.table);
      }
    }
    if (rows.size === 0) return 0;
    for (const [row, table] of remade) this.#resetColumns(table, row);
    this.#record({ ...version, local: this.#next }, changes);
    this.#next += 1;
    return rows.size;
  }

  /**
   * Merges the changes to one row, which may belong to several versions, with a single write. Call
   * `recordRows` before the next `merge` or `finish`.
   */
  mergeRow(table: CrrTable, pk: Uint8Array, changes: readonly RowChange[]): RowOutcome {
    const { database, ledger } = this.#context;
    const rows = this.#wholeRows.getOrInsertComputed(table, () => new WholeRows(database, table));
    // Set cr-sqlite's sync bit so that the table's triggers do not record this as a local write.
    this.#setSyncBit.get(1n);
    const outcome = rows.merge(pk, changes, (version) => {
      const { record, tables } = this.#unrecorded.getOrInsertComputed(
        `${version.actorId} ${version.version}`,
        () => ({ record: { ...version, local: this.#next++ }, tables: new Set() }),
      );
      tables.add(table.changeName);
      return { local: record.local, ordinal: Number(ledger.ensureOrdinal(version.actorId)) };
    });
    this.#setSyncBit.get(0n);
    this.#rows?.noteCleared();
    return outcome;
  }

  /** Adds the versions that `mergeRow` has stored changes of to the version map. */
  recordRows(): void {
    for (const { record, tables } of this.#unrecorded.values()) {
      this.#record(
        record,
        Array.from(tables, (table) => ({ table })),
      );
    }
    this.#unrecorded.clear();
  }

  #record(record: VersionRecord, changes: readonly { table: string }[]): void {
    const { ledger } = this.#context;
    const before = ledger.recordVersion(record, changes);
    if (before === null) return;
    // Part of this version was merged earlier. Move that part to the new `db_version`, because a
    // version can have only one, and change stream readers must see the new part.
    const numbers = [record.local, before, ledger.ensureOrdinal(record.actorId)].map(BigInt);
    for (const move of this.#moveRows) move.run(...numbers);
  }

  /** Advances cr-sqlite's `db_version` to the last one assigned. Call this before COMMIT. */
  finish(): void {
    this.#rows?.finish();
    const { lastLocal } = this.#context.ledger;
    if (lastLocal > 0) this.#raiseNumber.get(BigInt(lastLocal));
  }

  /**
   * Merges one change through cr-sqlite. Returns cr-sqlite's number for the row if the change won
   * conflict resolution, or null if it lost.
   */
  #mergeChange(change: ColumnChange, origin: MergeOrigin): number | null {
    const { table, pk, cid, val, colVersion, cl, seq } = change;
    const { local } = origin;
    const site = (origin.site ??= actorBytes(origin.actorId));
    this.#rows?.noteCleared();
    const { lastInsertRowid } = this.#insert.run(
      this.#context.tables.get(table)?.name,
      pk,
      cid,
      val,
      BigInt(colVersion),
      BigInt(local),
      site,
      BigInt(cl),
      BigInt(seq),
    );
    const rowid = Number(BigInt(lastInsertRowid) % KEYS_PER_TABLE);
    if (rowid > 0 && cl > EPOCH_SIZE && cid !== SENTINEL) {
      this.#markGenerated.get(table)?.run(rowid, local, seq);
    }
    if (rowid > 0) return rowid;
    if (cid !== SENTINEL) return null;
    const key = unpackKey(pk);
    assert(key.ok, "the key must have been validated before the merge");
    const take = this.#takeSentinel.get(table);
    assert(take !== undefined, "the table must have been validated before the merge");
    const taken = take.get(BigInt(local), BigInt(seq), site, BigInt(cl), site, ...key.value);
    return taken === undefined ? null : Number(taken);
  }

  /**
   * Resets to their defaults the columns that have not been written since the row was reinserted.
   */
  #resetColumns(table: string, row: number): void {
    const key = BigInt(row) % KEYS_PER_TABLE;
    const statements = this.#resets.get(table);
    if (statements?.isDue.get({ key }) === undefined) return;
    // Set cr-sqlite's sync bit so that the table's triggers do not record this as a local write.
    this.#setSyncBit.get(1n);
    statements.reset.run({ key });
    this.#setSyncBit.get(0n);
    this.#rows?.noteCleared();
  }

  /** Returns a row identifier that is unique across all tables. */
  #rowNumber(table: string, key: number): number {
    return (this.#indexByTable.get(table) ?? 0) * Number(KEYS_PER_TABLE) + key;
  }
}

/**
 * Statements that reset the stale columns of one table's row, given its cr-sqlite row number as
 * `key`.
 */
interface Reset {
  /** Returns a row if any column needs a reset. */
  readonly isDue: Database.Statement;
  readonly reset: Database.Statement;
}

interface UnrecordedVersion {
  readonly record: VersionRecord;
  readonly tables: Set<string>;
}

/** The writing replica (actor) and the local `db_version` of the version being merged. */
interface MergeOrigin extends RowOrigin {
  readonly actorId: ActorId;
  /** The actor ID as bytes, once a change has needed it. */
  site?: Uint8Array;
}

/**
 * Returns SQL that assigns a row's creation or deletion record (sentinel) to the higher replica ID
 * when both replicas count the same number of inserts and deletes.
 */
function takeSentinelSql(table: CrrTable): string {
  const clock = quoteName(`${table.name}__crsql_clock`);
  const keys = quoteName(`${table.name}__crsql_pks`);
  const match = table.keys.map((key) => `${quoteName(key.name)} = ?`).join(" AND ");
  return (
    `UPDATE ${clock} SET db_version = ?, seq = ?,` +
    " site_id = (SELECT ordinal FROM crsql_site_id WHERE site_id = ?)" +
    ` WHERE col_name = '${SENTINEL}' AND col_version = ?` +
    ` AND (seq < 0 OR (SELECT s.site_id FROM crsql_site_id s WHERE s.ordinal = ${clock}.site_id) < ?)` +
    ` AND key = (SELECT __crsql_key FROM ${keys} WHERE ${match}) RETURNING key`
  );
}

/**
 * Returns SQL that gives a negative `seq` to the sentinel that cr-sqlite generates when a column
 * arrives before its row's insert. Tombstone collection must not take it for the insert itself.
 */
function markGeneratedSql(table: CrrTable): string {
  return (
    `UPDATE ${quoteName(`${table.name}__crsql_clock`)} SET seq = -1` +
    ` WHERE key = ? AND col_name = '${SENTINEL}' AND +db_version = ? AND seq = ?`
  );
}

/**
 * Returns SQL that resets the stale columns of a reinserted row, or null if the table has only key
 * columns.
 *
 * A replica can miss a row's delete, because that version was already overwritten and sent without
 * changes. When the reinsert arrives, cr-sqlite sets the column versions to 0 but keeps the old
 * values, whereas replicas that saw the delete have the defaults. The reinsert normally overwrites
 * every column, but not if it comes from a replica with an older schema.
 */
function resetSql(table: CrrTable): { isDue: string; reset: string } | null {
  if (table.values.length === 0) return null;
  const clock = quoteName(`${table.name}__crsql_clock`);
  const keys = quoteName(`${table.name}__crsql_pks`);
  const zero = `SELECT 1 FROM ${clock} WHERE key = :key AND col_version = 0`;
  const columns = table.values.map(({ name, defaultSql }) => {
    const isReset = `EXISTS (${zero} AND col_name = ${quoteText(name)})`;
    return `${quoteName(name)} = iif(${isReset}, (${defaultSql ?? "NULL"}), t.${quoteName(name)})`;
  });
  const match = table.keys.map((key) => `${quoteName(key.name)} = p.${quoteName(key.name)}`);
  return {
    isDue: `${zero} LIMIT 1`,
    reset:
      `UPDATE ${quoteName(table.name)} AS t SET ${columns.join(", ")} FROM ${keys} AS p` +
      ` WHERE p.__crsql_key = :key AND ${match.map((each) => `t.${each}`).join(" AND ")}`,
  };
}

/** Returns the changes sorted by `seq`, without copying if they already are. */
function bySeq(changes: readonly ColumnChange[]): readonly ColumnChange[] {
  let last = -1;
  for (const { seq } of changes) {
    if (seq < last) return changes.toSorted((left, right) => left.seq - right.seq);
    last = seq;
  }
  return changes;
}

/** Number of changes between progress callbacks, which is a few milliseconds of work. */
const PROGRESS_INTERVAL_CHANGES = 100;
/**
 * Size of the rowid range that cr-sqlite reserves for each table in `crsql_changes`
 * (`ROWID_SLAB_SIZE`).
 */
const KEYS_PER_TABLE = 10_000_000_000_000n;
