/**
 * Runs this replica's write transactions. Each transaction becomes one local version (a numbered,
 * replicated transaction), or none if it changed nothing.
 *
 * cr-sqlite's triggers ignore columns whose value is unchanged, and `../crsqlite/unchanged-rows.ts`
 * removes the other changes that have no net effect. After the statements have run, the remaining
 * changes are read back by the transaction's local `db_version`. If there are none, the transaction
 * is rolled back and uses no version number.
 *
 * Between `beginBatch` and `commitBatch`, a savepoint takes the place of each write's transaction.
 */
import type Database from "better-sqlite3";
import { setNewest } from "#base/bounded-map.ts";
import { assert } from "#base/errors.ts";
import type { SqlAccessWrites } from "../access/sql-access-writes.ts";
import { markVersioned } from "../access/write-marks.ts";
import type { CompletenessState } from "../../core/recovery/completeness.ts";
import { chunkVersion } from "../../core/wire/chunker.ts";
import type { LocalCommit, SqlValue, Statement, TransactionResult } from "../../types.ts";
import type { ApplyHooks } from "../merge/apply.ts";
import { malformedReason } from "../crsqlite/change-checks.ts";
import type { CrrTables } from "../crsqlite/crr-tables.ts";
import { createKeyUpdateTriggers } from "../crsqlite/key-updates.ts";
import { incompleteError, isStorageFailure, storeError, toStoreError } from "../errors.ts";
import type { Ledger } from "../merge/ledger.ts";
import { guessInsert, NewRows, type InsertGuess } from "../crsqlite/new-rows.ts";
import { isBuiltIn, withNamesInFile } from "../schema/own-tables.ts";
import { isOwnershipViolation, type OwnerTriggers } from "./owner-triggers.ts";
import {
  firstKeyword,
  internalName,
  quoteName,
  tokenize,
  isInternalName,
  type SqlToken,
} from "../sql/sql-text.ts";
import { dependenceOf, dependsOnMissingRows, writeKindOf } from "./row-dependence.ts";
import type { TimeLimit } from "./time-limit.ts";
import { mayBeUnchanged, UnchangedRows } from "../crsqlite/unchanged-rows.ts";
import { type RowUpdate, UpdatedRows } from "../crsqlite/updated-rows.ts";
import type { InsertedRows, VersionRowReader, VersionRows } from "../crsqlite/version-rows.ts";

export interface WriterContext {
  readonly database: Database.Database;
  readonly tables: CrrTables;
  readonly ledger: Ledger;
  readonly rows: VersionRowReader;
  readonly limit: TimeLimit;
  /** Overrides `SHARED_SQL_MS`. */
  readonly sharedSqlMs?: number | undefined;
  readonly hooks: ApplyHooks;
  /** Null if row ownership is not enforced. */
  readonly ownerTriggers: OwnerTriggers | null;
  /** Null if the database's apps have no versions. */
  readonly sqlAccess: SqlAccessWrites | null;
  /** Whether to use the shortcuts in `../crsqlite/new-rows.ts` and `../crsqlite/updated-rows.ts`. */
  readonly isDirect: boolean;
  /** Monotonic milliseconds. */
  readonly nowMs: () => number;
  /** Called inside the transaction of SQL statements that change rows, with its local `db_version`. */
  readonly onSqlVersion: (local: number, isUpsert: boolean) => void;
  /** See `EarlyWrites.protectRepeats`. */
  readonly protectRepeats: (local: number, statements: () => VersionRows) => VersionRows;
}

/**
 * Thrown by a write that cannot share a transaction with the earlier writes of its batch. The write has
 * been rolled back, and must run again as the first of a batch.
 */
export class NeedsOwnTransaction extends Error {}

/** Runs local transactions. Must be recreated after a schema change. */
export class LocalWriter {
  readonly #context: WriterContext;
  readonly #statements: Statements;
  readonly #unchanged: UnchangedRows;
  readonly #newRows: NewRows | null;
  readonly #updatedRows: UpdatedRows | null;
  /**
   * Bounded cache of clients' prepared statements, keyed by SQL text. The oldest entry is evicted
   * first.
   */
  readonly #prepared = new Map<string, Prepared>();
  /** The open batch, with the number of writes that have started in it. */
  #batch: { writes: number } | null = null;
  /** The `seq` at which the current write started. cr-sqlite resets it only after a transaction. */
  #firstSeq = 0;

