/**
 * The synchronous core of the store (a replica's SQLite layer): one open database and the
 * components that read and write it. It has no knowledge of threads or messages. The store worker
 * calls it, and tests can call it directly.
 */
import type Database from "better-sqlite3";
import { saveIsMirror } from "./access/access-reader.ts";
import type { PublisherStats } from "../core/change-stream/stream-publisher.ts";
import { Collector, type CollectorReply } from "../core/collection/collector.ts";
import type { Incomplete, ReusedVersions } from "../core/recovery/completeness.ts";
import type { RemovedSummary } from "./collection/removed-row.ts";
import { SqliteStorage } from "./collection/sqlite-storage.ts";
import type { DatabaseOptions, OpenDatabase } from "./database.ts";
import { assertDiskSpace, openDatabase } from "./database.ts";
import type {
  ActorBookkeeping,
  ActorId,
  LocalCommit,
  TransactionResult,
  SqlValue,
} from "../types.ts";
import type { ApplyHooks, ApplyJob, ApplyStats } from "./merge/apply.ts";
import { sumApplyStats } from "./merge/apply-stats.ts";
import * as consistency from "./maintenance/bookkeeping-check.ts";
import { ChangePublisher } from "./change-stream/change-publisher.ts";
import { readOrigins, saveOrigins, type Origin, type OriginRow } from "./write/origins.ts";
import {
  CheckDefinitions,
  type CheckKey,
  type CheckPage,
  type DefinedCheck,
} from "./write/check-definitions.ts";
import { readClusterId, saveClusterId } from "./cluster-id.ts";
import { copiedNameReason } from "./copied-name.ts";
import { renewTriggers } from "./crsqlite/crr-triggers.ts";
import { isStorageFailure, toStoreError } from "./errors.ts";
import type { DeferredChangesLimits, DeferredReport } from "./merge/deferred-changes.ts";
import { DeferredChanges } from "./merge/deferred-changes.ts";
import { Ledger } from "./merge/ledger.ts";
import { readShapes, type ShapePage } from "./write/machine-shapes.ts";
import { runWriteBatch, type WriteOutcome } from "./write/write-batch.ts";
import { type MaintenanceStats, Maintenance } from "./maintenance/maintenance.ts";
import type { DocumentByKind, ObjectKind, ObjectStore } from "./write/objects.ts";
import { ObjectWrites } from "./write/object-writes.ts";
import type { WriteConditions } from "./write/write-conditions.ts";
import { movedTables } from "./schema/own-tables.ts";
import { requestRenewal } from "./crsqlite/renew-identity.ts";
import { EarlyWrites } from "./history/early-writes.ts";
import { saveCompleteness } from "./history/history-state.ts";
import { RowReader } from "./change-stream/row-reader.ts";
import { loadMembers, saveMembers } from "./saved-members.ts";
import { applySchema, type RenewTriggers } from "./schema/schema-apply.ts";
import { hasChanged, type SchemaChange } from "./schema/schema-change.ts";
import { type SchemaFile, readSchema } from "./schema/schema-files.ts";
import { createParts, type Parts, type WriteContext } from "./store-parts.ts";
import type { VersionServer } from "./merge/serve-versions.ts";
import type { MemberRecord } from "./thread/store-messages.ts";
import { HostRecords } from "./write/host-records.ts";
import { HostedObjects } from "./write/hosted-objects.ts";
import { TimeLimit } from "./write/time-limit.ts";
import { openWalFsync, type WalFsync } from "./maintenance/wal-fsync.ts";

