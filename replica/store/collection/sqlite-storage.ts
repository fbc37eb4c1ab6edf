/**
 * Implements the storage of tombstone collection on cr-sqlite's tables.
 *
 * A tombstone is a row in the lookaside table (which numbers the primary keys) and a sentinel with
 * an even causal length in the clock table. Purging removes both. A row that a repair has dropped
 * leaves a sentinel of version 0. Change stream readers and
 * subscriptions see that as a delete, but it is not sent to peers.
 */
import type Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import type { Bookkeeping } from "../../core/bookkeeping/bookkeeping.ts";
import type { RowRange } from "../../core/collection/audit-messages.ts";
import type { VersionTime } from "../../core/collection/messages.ts";
import type {
  CollectionStorage,
  PurgeRule,
  RemovalCause,
  RowHashes,
  RowName,
  RowRewrite,
  RowState,
  ScanCursor,
  StoredRow,
  StoredWrite,
  TimedVersion,
} from "../../core/collection/storage.ts";
import type { VersionName } from "../../core/quarantine.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import { TIMES_MAX } from "../../core/wire/collection-messages.ts";
import type { ActorId, LocalCommit } from "../../types.ts";
import type { CrrTables } from "../crsqlite/crr-tables.ts";
import { setInsertFloor } from "../crsqlite/insert-floor.ts";
import { toStoreError } from "../errors.ts";
import { clearEmptyVersions } from "../maintenance/empty-versions.ts";
import type { DeferredChanges } from "../merge/deferred-changes.ts";
import { actorBytes, type Ledger } from "../merge/ledger.ts";
import type { Parts } from "../store-parts.ts";
import { COLLECTION_TABLES } from "./collection-tables.ts";
import { CollectedTable, NO_ROW } from "./collected-table.ts";
import { RemovedRowActions } from "./removed-row-actions.ts";
import { RemovedRows } from "./removed-rows.ts";
import { hashRows } from "./row-hashes.ts";

interface SqliteStorageContext {
  readonly database: Database.Database;
  readonly ledger: Ledger;
  readonly deferred: DeferredChanges;
  readonly nodeId: string;
  /** Returns the components that a schema change replaces. */
  readonly parts: () => Parts;
  /** Unix milliseconds. */
  readonly wallMs: () => number;
  /** Returns the current tables, which a schema change replaces. */
  readonly tables: () => CrrTables;
  /** Runs `work` as a local transaction. */
  readonly write: (ts: bigint, work: () => void) => LocalCommit | null;
  /** Called before a version is merged into rows, or with null before they are dropped. */
  readonly beforeChange: (version: TimedVersion | null, rows: readonly RowName[]) => void;
  /** Called after each transaction, with the number of rows that it removed. */
  readonly committed: (rows: number) => void;
}

export class SqliteStorage implements CollectionStorage {
  readonly removedRows: RemovedRowActions;
  readonly #copies: RemovedRows;
  readonly #context: SqliteStorageContext;
  readonly #database: Database.Database;
  #tables: { readonly of: CrrTables; readonly byName: Map<string, CollectedTable> } | null = null;
  #removed = 0;

  constructor(context: SqliteStorageContext) {
    this.#context = context;
    this.#database = context.database;
    context.database.exec(COLLECTION_TABLES);
    this.#copies = new RemovedRows(context.database);
    this.removedRows = new RemovedRowActions(context, this.#copies, (work) =>
      this.transaction(work),
    );
  }

  get actorId(): ActorId {
    return this.#context.ledger.actorId;
  }

  get bookkeeping(): Bookkeeping {
    return this.#context.ledger.bookkeeping;
  }

  get position(): number {
    return this.#context.ledger.lastLocal;
  }