  constructor(context: WriterContext) {
    this.#context = context;
    createKeyUpdateTriggers(context.database, context.tables);
    this.#statements = prepareStatements(context.database, context.tables);
    this.#unchanged = new UnchangedRows(context.database, context.tables);
    this.#newRows = context.isDirect ? new NewRows(context.database, context.tables) : null;
    this.#updatedRows = context.isDirect ? new UpdatedRows(context.database, context.tables) : null;
  }

  /**
   * Runs SQL statements atomically within `timeoutMs`, or within the store's time limit if it is 0.
   * Throws `STORE_SQL` or `STORE_OWNER` with the number of the failing statement, `STORE_TIMEOUT`,
   * a storage error, or `STORE_INCOMPLETE` if the result depends on rows that a replica in this `state`
   * may lack. Nothing is changed after a failure.
   */
  transact(
    statements: readonly Statement[],
    ts: bigint,
    timeoutMs = 0,
    state: CompletenessState = "complete",
  ): TransactionResult {
    const { nowMs, limit, ownerTriggers, sqlAccess, rows } = this.#context;
    const startedMs = nowMs();
    const results: { rowsAffected: number; timeMs: number }[] = [];
    const isCatchingUp = state === "incomplete" || state === "unconfirmed";
    let inserted: readonly InsertedRows[] | null = null;
    const runAll = (): void => {
      this.#newRows?.begin();
      for (const [index, statement] of statements.entries()) {
        const statementMs = nowMs();
        const rowsAffected = this.#run(statement, index);
        results.push({ rowsAffected, timeMs: nowMs() - statementMs });
      }
      inserted = this.#newRows?.end() ?? null;
      this.#assertSize();
      if (isCatchingUp) this.#assertRows(state, statements, results);
    };
    const { sharedSqlMs = SHARED_SQL_MS } = this.#context;
    const work = (): void => {
      if (!this.#followsOtherWrites) return limit.run("the transaction", timeoutMs, runAll);
      try {
        limit.run("the transaction", Math.min(timeoutMs || Infinity, sharedSqlMs), runAll);
      } catch (thrown) {
        const isSlow = toStoreError(thrown, "STORE_SQL").code === "STORE_TIMEOUT";
        throw isSlow ? new NeedsOwnTransaction() : thrown;
      }
    };
    const writeRows = (local: number): VersionRows => {
      const enforced = ownerTriggers === null ? work : () => ownerTriggers.enforce(work);
      if (sqlAccess === null) enforced();
      else sqlAccess.track(enforced);
      let written = inserted === null ? this.#changesOf(local) : rows.readInserted(inserted);
      if (sqlAccess?.finish(this.#context.hooks.progressed) === true)
        written = this.#changesOf(local);
      assertMergeable(written);
      this.#assertOwnName(written);
      const kinds = statements.map(({ sql }) => this.#prepared.get(sql)?.kind ?? "update");
      const isUpsert = kinds.includes("upsert") && !kinds.includes("update");
      if (written.changes.length > 0) this.#context.onSqlVersion(local, isUpsert);
      return written;
    };
    const timestamp = (): bigint => (sqlAccess?.hasApps === true ? markVersioned(ts) : ts);
    const commit = this.#write(timestamp, (local) =>
      isCatchingUp ? this.#context.protectRepeats(local, () => writeRows(local)) : writeRows(local),
    );
    return { results, timeMs: nowMs() - startedMs, commit };
  }

  #assertRows(
    state: CompletenessState,
    statements: readonly Statement[],
    results: TransactionResult["results"],
  ): void {
    const { database, tables } = this.#context;
    const known = new Map<string, ReturnType<typeof dependenceOf>>();
    const classify = (sql: string) => dependenceOf(withNamesInFile(database, sql), tables);
    const classified = statements.map(({ sql }, at) => ({
      dependence: known.getOrInsertComputed(sql, classify),
      rowsAffected: results[at]?.rowsAffected ?? 0,
    }));
    if (dependsOnMissingRows(state, classified)) throw incompleteError();
  }

  /** Rejects a write by a copy of a host, unless `rows` are all in user tables, which no host owns. */
  #assertOwnName(rows?: VersionRows): void {
    const { copyReason } = this.#context.ledger;
    if (copyReason === null || rows?.changes.some(({ table }) => isBuiltIn(table)) === false)
      return;
    throw storeError("STORE_COPY", copyReason);
  }

  /** Rejects a transaction that is too large, because all its changes are read back into memory. */
  #assertSize(): void {
    const changes = Number(this.#statements.changeCount.get()) - this.#firstSeq;
    if (changes <= CHANGES_MAX) return;
    const [number, most] = [changes, CHANGES_MAX].map((count) => count.toLocaleString("en"));
    const text =
      `the transaction changes ${number} column values, but the limit is ${most}; split it` +
      " into smaller transactions";
    throw storeError("STORE_SQL", text);
  }

  /**
   * Runs `work` in a transaction and records its changes as the next local version. Returns null if
   * nothing changed. If `work` throws, the transaction is rolled back and the error is rethrown.
   * `work` may list the rows that it updates, which saves reading them back.
   */
  write(ts: bigint, work: (updates: RowUpdate[]) => void): LocalCommit | null {
    this.#assertOwnName();
    return this.#write(ts, (local) => {
      const updates: RowUpdate[] = [];
      work(updates);
      return this.#updatedRows?.read(updates, local, this.#firstSeq) ?? this.#changesOf(local);
    });
  }

  /** Like `write`, but always rolls back. */
  rehearse(work: (updates: RowUpdate[]) => void): void {
    this.#assertOwnName();
    this.#write(0n, () => {
      work([]);
      return { changes: [], lastSeq: 0 };
    });
  }

  /** Like `write`, for `work` that moves existing clocks to the local `db_version` that it receives. */
  rewrite(ts: bigint, work: (local: number) => void): LocalCommit | null {
    this.#assertOwnName();
    return this.#write(ts, (local) => {
      work(local);
      return this.#context.rows.read(local, OWN_ORDINAL);
    });
  }

  /** Starts a transaction that the following writes share. Throws `STORE_BUSY`. */
  beginBatch(): void {
    this.#begin();
    this.#batch = { writes: 0 };
  }

  /** False if a failed write has rolled back the entire batch. The caller must then call `abortBatch`. */
  get isBatchIntact(): boolean {
    return this.#context.database.inTransaction;
  }

  /** Commits the batch. If that fails, rolls it back and throws. */
  commitBatch(): void {
    this.#batch = null;
    try {
      this.#commit();
    } catch (thrown) {
      this.#rollBack();
      throw thrown;
    }
  }

  abortBatch(): void {
    this.#batch = null;
    this.#rollBack();
  }

  get #followsOtherWrites(): boolean {
    return this.#batch !== null && this.#batch.writes > 1;
  }

  /**
   * Runs `work` in a transaction, or in a savepoint if a batch is open. `work` receives the write's
   * local `db_version` and returns the changes that it made.
   */
  #write(ts: Timestamp, work: (local: number) => VersionRows): LocalCommit | null {
    if (this.#context.ledger.needsVersionRecovery) throw recoveryPendingError();
    if (this.#batch !== null) {
      this.#batch.writes += 1;
      return this.#writeInBatch(ts, work);
    }
    this.#begin();
    try {
      const local = this.#startWrite();
      const commit = this.#record(local, ts, work(local));
      this.#context.hooks.progressed?.();
      if (commit === null) this.#rollBack();
      else this.#commit();
      return commit;
    } catch (thrown) {
      this.#rollBack();
      throw toStoreError(thrown, "STORE_SQL");
    }
  }

  #writeInBatch(ts: Timestamp, work: (local: number) => VersionRows): LocalCommit | null {
    const { database, hooks } = this.#context;
    const statements = this.#statements;
    let isRevertible = false;
    try {
      statements.savepoint.run();
      isRevertible = true;
      const local = this.#startWrite();
      const rows = work(local);
      // A savepoint does not restore the ledger's state in memory.
      isRevertible = false;
      const commit = this.#record(local, ts, rows);
      hooks.progressed?.();
      if (commit === null) statements.rollbackTo.run();
      else this.#lowerStoredSeqs(local, rows);
      statements.release.run();
      return commit;
    } catch (thrown) {
      this.#newRows?.abort();
      if (database.inTransaction) this.#revert(isRevertible);
      throw thrown instanceof NeedsOwnTransaction ? thrown : toStoreError(thrown, "STORE_SQL");
    }
  }

  /** Rolls back to the write's savepoint if possible, and otherwise rolls back the entire batch. */
  #revert(isRevertible: boolean): void {
    const statements = this.#statements;
    let isReverted = false;
    try {
      if (!isRevertible) return;
      statements.rollbackTo.run();
      statements.release.run();
      isReverted = true;
    } finally {
      if (!isReverted && this.#context.database.inTransaction) statements.rollback.run();
    }
  }

  /** Makes the stored `seq` numbers start at 0, so that sync serves the version as it was broadcast. */
  #lowerStoredSeqs(local: number, { changes }: VersionRows): void {
    if (this.#firstSeq === 0) return;
    for (const table of new Set(changes.map((change) => change.table))) {
      this.#statements.lowerSeqs.get(table)?.run(this.#firstSeq, local);
    }
  }

  #begin(): void {
    try {
      this.#statements.begin.run();
    } catch (thrown) {
      throw toStoreError(thrown, "STORE_BUSY");
    }
    this.#context.ledger.begin();
  }

  /** Assigns the write's local `db_version`, and returns it. */
  #startWrite(): number {
    const started = this.#statements.startWrite.get(BigInt(this.#context.ledger.lastLocal + 1));
    assert(started !== undefined, "a SELECT without FROM must return a row");
    this.#firstSeq = this.#followsOtherWrites ? started[1] : 0;
    return started[0];
  }

  #commit(): void {
    this.#context.ledger.save();
    this.#statements.commit.run();
  }

  /**
   * Records the locally written rows at `db_version` `local` as the next version. Returns null if
   * there are none.
   */
  record(local: number, ts: bigint): LocalCommit | null {
    return this.#record(local, ts, this.#context.rows.read(local, OWN_ORDINAL));
  }

  #record(
    local: number,
    timestamp: Timestamp,
    { changes, lastSeq }: VersionRows,
  ): LocalCommit | null {
    const { ledger } = this.#context;
    if (changes.length === 0) return null;
    if (ledger.needsVersionRecovery) throw recoveryPendingError();
    const { actorId } = ledger;
    const ts = typeof timestamp === "bigint" ? timestamp : timestamp();
    const version = ledger.bookkeeping.head(actorId) + 1;
    ledger.recordVersion({ local, actorId, version, lastSeq, ts }, changes);
    ledger.bookkeeping.recordComplete(actorId, { start: version, end: version });
    const changesets = chunkVersion({ actorId, version, changes, lastSeq, ts });
    return { version, lastSeq, ts, changesets };
  }

  /**
   * Releases the writer's resources. Call this before closing the database or replacing the writer.
   */
  close(): void {
    this.#unchanged.close();
  }

  /** Returns the transaction's changes, after removing those that have no net effect. */
  #changesOf(local: number): VersionRows {
    const { rows, hooks } = this.#context;
    const found = withSeqsFrom(rows.read(local, OWN_ORDINAL), this.#firstSeq);
    hooks.progressed?.();
    if (!mayBeUnchanged(found)) return found;
    // The comparison uses the last committed state, which lacks the batch's earlier writes.
    if (this.#followsOtherWrites) throw new NeedsOwnTransaction();
    this.#unchanged.restoreClocks(found.changes);
    return rows.read(local, OWN_ORDINAL);
  }

  #rollBack(): void {
    this.#newRows?.abort();
    if (this.#context.database.inTransaction) this.#statements.rollback.run();
    this.#context.ledger.undo();
  }

  #run(statement: Statement, index: number): number {
    const prefix = `statement ${index + 1}`;
    try {
      const { prepared, guess, mayUpdate } = this.#prepare(statement.sql);
      const params = bindable(statement.params);
      const rowsAffected = (): number => this.#changedBy(prepared, params);
      const changed =
        this.#newRows === null ? rowsAffected() : this.#newRows.run(guess, rowsAffected);
      return mayUpdate && this.#newRows?.wasNew !== true ? changed + this.#moved() : changed;
    } catch (thrown) {
      const error = toStoreError(thrown, "STORE_SQL");
      if (isStorageFailure(error)) throw error;
      const code = error.code === "STORE_STATEMENT" ? error.code : "STORE_SQL";
      throw storeError(
        isOwnershipViolation(error) ? "STORE_OWNER" : code,
        `${prefix}: ${error.message}`,
        {
          cause: error,
          details: { index },
        },
      );
    }
  }

  #changedBy(prepared: Database.Statement, params: unknown[]): number {
    if (!prepared.reader) return prepared.run(...params).changes;
    // Run a SELECT, or a write with RETURNING, to completion and discard its rows.
    for (const _row of prepared.iterate(...params)) continue;
    return prepared.readonly ? 0 : Number(this.#statements.changes.get());
  }

  /**
   * Returns the number of rows whose primary key the last statement changed. SQLite omits them from
   * its change count.
   */
  #moved(): number {
    const moved = Number(this.#statements.moved.get());
    if (moved > 0) this.#statements.forgetMoved.run();
    return moved;
  }

  #prepare(sql: string): Prepared {
    const known = this.#prepared.get(sql);
    if (known !== undefined && !known.prepared.busy) return known;
    const { database, tables } = this.#context;
    checkStatement(database, sql);
    const inFile = withNamesInFile(database, sql);
    const prepared = {
      prepared: database.prepare(inFile),
      guess: guessInsert(inFile, tables),
      mayUpdate: /update/i.test(sql),
      kind: writeKindOf(sql),
    };
    setNewest(this.#prepared, sql, prepared, PREPARED_MAX);
    return prepared;
  }
}