export interface StoreOptions extends DatabaseOptions {
  /**
   * Name of the node that this replica runs on. It is recorded as the owner of the objects that the
   * replica writes.
   */
  readonly nodeId: string;
  readonly schemaFiles: readonly SchemaFile[];
  /**
   * Whether row ownership is enforced for SQL writes and in the change stream. Defaults to false.
   */
  readonly hasOwnerRule?: boolean;
  /** Whether the rows are copied from a Corrosion agent. Defaults to false. */
  readonly isMirror?: boolean;
  /**
   * Whether to write cr-sqlite's metadata (clock rows) directly for merges and inserts. If false,
   * cr-sqlite maintains all clocks, which takes twice as long. Defaults to true.
   */
  readonly writesRowsDirectly?: boolean;
  /**
   * Overrides how a table's triggers are recreated. By default only the triggers are replaced, for
   * the reason given in `crsqlite/crr-triggers.ts`.
   */
  readonly renewTriggers?: RenewTriggers;
  /** Time limit for client transactions and schema changes. Unlimited by default. */
  readonly transactionMs?: number;
  /** Time after which SQL stops sharing a commit with earlier writes. Only tests override it. */
  readonly sharedSqlMs?: number;
  /**
   * Size limits for deferred changes, which refer to tables or columns that the local schema does
   * not have yet.
   */
  readonly deferredLimits?: DeferredChangesLimits;
}

/** Time sources, which tests can replace. */
interface StoreClocks {
  /** Monotonic milliseconds. */
  readonly nowMs: () => number;
  /** Unix milliseconds. */
  readonly wallMs: () => number;
}

/** A disk or database file failure that affects all writes. */
export interface StoreFault {
  readonly code: string;
  readonly message: string;
}

export interface StoreStats extends MaintenanceStats, DeferredReport {
  readonly apply: ApplyStats;
  readonly stream: PublisherStats;
  readonly removed: RemovedSummary;
  /** Number of requests queued in the worker. */
  readonly queued: number;
  readonly dbVersion: number;
  /** The storage failure that currently prevents writes, or null if none is known. */
  readonly fault: StoreFault | null;
  /** Number of transactions rolled back because they exceeded their time limit. */
  readonly timeouts: number;
  /**
   * Number of records of deleted rows (tombstones) purged at this startup while moving to a new
   * cluster ID.
   */
  readonly tombstonesCollected: number;
  /** Number of WAL fsyncs performed on behalf of API writes and sync responses. */
  readonly logSyncs: number;
}

/** Result of a schema change. */
export interface SchemaResult {
  readonly change: SchemaChange;
  readonly commit: LocalCommit | null;
  /** Number of rows changed by merging changes that had waited for this schema. */
  readonly keptMerged: number;
  /**
   * The updated record of received versions, if versions that lost changes to the size limit were
   * marked as missing again. Otherwise null.
   */
  readonly bookkeeping: ReadonlyMap<ActorId, ActorBookkeeping> | null;
  /** See `Store.movedTables`. */
  readonly movedTables: ReadonlySet<string>;
}

interface Migration {
  readonly parts: Parts;
  readonly change: SchemaChange;
  readonly commit: LocalCommit | null;
  /**
   * True if versions that lost changes to the size limit were marked as missing, so that they are
   * requested again.
   */
  readonly isReopened: boolean;
}

export class Store {
  readonly actorId: ActorId;
  readonly databaseId: string;
  readonly nodeId: string;
  readonly ledger: Ledger;
  /** Warnings about parts of the schema files that were ignored. */
  schemaWarnings: readonly string[] = [];
  readonly collector: Collector;
  readonly collectionStorage: SqliteStorage;
  readonly early: EarlyWrites;
  readonly hosted: HostedObjects;
  readonly hosts: HostRecords;
  readonly #objectWrites: ObjectWrites;
  readonly #deferred: DeferredChanges;
  readonly #definitions: CheckDefinitions;
  readonly #renewTriggers: RenewTriggers;
  readonly publisher: ChangePublisher;
  readonly wal: WalFsync;
  readonly #open: OpenDatabase;
  readonly #database: Database.Database;
  readonly #clocks: StoreClocks;
  readonly #hooks: ApplyHooks;
  readonly #ownFiles: readonly SchemaFile[];
  readonly #maintenance: Maintenance;
  readonly #writesRowsDirectly: boolean;
  readonly #hasOwnerRule: boolean;
  readonly #limit: TimeLimit;
  readonly #sharedSqlMs: number | undefined;
  readonly #applyStats: ApplyStats[] = [];
  #timeouts = 0;
  #fault: StoreFault | null = null;
  #parts: Parts;
  /** Number of column changes in the running batch of writes, or null outside a batch. */
  #batchChanges: number | null = null;
  /** Local `db_version` of the last commit that was published. */
  #publishedLocal = 0;