  transaction<Result>(work: () => Result): Result {
    const { database, ledger, deferred, committed } = this.#context;
    try {
      database.exec("BEGIN IMMEDIATE");
    } catch (thrown) {
      throw toStoreError(thrown, "STORE_BUSY");
    }
    ledger.begin();
    this.#removed = 0;
    let result: Result;
    try {
      result = work();
      ledger.save();
      database.exec("COMMIT");
    } catch (thrown) {
      if (database.inTransaction) database.exec("ROLLBACK");
      database.exec("SELECT crsql_internal_sync_bit(0)");
      ledger.undo();
      ledger.reload();
      deferred.reload();
      throw toStoreError(thrown, "STORE_SQL");
    }
    if (this.#removed > 0) committed(this.#removed);
    return result;
  }

  load(name: string): string | null {
    const sql = "SELECT value FROM __patina_collection WHERE name = ?";
    return this.#database.prepare<[string], string>(sql).pluck().get(name) ?? null;
  }

  save(name: string, value: string): void {
    this.#database
      .prepare("INSERT OR REPLACE INTO __patina_collection VALUES (?, ?)")
      .run(name, value);
  }

  setInsertFloor(cl: number): void {
    setInsertFloor(this.#database, cl);
  }

  truncatedVersions(): readonly VersionName[] {
    return this.#context.deferred.allTruncated();
  }

  reopen(version: VersionName): void {
    this.bookkeeping.reopen(version);
  }

  discardDeferred(cl: number): readonly VersionName[] {
    const rows = this.#database
      .prepare<[bigint], { site_id: Uint8Array; version: bigint }>(
        "DELETE FROM __patina_kept_changes WHERE cl < ? AND cl % 2 = 1 RETURNING site_id, version",
      )
      .all(BigInt(cl));
    this.#context.deferred.reload();
    return rows.map((row) => {
      return { actorId: actorIdFromBytes(row.site_id), version: Number(row.version) };
    });
  }

  stateOf(row: RowName): RowState {
    const table = this.#table(row.table);
    if (table !== undefined) return table.stateOf(row.pk);
    // The changes of an unknown table are deferred, and its tombstones are never purged.
    const cl = this.#database
      .prepare('SELECT max(cl) FROM __patina_kept_changes WHERE "table" = ? AND pk = ?')
      .pluck()
      .get(row.table, row.pk);
    return { ...NO_ROW, cl: Number(cl ?? 0) };
  }

  liveRows(cursor: ScanCursor | null, cl: number): { rows: StoredRow[]; next: ScanCursor | null } {
    const at = cursor ?? this.#after(null);
    const page = at && this.#table(at.table)?.liveRows(at.key, cl);
    if (!at || !page) return { rows: [], next: null };
    const next = page.last === null ? this.#after(at.table) : { ...at, key: page.last };
    return { rows: page.rows, next };
  }

  writesOf(row: RowName): StoredWrite[] {
    return this.#table(row.table)?.writesOf(row.pk) ?? [];
  }

  checksumOf(row: RowName): number {
    return this.#known(row).checksumOf(row.pk);
  }

  tableAfter(name: string | null): string | null {
    const names = [...this.#context.tables().keys()];
    return names[name === null ? 0 : names.indexOf(name) + 1] ?? null;
  }

  columnsOf(table: string): readonly string[] | null {
    return (
      this.#context
        .tables()
        .get(table)
        ?.values.map(({ name }) => name) ?? null
    );
  }

  hashRows(range: RowRange, limit: number): RowHashes | null {
    const table = this.#context.tables().get(range.table);
    return table === undefined ? null : hashRows(this.#database, table, range, limit);
  }

  hashValues(row: RowName, columns: readonly string[]): number {
    return this.#table(row.table)?.hashValues(row.pk, columns) ?? 0;
  }

  hasDeferred(): boolean {
    return this.#context.deferred.stats.changes > 0;
  }

  drop(rows: readonly RowRewrite[], cause: RemovalCause): void {
    const { database, ledger, deferred } = this.#context;
    const raise = database.prepare("SELECT crsql_next_db_version(?)").pluck();
    const local = Number(raise.get(BigInt(ledger.lastLocal + 1)));
    this.#saveCopies(rows, cause);
    this.#context.beforeChange(null, rows);
    database.exec("SELECT crsql_internal_sync_bit(1)");
    for (const row of rows) {
      this.#known(row).drop(row, local);
      deferred.dropSuperseded({ ...row, cl: Number.MAX_SAFE_INTEGER });
    }
    database.exec("SELECT crsql_internal_sync_bit(0)");
    // Version 0 is never requested. Its entry only advances the change stream's position.
    const record = { local, actorId: ledger.actorId, version: 0, lastSeq: 0, ts: 0n };
    ledger.recordVersion(record, rows);
    this.#removed += rows.length;
  }

  eraseTombstone(row: RowName): void {
    this.#table(row.table)?.eraseTombstone(row.pk);
  }

  beforeMerge(version: TimedVersion, changes: readonly RowName[]): void {
    this.#context.beforeChange(version, changes);
  }

  timesOf(actorId: ActorId, from: number): VersionTime[] {
    return this.#context.ledger.timesOf(actorId, from, TIMES_MAX);
  }

  /** A pass covers each table, and then the version map. */
  purge(cursor: ScanCursor | null, rule: PurgeRule): { purged: number; next: ScanCursor | null } {
    const at = cursor ?? this.#after(null) ?? VERSION_MAP;
    const table = this.#table(at.table);
    if (table === undefined) return { purged: 0, next: this.#pruneVersions(at.key) };
    const { deferred } = this.#context;
    const onPurged = this.hasDeferred() ? deferred.dropSuperseded.bind(deferred) : null;
    const { purged, last } = table.purge(at.key, rule, onPurged);
    this.#removed += purged;
    const next = last === null ? (this.#after(at.table) ?? VERSION_MAP) : { ...at, key: last };
    return { purged, next };
  }

  hasWritesOf(actorId: ActorId): boolean {
    const sql =
      "SELECT 1 FROM __patina_versions v JOIN crsql_site_id s ON s.ordinal = v.actor" +
      " WHERE s.site_id = :id UNION ALL SELECT 1 FROM __patina_kept_changes WHERE site_id = :id";
    return this.#database.prepare(sql).get({ id: actorBytes(actorId) }) !== undefined;
  }

  formerActors(): ActorId[] {
    const sql = "SELECT DISTINCT site_id FROM __patina_former_writes";
    return this.#database.prepare<[], Uint8Array>(sql).pluck().all().map(actorIdFromBytes);
  }

  forgetActor(actorId: ActorId): void {
    this.#context.ledger.forgetActor(actorId);
  }

  /** Estimates the number of tombstones from at most 1,000 keys of each table. */
  countTombstones(): number {
    let count = 0;
    for (const name of this.#context.tables().keys())
      count += this.#table(name)?.countTombstones() ?? 0;
    return count;
  }

  #saveCopies(rows: readonly RowName[], cause: RemovalCause): void {
    const removedAtMs = Math.round(this.#context.wallMs());
    for (const row of rows) {
      const copy = this.#known(row).copyOf(row.pk);
      if (copy !== null) this.#copies.save({ ...copy, cause, removedAtMs });
    }
  }

  #pruneVersions(from: number): ScanCursor | null {
    const end = this.#database
      .prepare<[number], bigint | null>(
        "SELECT max(local) FROM (SELECT local FROM __patina_versions WHERE local > ?" +
          ` ORDER BY local LIMIT ${VERSIONS_PER_SLICE})`,
      )
      .pluck()
      .get(from);
    if (end === null || end === undefined) return null;
    this.#removed += clearEmptyVersions(this.#database, { from, end: Number(end) });
    return { ...VERSION_MAP, key: Number(end) };
  }

  /** Returns the start of the table that follows `name`, or of the first table. */
  #after(name: string | null): ScanCursor | null {
    const table = this.tableAfter(name);
    return table === null ? null : { table, key: 0 };
  }

  #known(row: RowName): CollectedTable {
    const table = this.#table(row.table);
    assert(table !== undefined, "a scanned table must exist");
    return table;
  }

  #table(name: string): CollectedTable | undefined {
    const tables = this.#context.tables();
    if (this.#tables?.of !== tables) this.#tables = { of: tables, byName: new Map() };
    const table = tables.get(name);
    if (table === undefined) return undefined;
    return this.#tables.byName.getOrInsertComputed(name, () => {
      return new CollectedTable(this.#database, table);
    });
  }
}

/** The cursor of the version map. No replicated table can have its name. */
const VERSION_MAP: ScanCursor = { table: "__patina_versions", key: 0 };
const VERSIONS_PER_SLICE = 1_000;