/** A function is called after the write has run. */
type Timestamp = bigint | (() => bigint);

interface Prepared {
  readonly prepared: Database.Statement;
  readonly guess: InsertGuess;
  readonly mayUpdate: boolean;
  readonly kind: ReturnType<typeof writeKindOf>;
}

/** Rejects a write that every peer would reject, which is one with a key that is not valid UTF-8. */
function assertMergeable({ changes }: VersionRows): void {
  for (const [at, change] of changes.entries()) {
    const reason = malformedReason(change, changes[at - 1] ?? null);
    if (reason === null) continue;
    const text = `the transaction cannot be replicated (${reason}); text in a primary key must be UTF-8`;
    throw storeError("STORE_SQL", text);
  }
}

/** Renumbers a write's changes as if cr-sqlite had started counting at 0 instead of `firstSeq`. */
function withSeqsFrom(rows: VersionRows, firstSeq: number): VersionRows {
  if (firstSeq === 0 || rows.changes.length === 0) return rows;
  const changes = rows.changes.map((change) => ({ ...change, seq: change.seq - firstSeq }));
  return { changes, lastSeq: rows.lastSeq - firstSeq };
}

function recoveryPendingError(): Error {
  return storeError(
    "STORE_BUSY",
    "a power failure or database restore may have lost local commits that peers already" +
      " have; writes are paused until the peers have been queried, so retry shortly",
  );
}