  /** Opens or creates the database and brings its schema up to date. */
  constructor(options: StoreOptions, clocks: StoreClocks, hooks: ApplyHooks = {}) {
    this.#hooks = hooks;
    this.#ownFiles = options.schemaFiles.filter(({ isOwn = false }) => isOwn);
    this.#open = openDatabase(options);
    this.#database = this.#open.database;
    this.#clocks = clocks;
    this.#maintenance = new Maintenance(this.#database, options.path, () => this.ledger.lastLocal);
    this.wal = openWalFsync(this.#database, options);
    this.actorId = this.#open.actorId;
    this.databaseId = this.#open.databaseId;
    this.nodeId = options.nodeId;
    this.#hasOwnerRule = options.hasOwnerRule ?? false;
    this.#limit = new TimeLimit(this.#open.deadline, options.transactionMs ?? 0, hooks);
    this.#sharedSqlMs = options.sharedSqlMs;
    this.#writesRowsDirectly = options.writesRowsDirectly ?? true;
    try {
      this.#renewTriggers =
        options.renewTriggers ??
        ((database, table) => renewTriggers(database, table, options.extensionPath));
      saveIsMirror(this.#database, options.isMirror ?? false);
      this.ledger = new Ledger(this.#database, this.actorId);
      this.#deferred = new DeferredChanges(this.#database, options.deferredLimits);
      this.#definitions = new CheckDefinitions(this.#database);
      this.ledger.needsVersionRecovery = this.#open.run.needsVersionRecovery;
      this.ledger.copyReason = copiedNameReason(options.path, options.nodeId);
      const writes = this.#writeContext();
      this.early = new EarlyWrites(writes);
      this.hosted = new HostedObjects(writes);
      this.hosts = new HostRecords(writes);
      this.#objectWrites = new ObjectWrites({
        ...writes,
        early: this.early,
        hasOwnerRule: this.#hasOwnerRule,
      });
      this.collectionStorage = new SqliteStorage({
        database: this.#database,
        ledger: this.ledger,
        deferred: this.#deferred,
        nodeId: this.nodeId,
        wallMs: clocks.wallMs,
        parts: () => this.#parts,
        tables: () => this.#parts.tables,
        write: writes.write,
        beforeChange: (version, rows) => this.early.beforeChange(version, rows),
        committed: (rows) => this.#committed(rows),
      });
      this.collector = new Collector(this.collectionStorage);
      const { parts, commit } = this.#migrate(options.schemaFiles, 0n, null);
      this.#parts = parts;
      if (commit !== null) this.wal.committed();
      parts.applier.applyDeferred();
      this.#publishedLocal = this.ledger.lastLocal;
      this.publisher = new ChangePublisher(this.#publisherSource());
    } catch (thrown) {
      this.#maintenance.close();
      this.wal.close();
      this.#open.close();
      throw toStoreError(thrown, "STORE_CORRUPT");
    }
  }

  /**
   * Applies the schema files. Existing rows of a table that becomes replicated are published as a
   * local version. Deferred changes are merged if their table or column now exists. Versions that
   * lost changes to the size limit are marked as missing again, in which case `bookkeeping` holds
   * the updated state.
   */
  applySchema(files: readonly SchemaFile[], ts: bigint): SchemaResult {
    const former = this.#parts;
    const { parts, change, commit, isReopened } = this.#migrate(files, ts, former);
    if (parts !== former) former.writer.close();
    this.#parts = parts;
    if (commit !== null) this.wal.committed();
    const keptMerged = parts.applier.applyDeferred();
    if (parts !== former) this.publisher.replaceSource(this.#publisherSource());
    else if (keptMerged > 0) this.publisher.committed();
    const bookkeeping = isReopened ? this.ledger.bookkeeping.snapshot() : null;
    return { change, commit, keptMerged, bookkeeping, movedTables: this.movedTables };
  }

  /** Runs the statements as one local transaction. See `LocalWriter.transact`. */
  transact(...args: Parameters<Parts["writer"]["transact"]>): TransactionResult {
    try {
      const answer = this.#parts.writer.transact(...args);
      if (answer.commit !== null) this.#committedOwn(answer.commit);
      return answer;
    } catch (thrown) {
      if (toStoreError(thrown, "STORE_SQL").code === "STORE_TIMEOUT") this.#timeouts += 1;
      throw thrown;
    }
  }

  /**
   * Runs writes with one commit for about `budgetMs`, and returns the outcomes of those that have run.
   * Each write must call one of the methods that create a version. See `write/write-batch.ts`.
   */
  writeBatch<Value>(writes: Iterable<() => Value>, budgetMs: number): WriteOutcome<Value>[] {
    const { writer, owners } = this.#parts;
    const { nowMs } = this.#clocks;
    const [deadlineMs, before] = [nowMs() + budgetMs, this.ledger.lastLocal];
    const isLate = (): boolean => nowMs() >= deadlineMs;
    this.#batchChanges = 0;
    const outcomes = runWriteBatch(writes, { writer, isLate, onLost: () => owners?.invalidate() });
    const changes = this.#batchChanges;
    this.#batchChanges = null;
    if (this.ledger.lastLocal === before) return outcomes;
    this.wal.committed();
    try {
      this.#committed(changes);
    } catch (thrown) {
      // The writes are committed, so they must be acknowledged and broadcast.
      if (!isStorageFailure(toStoreError(thrown, "STORE_SQL"))) throw thrown;
      this.noteFailure(thrown);
    }
    return outcomes;
  }

  /** Merges the next time slice of a batch of received changesets. See `Applier.applySlice`. */
  applySlice(job: ApplyJob, budgetMs: number): void {
    const before = this.ledger.lastLocal;
    const { stats } = this.#parts.applier;
    const rowsBefore = stats.rowsChanged;
    this.#parts.applier.applySlice(job, budgetMs);
    if (this.ledger.lastLocal !== before) this.#committed(stats.rowsChanged - rowsBefore);
  }

  /**
   * Unprefixed names of the built-in tables that were moved to a reserved name because a user table
   * has the original name.
   */
  get movedTables(): ReadonlySet<string> {
    return movedTables(this.#database);
  }

  /** Reads versions for sync responses. See `VersionServer.read`. */
  get server(): VersionServer {
    return this.#parts.server;
  }

  /** The underlying connection. Replicated rows must not be written through it. */
  get connection(): Database.Database {
    return this.#database;
  }

  /** Like `connection`, for tests, which also use it to damage the database. */
  get databaseForTests(): Database.Database {
    return this.#database;
  }

  get objects(): ObjectStore {
    return this.#parts.objects;
  }

  /**
   * Writes an object, such as a machine or app, in one replicated transaction. Returns null if no
   * replicated row changed.
   */
  putObject<Kind extends ObjectKind>(
    kind: Kind,
    document: DocumentByKind[Kind],
    ts: bigint,
    conditions?: WriteConditions,
  ): LocalCommit | null {
    return this.#objectWrites.put(kind, document, ts, conditions);
  }

  /** Patches an app's settings in one replicated transaction. See `ObjectStore.patchApp`. */
  patchApp(...args: Parameters<ObjectWrites["patchApp"]>) {
    return this.#objectWrites.patchApp(...args);
  }

  /** Returns a page of this node's health check definitions. See `CheckDefinitions.page`. */
  readChecks(after: CheckKey): CheckPage {
    return this.#definitions.page(this.nodeId, after);
  }

  readMachineChecks(machineIds: readonly string[]): DefinedCheck[] {
    return this.#definitions.ofMachines(this.nodeId, machineIds);
  }

  /** Runs a short query that is part of Patina. Clients' queries belong on a query thread. */
  select(sql: string, params: readonly SqlValue[]): SqlValue[][] {
    const statement = this.#parts.selects.prepare(sql).raw();
    return statement.all(...params) as SqlValue[][];
  }

  /** Returns a page of the shapes of this node's machines. See `write/machine-shapes.ts`. */
  readShapes(after: bigint): ShapePage {
    return readShapes(this.#database, this.nodeId, after);
  }

  readOrigins(): Origin[] {
    return readOrigins(this.#database, this.nodeId);
  }

  /** Records where an object came from. This is not replicated and creates no version. */
  saveOrigins(rows: readonly OriginRow[]): void {
    try {
      saveOrigins(this.#database, this.nodeId, rows);
    } catch (thrown) {
      throw toStoreError(thrown, "STORE_SQL");
    }
  }

  /** Deletes an object, such as a machine or app, in one replicated transaction. */
  deleteObject(...args: Parameters<ObjectWrites["delete"]>) {
    return this.#objectWrites.delete(...args);
  }

  /** Performs an action on an object in one replicated transaction. See `ObjectStore.act`. */
  actOnObject(...args: Parameters<ObjectWrites["act"]>) {
    return this.#objectWrites.act(...args);
  }

  /** Runs one step of tombstone collection. */
  collect(request: Parameters<Collector["run"]>[0]): CollectorReply {
    return this.collector.run(request);
  }

  /** Estimates the number of tombstones. */
  countTombstones(): number {
    return this.collectionStorage.countTombstones();
  }

  saveMembers(members: readonly MemberRecord[]): void {
    saveMembers(this.#database, members);
  }

  loadMembers(): MemberRecord[] {
    return loadMembers(this.#database);
  }

  /** The cluster ID stored by `saveClusterId`, or null if none is stored. */
  get clusterId(): number | null {
    return readClusterId(this.#database);
  }

  /** Persists the cluster ID across restarts. */
  saveClusterId(clusterId: number): void {
    saveClusterId(this.#database, clusterId);
  }

  /**
   * True if this replica may have lost versions that its peers already have. Until
   * `finishVersionRecovery` is called, writes fail with `STORE_BUSY` and the replica accepts its own
   * versions from peers.
   */
  get needsVersionRecovery(): boolean {
    return this.ledger.needsVersionRecovery;
  }

  /** True if the previous run did not shut down cleanly. */
  get hadUncleanShutdown(): boolean {
    return this.#open.run.hadUncleanShutdown;
  }

  /**
   * Finishes the recovery of lost commits from peers, and allows writes again. `head` is the
   * highest version of this actor that any peer reported, and new versions are numbered above it.
   */
  finishVersionRecovery(head: number): void {
    const { ledger } = this;
    this.#database.prepare("BEGIN IMMEDIATE").run();
    ledger.begin();
    try {
      ledger.bookkeeping.recordHead(ledger.actorId, head);
      ledger.save();
      this.#open.run.finishRecovery();
      this.#database.prepare("COMMIT").run();
    } catch (thrown) {
      if (this.#database.inTransaction) this.#database.prepare("ROLLBACK").run();
      ledger.undo();
      throw toStoreError(thrown, "STORE_BUSY");
    }
    ledger.needsVersionRecovery = false;
  }

  /**
   * Requests a new actor ID (replica identity) at the next startup, for when no peer is available
   * to recover lost commits from, or the database is an old copy. See `crsqlite/renew-identity.ts`.
   */
  requestNewIdentity(lastCommon?: number, reused?: ReusedVersions | null): void {
    requestRenewal(this.#database, lastCommon, reused);
  }

  saveCompleteness(record: Incomplete | null): void {
    saveCompleteness(this.#database, record);
  }

  /** Records that local versions are sent from now on, first to a peer with this epoch and clock. */
  shareOwnVersions(epoch: number, ts: bigint): { isBlind: boolean } {
    this.early.share(ts, (sharedHead) => this.collector.recordUnsent(sharedHead, epoch));
    return { isBlind: this.early.isBlind };
  }

  /**
   * Compares the in-memory record of received versions with the database. See
   * `maintenance/bookkeeping-check.ts`.
   */
  checkBookkeeping(): consistency.BookkeepingReport {
    return consistency.checkBookkeeping(this.#consistencyContext());
  }

  /**
   * Scans one slice of rows for values that belong to no recorded version. See
   * `maintenance/bookkeeping-check.ts`.
   */
  checkRows(slice: consistency.RowSlice): consistency.RowsReport {
    return consistency.checkRows(this.#consistencyContext(), slice);
  }

  /**
   * Repairs the record of received versions both on disk and in memory. See
   * `maintenance/bookkeeping-check.ts`.
   */
  repairBookkeeping(): {
    repairs: consistency.BookkeepingRepair[];
    bookkeeping: ReadonlyMap<ActorId, ActorBookkeeping>;
  } {
    const repaired = this.#database.transaction(() =>
      consistency.repairBookkeeping(this.#consistencyContext()),
    )();
    this.ledger.bookkeeping.load(repaired.bookkeeping);
    return repaired;
  }

  /** Returns the store's statistics. The worker passes in its queue length as `queued`. */
  stats(queued: number): StoreStats {
    const stream = this.publisher.stats;
    const apply = sumApplyStats(this.#applyStats);
    const dbVersion = this.ledger.lastLocal;
    const timeouts = this.#timeouts;
    const fault = this.#fault;
    const { syncs: logSyncs } = this.wal;
    const tombstonesCollected = this.#open.collected?.tombstones ?? 0;
    const gauges = { queued, dbVersion, logSyncs, tombstonesCollected };
    const { kept, unfit } = this.#deferred.readReport();
    const reports = { kept, unfit, removed: this.collectionStorage.removedRows.summary };
    return { apply, stream, fault, timeouts, ...reports, ...gauges, ...this.#maintenance.stats };
  }

  /** Records the error as the store's fault if it was caused by a full disk or a corrupt file. */
  noteFailure(thrown: unknown): void {
    const { code, message } = toStoreError(thrown, "STORE_SQL");
    if (code === "STORE_FULL" || code === "STORE_CORRUPT") this.#fault = { code, message };
  }

  /**
   * Clears a full-disk fault if a test write, which is rolled back, now succeeds. A corruption
   * fault is never cleared.
   */
  retryAfterFailure(): void {
    if (this.#fault?.code !== "STORE_FULL") return;
    try {
      assertDiskSpace(this.#database);
      this.#fault = null;
    } catch (thrown) {
      this.noteFailure(thrown);
    }
  }

  /** Frees SQLite's page cache. The pages remain in the operating system's cache. */
  releaseMemory(): void {
    this.#database.pragma("shrink_memory");
  }

  /** Closes the database and releases the lock. */
  close(): void {
    this.publisher.close();
    this.#maintenance.close();
    this.wal.close();
    this.#parts.writer.close();
    this.#open.close();
  }

  /**
   * Applies a schema change in one transaction. Reuses the `former` components if no table or
   * column was added.
   */
  #migrate(files: readonly SchemaFile[], ts: bigint, former: Parts | null): Migration {
    const schema = readSchema(this.#withOwn(files), movedTables(this.#database));
    this.schemaWarnings = schema.warnings;
    this.#database.prepare("BEGIN IMMEDIATE").run();
    this.ledger.begin();
    try {
      const raise = this.#database.prepare("SELECT crsql_next_db_version(?)").pluck();
      // The result can be higher than requested, because cr-sqlite also counts transactions that
      // wrote nothing.
      const local = Number(raise.get(BigInt(this.ledger.lastLocal + 1)));
      const change = this.#limit.run("the schema change", 0, () =>
        applySchema(this.#database, schema, this.#renewTriggers),
      );
      const parts = former === null || hasChanged(change) ? this.#createParts() : former;
      const commit = parts.writer.record(local, ts);
      const mayFitMore = hasChanged(change) || change.indexesChanged > 0;
      const isReopened = mayFitMore && this.#requestTruncatedAgain();
      this.ledger.save();
      this.#database.prepare("COMMIT").run();
      return { parts, change, commit, isReopened };
    } catch (thrown) {
      if (this.#database.inTransaction) this.#database.prepare("ROLLBACK").run();
      this.ledger.undo();
      throw toStoreError(thrown, "STORE_SCHEMA");
    }
  }

  /**
   * Prepends the built-in schema files if `files` has only user files. They are needed to detect
   * user tables that collide with built-in names.
   */
  #withOwn(files: readonly SchemaFile[]): readonly SchemaFile[] {
    const own = files.some(({ isOwn = false }) => isOwn) ? [] : this.#ownFiles;
    return [...own, ...files];
  }

  #recorded(commit: LocalCommit | null): LocalCommit | null {
    if (commit !== null) this.#committedOwn(commit);
    return commit;
  }

  /**
   * Marks truncated versions as missing, because the new schema may accept their discarded changes.
   * Returns true if there were any.
   */
  #requestTruncatedAgain(): boolean {
    const truncated = this.#deferred.allIncomplete();
    for (const { actorId, version } of truncated) {
      this.ledger.bookkeeping.recordMissing(actorId, { start: version, end: version });
    }
    return truncated.length > 0;
  }

  #committedOwn({ lastSeq, changesets }: LocalCommit): void {
    this.#definitions.forget(changesets);
    if (this.#batchChanges !== null) {
      this.#batchChanges += lastSeq + 1;
      return;
    }
    this.wal.committed();
    this.#committed(lastSeq + 1);
  }

  #committed(changes: number): void {
    this.#maintenance.committed(changes);
    const span = { from: this.#publishedLocal, to: this.ledger.lastLocal };
    this.#publishedLocal = span.to;
    this.publisher.committed(this.ledger.tablesChangedIn(span));
  }

  #writeContext(): WriteContext {
    return {
      database: this.#database,
      ledger: this.ledger,
      nodeId: this.nodeId,
      clocks: this.#clocks,
      parts: () => this.#parts,
      write: (ts, work) => this.#recorded(this.#parts.writer.write(ts, work)),
      rewrite: (ts, work) => this.#recorded(this.#parts.writer.rewrite(ts, work)),
      transact: (statement, ts) => this.transact([statement], ts).commit,
    };
  }

  #createParts(): Parts {
    const parts = createParts({
      database: this.#database,
      ledger: this.ledger,
      deferred: this.#deferred,
      mergeFilter: this.collector.mergeFilter,
      definitions: this.#definitions,
      isDirect: this.#writesRowsDirectly,
      nowMs: this.#clocks.nowMs,
      hooks: this.#hooks,
      limit: this.#limit,
      sharedSqlMs: this.#sharedSqlMs,
      onSqlVersion: (local, isUpsert) => this.early.rowsWritten(local, isUpsert),
      protectRepeats: (local, statements) => this.early.protectRepeats(local, statements),
      author: () => ({ nodeId: this.nodeId, nowMs: this.#clocks.wallMs() }),
      owner: this.#hasOwnerRule ? this.nodeId : null,
    });
    this.#applyStats.push(parts.applier.stats);
    return parts;
  }

  #consistencyContext() {
    const { tables } = this.#parts;
    return { database: this.#database, tables, bookkeeping: this.ledger.bookkeeping.snapshot() };
  }

  #publisherSource() {
    const { ledger, databaseId } = this;
    const database = this.#database;
    const { tables, owners } = this.#parts;
    const rows = new RowReader({ database, tables, ledger, owners });
    const position = (): number => ledger.lastLocal;
    const retainedFrom = (): number => this.collector.retainedFrom;
    return { database, tables, rows, databaseId, position, retainedFrom };
  }
}