/**
 * Rejects statements that do anything other than read or write rows, and statements that refer to
 * the store's internal tables or cr-sqlite's functions. Throws `STORE_STATEMENT` or `STORE_SQL`.
 */
function checkStatement(database: Database.Database, sql: string): void {
  const tokens = tokenize(sql);
  const keyword = firstKeyword(tokens);
  if (!ALLOWED.has(keyword)) {
    const found = keyword === "" ? "an empty statement" : keyword;
    throw storeError(
      LOCAL.has(keyword) ? "STORE_STATEMENT" : "STORE_SQL",
      `${found} is not allowed: only INSERT, REPLACE, UPDATE, DELETE, SELECT, WITH, VALUES`,
    );
  }
  let names: ReadonlySet<string> | undefined;
  // Quoted text such as 'sqlite_app' is an ordinary value unless a table or function has that name.
  const mayBeName = ({ kind, text }: SqlToken): boolean =>
    kind === "word" ||
    (isInternalName(text) && (names ??= definedNames(database)).has(text.toLowerCase()));
  const internal = internalName(tokens.filter(mayBeName));
  if (internal !== null)
    throw storeError("STORE_SQL", `${internal} is internal and cannot be used in a statement`);
}

/** Returns the lowercase names of the connection's tables, virtual table modules and functions. */
function definedNames(database: Database.Database): Set<string> {
  const sql =
    "SELECT name FROM pragma_table_list UNION SELECT name FROM pragma_module_list" +
    " UNION SELECT name FROM pragma_function_list UNION VALUES ('sqlite_master'), ('sqlite_temp_master')";
  const names = database.prepare<[], string>(sql).pluck().all();
  return new Set(names.map((name) => name.toLowerCase()));
}

/**
 * Converts parameters to the form that the driver binds, stripping the `:`, `@` or `$` prefix from
 * names.
 */
function bindable(params: Statement["params"]): unknown[] {
  if (params === undefined) return [];
  if (isList(params)) return [...params];
  const named: Record<string, SqlValue> = {};
  for (const [name, value] of Object.entries(params)) named[name.replace(/^[:@$]/, "")] = value;
  return [named];
}

function isList(params: NonNullable<Statement["params"]>): params is readonly SqlValue[] {
  return Array.isArray(params);
}

/** The ordinal of this replica in crsql_site_id. */
const OWN_ORDINAL = 0n;
const ALLOWED: ReadonlySet<string> = new Set([
  "INSERT",
  "REPLACE",
  "UPDATE",
  "DELETE",
  "SELECT",
  "WITH",
  "VALUES",
]);
/** Statements that are valid SQL but whose effect would not be replicated. */
const LOCAL: ReadonlySet<string> = new Set([
  "ALTER",
  "ANALYZE",
  "ATTACH",
  "CREATE",
  "DETACH",
  "DROP",
  "PRAGMA",
  "REINDEX",
  "VACUUM",
]);
/**
 * Maximum number of column changes in a local transaction, which uses about 400 MB during the
 * commit. Versions from peers are not subject to this limit.
 */
const CHANGES_MAX = 1_000_000;
/**
 * Maximum number of cached prepared statements, enough for all the statements that a client sends
 * repeatedly.
 */
const PREPARED_MAX = 256;
/**
 * Time limit of SQL that follows other writes in a batch, whose commit it delays. Slower SQL runs again
 * with its normal limit.
 */
const SHARED_SQL_MS = 20;

type Statements = ReturnType<typeof prepareStatements>;

function prepareStatements(database: Database.Database, tables: CrrTables) {
  return {
    begin: database.prepare("BEGIN IMMEDIATE"),
    commit: database.prepare("COMMIT"),
    rollback: database.prepare("ROLLBACK"),
    savepoint: database.prepare("SAVEPOINT one_write"),
    release: database.prepare("RELEASE one_write"),
    rollbackTo: database.prepare("ROLLBACK TO one_write"),
    lowerSeqs: new Map(
      Array.from(tables, ([changeName, { name }]) => {
        const sql = `UPDATE ${quoteName(`${name}__crsql_clock`)} SET seq = seq - ? WHERE db_version = ?`;
        return [changeName, database.prepare<[number, number]>(sql)];
      }),
    ),
    changes: database.prepare("SELECT changes()").pluck(),
    moved: database.prepare("SELECT keys FROM __patina_moved").pluck(),
    forgetMoved: database.prepare("UPDATE __patina_moved SET keys = 0"),
    changeCount: database.prepare("SELECT crsql_get_seq()").pluck(),
    startWrite: database
      .prepare<[bigint], [local: number, firstSeq: number]>(
        "SELECT crsql_next_db_version(?), crsql_get_seq()",
      )
      .raw()
      .safeIntegers(false),
  };
}
