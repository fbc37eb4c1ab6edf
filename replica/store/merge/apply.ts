/**
 * Merges changesets (the changes of one transaction, or "version") from other replicas in
 * time-bounded slices.
 *
 * A slice is one IMMEDIATE transaction, so the rows and the records of received versions
 * (`ledger.ts`) are committed atomically. If a statement fails, the slice is rolled back and its
 * changesets are retried individually, so that only the faulty changeset is rejected.
 *
 * CHECK constraints apply only to local writes. A row that is merged column by column can violate
 * one temporarily, or permanently when two individually valid writes are combined. A replica that
 * rejected the change would lack that version forever.
 *
 * Changes that the local schema has no place for, or that do not fit it, are deferred
 * (`version-merger.ts`). `applyDeferred` merges them after the schema is updated.
 *
 * See docs/internals/decisions/0004-version-map.md for how a version is merged and why.
 */
import type Database from "better-sqlite3";
import { errorText } from "#base/errors.ts";
import { NEEDS_SYNC } from "../../core/collection/merge-filter.ts";
import { EncodedChangeset } from "../../core/wire/encoded-changeset.ts";
import type { ActorId, ApplyOutcome, Changeset, ColumnChange, FullChangeset } from "../../types.ts";
import { malformedReason } from "../crsqlite/change-checks.ts";
import { isKnownChange } from "../crsqlite/crr-tables.ts";
import { isStorageFailure, toStoreError } from "../errors.ts";
import { actorBytes } from "./ledger.ts";
import { VersionMerger, type VersionMergerContext } from "./version-merger.ts";

/**
 * Outcome of applying a changeset. It omits the changeset itself, to avoid copying it back to the
 * calling thread.
 */
export interface OutcomeRecord {
  readonly kind: ApplyOutcome["kind"];
  readonly rowsChanged: number;
  readonly reason: string;
}

/**
 * A batch of changesets being applied. Each slice (short merge transaction) appends to `outcomes`.
 */
export interface ApplyJob {
  readonly changesets: readonly Changeset[];
  readonly outcomes: OutcomeRecord[];
  /** True if sync fetched the changesets. Others must pass `MergeFilter.admits`. */
  readonly isSynced?: boolean;
}

export interface ApplyStats {
  slices: number;
  /**
   * Number of merge transactions ("slices") that exceeded their time budget because of one large
   * version.
   */
  slicesOverBudget: number;
  /**
   * Number of merge transactions ("slices") that were rolled back and retried one changeset at a
   * time.
   */
  slicesRetried: number;
  changesetsRefused: number;
  rowsChanged: number;
  /**
   * Number of changed rows that were written without going through cr-sqlite. Includes rows in
   * slices that were rolled back.
   */
  rowsWrittenDirectly: number;
  /** Number of times that a deferred change did not fit the table or column that was added. */
  keptRefused: number;
}

/** Callbacks through which the store reports its progress to the thread that runs it. */
export interface ApplyHooks {
  /** Called before a changeset, or the first chunk of a version, is merged. */
  readonly applying?: (changeset: Changeset) => void;
  /** Called when a slice (one short merge transaction) has finished. */
  readonly applied?: () => void;
  /** Called when an operation whose duration depends on its input makes progress. */
  readonly progressed?: () => void;
  /**
   * Called with true when SQL with a deadline starts, and with false when it finishes. SQLite
   * interrupts such SQL at the deadline.
   */
  readonly limited?: (isRunning: boolean) => void;
}

export interface ApplierContext extends VersionMergerContext {
  readonly hooks: ApplyHooks;
  /** Monotonic milliseconds. */
  readonly nowMs: () => number;
}

/** Applies other replicas' transactions (changesets). Must be recreated after a schema change. */
export class Applier {
  readonly stats: ApplyStats = {
    slices: 0,
    slicesOverBudget: 0,
    slicesRetried: 0,
    changesetsRefused: 0,
    rowsChanged: 0,
    rowsWrittenDirectly: 0,
    keptRefused: 0,
  };
  readonly #context: ApplierContext;
  readonly #merger: VersionMerger;
  readonly #statements: Statements;
  readonly #hasChecks: boolean;
  /** The `isSynced` of the current job. */
  #isSynced = false;

  constructor(context: ApplierContext) {
    this.#context = context;
    this.#hasChecks = [...context.tables.values()].some((table) => table.hasChecks);
    this.#merger = new VersionMerger(context);
    this.#statements = prepareStatements(context.database);
  }

  /**
   * Applies the job's next changesets for about `budgetMs`, and always at least one. On
   * `STORE_FULL`, `STORE_CORRUPT` or `STORE_BUSY`, the slice is rolled back and the job does not
   * advance.
   */
  applySlice(job: ApplyJob, budgetMs: number): void {
    const startedMs = this.#context.nowMs();
    const deadlineMs = startedMs + budgetMs;
    const first = job.outcomes.length;
    this.stats.slices += 1;
    this.#isSynced = job.isSynced ?? false;
    this.#setChecks(false);
    try {
      const failed = this.#attempt(job, { end: job.changesets.length, deadlineMs });
      if (failed !== null) this.#applySingly(job, { end: failed.reached, budgetMs });
    } finally {
      this.#setChecks(true);
      this.#context.hooks.applied?.();
    }
    this.stats.rowsWrittenDirectly = this.#merger.rowsWrittenDirectly;
    const tookMs = this.#context.nowMs() - startedMs;
    if (tookMs > budgetMs * OVERSHOOT) this.stats.slicesOverBudget += 1;
    for (const outcome of job.outcomes.slice(first)) {
      this.stats.rowsChanged += outcome.rowsChanged;
      if (outcome.kind === "refused") this.stats.changesetsRefused += 1;
    }
  }

  /**
   * Merges the changes that were deferred for lack of a table or column that now exists, and
   * returns the number of changed rows. Called at startup and after a schema change. Changes that
   * do not fit stay deferred. A version that fails to merge is marked as truncated. Throws the same
   * errors as `applySlice`. Runs in O(deferred changes).
   */
  applyDeferred(): number {
    const { deferred, tables } = this.#context;
    this.#merger.inspectTables();
    const ready = deferred.subjects().filter((subject) => isKnownChange(tables, subject));
    if (ready.length === 0) return 0;
    this.#setChecks(false);
    try {
      const failed = new Set<string>();
      for (;;) {
        const outcome = this.#attemptDeferred(ready, failed);
        if (typeof outcome === "string") failed.add(outcome);
        else return outcome;
      }
    } finally {
      this.#setChecks(true);
    }
  }

  /**
   * Merges deferred changes in one transaction, dropping those of the versions in `failed`. Returns
   * the number of changed rows, or the name of the version that failed in this attempt.
   */
  #attemptDeferred(
    ready: readonly { readonly table: string; readonly cid: string }[],
    failed: ReadonlySet<string>,
  ): number | string {
    const { deferred, ledger, tables } = this.#context;
    let name = "";
    let rowsChanged = 0;
    let refusedChanges = 0;
    const unfitBefore = this.#merger.changesUnfit;
    this.#begin();
    try {
      for (const [version, changes] of deferred.take(ready)) {
        name = `${version.actorId} ${version.version}`;
        if (failed.has(name)) {
          deferred.markTruncated(version);
          refusedChanges += changes.length;
        } else rowsChanged += this.#merger.merge(version, changes);
      }
      name = "";
      rowsChanged += this.#merger.retryUnfit(tables.values());
      this.#merger.finish();
      ledger.save();
      this.#statements.commit.run();
    } catch (thrown) {
      this.#rollBack();
      const error = toStoreError(thrown, "STORE_SQL");
      if (isStorageFailure(error) || name === "" || failed.has(name)) throw error;
      return name;
    }
    this.stats.keptRefused += refusedChanges + this.#merger.changesUnfit - unfitBefore;
    this.stats.rowsChanged += rowsChanged;
    return rowsChanged;
  }

  /**
   * Enables or disables CHECK constraints. Either change makes SQLite prepare every statement
   * again, so this is skipped if no table has a CHECK.
   */
  #setChecks(isOn: boolean): void {
    if (!this.#hasChecks) return;
    this.#context.database.pragma(`ignore_check_constraints = ${isOn ? "OFF" : "ON"}`);
  }

  /**
   * Retries a failed slice with one transaction per changeset, and rejects each changeset that
   * fails.
   */
  #applySingly(job: ApplyJob, range: { end: number; budgetMs: number }): void {
    this.stats.slicesRetried += 1;
    const deadlineMs = this.#context.nowMs() + range.budgetMs;
    while (job.outcomes.length <= range.end) {
      const end = job.outcomes.length + 1;
      const failed = this.#attempt(job, { end, deadlineMs: Infinity });
      if (failed !== null) {
        job.outcomes.push({ kind: "refused", rowsChanged: 0, reason: errorText(failed.thrown) });
      }
      if (this.#context.nowMs() > deadlineMs) return;
    }
  }

  /**
   * Applies changesets in one transaction. Returns null if it committed, otherwise the error and
   * the index of the changeset that caused it.
   */
  #attempt(
    job: ApplyJob,
    limit: { end: number; deadlineMs: number },
  ): { thrown: unknown; reached: number } | null {
    const { ledger, nowMs, hooks } = this.#context;
    const first = job.outcomes.length;
    let reached = first;
    this.#begin();
    try {
      for (; reached < limit.end; reached += 1) {
        const changeset = job.changesets[reached];
        if (changeset === undefined) break;
        hooks.applying?.(changeset);
        const chunks = this.#wholeVersionAt(job.changesets, reached, limit.end);
        if (chunks > 1) {
          const parts = job.changesets.slice(reached, reached + chunks) as FullChangeset[];
          job.outcomes.push(...this.#applyJoined(parts));
          reached += chunks - 1;
        } else {
          job.outcomes.push(this.#applyOne(changeset));
        }
        if (nowMs() >= limit.deadlineMs) break;
      }
      this.#merger.finish();
      ledger.save();
      this.#statements.commit.run();
      for (const one of job.changesets.slice(first, job.outcomes.length)) {
        // Free the decoded changes early. They are many times larger than the encoded form, and the
        // job may be long.
        if (one instanceof EncodedChangeset) one.release();
      }
      return null;
    } catch (thrown) {
      job.outcomes.length = first;
      this.#rollBack();
      const error = toStoreError(thrown, "STORE_SQL");
      if (isStorageFailure(error)) throw error;
      return { thrown, reached: Math.min(reached, job.changesets.length - 1) };
    }
  }

  #begin(): void {
    try {
      this.#statements.begin.run();
    } catch (thrown) {
      throw toStoreError(thrown, "STORE_BUSY");
    }
    this.#context.ledger.begin();
    this.#merger.begin();
  }

  #rollBack(): void {
    const { database, ledger } = this.#context;
    if (database.inTransaction) this.#statements.rollback.run();
    // ROLLBACK does not clear cr-sqlite's sync bit. Left set, it would disable change tracking for
    // local writes until the next successful merge.
    this.#statements.clearSyncBit.get();
    ledger.undo();
    this.#context.deferred.reload();
  }

  /**
   * Returns the number of changesets, starting at `at`, that together form one complete new version
   * with contiguous `seq` ranges, or 0 if they do not. Sync delivers large versions this way, and
   * merging the chunks together avoids buffering them.
   */
  #wholeVersionAt(changesets: readonly Changeset[], at: number, end: number): number {
    const first = changesets[at];
    if (first?.kind !== "full" || first.seqs.start !== 0) return 0;
    if (first.seqs.end >= first.lastSeq) return 0;
    const { actorId, version, lastSeq, ts } = first;
    const { ledger } = this.#context;
    if (actorId === ledger.actorId && !this.#mayApplyOwnVersion(first)) return 0;
    if (ledger.bookkeeping.partial(actorId, version) !== undefined) return 0;
    if (ledger.bookkeeping.classify(first) !== "partial") return 0;
    let nextSeq = 0;
    for (let index = at; index < Math.min(end, changesets.length); index += 1) {
      const chunk = changesets[index];
      if (chunk?.kind !== "full" || chunk.version !== version || chunk.actorId !== actorId)
        return 0;
      if (chunk.lastSeq !== lastSeq || chunk.ts !== ts || chunk.seqs.start !== nextSeq) return 0;
      if (chunk.seqs.end < nextSeq || chunk.seqs.end > lastSeq) return 0;
      nextSeq = chunk.seqs.end + 1;
      if (nextSeq > lastSeq) return index - at + 1;
    }
    return 0;
  }

  /**
   * Merges the chunks of one version together. Returns the outcomes that they would have had
   * individually, but rejects all of them if any is invalid.
   */
  #applyJoined(chunks: readonly FullChangeset[]): OutcomeRecord[] {
    for (const chunk of chunks) {
      const reason = this.#contentsReason(chunk);
      if (reason !== null) return chunks.map(() => refused(reason));
    }
    const [first] = chunks;
    if (first === undefined) return [];
    const whole = this.#merge(
      first,
      chunks.flatMap((chunk) => chunk.changes),
    );
    return [...chunks.slice(1).map(() => BUFFERED), whole];
  }

  #applyOne(changeset: Changeset): OutcomeRecord {
    const { ledger } = this.#context;
    const { bookkeeping } = ledger;
    const classification = bookkeeping.classify(changeset);
    if (classification === "invalid")
      return refused("a version or seq range is inverted or out of bounds");
    if (classification === "known") return KNOWN;
    if (changeset.actorId === ledger.actorId && !this.#mayApplyOwnVersion(changeset))
      return refused(
        "the version carries this replica's actor ID, but this replica has not written it",
      );
    if (changeset.kind === "empty") {
      bookkeeping.recordEmpty(changeset.actorId, changeset.versions);
      this.#context.deferred.clearTruncated(changeset.actorId, changeset.versions);
      return { kind: "applied", rowsChanged: 0, reason: "" };
    }
    const reason = this.#contentsReason(changeset);
    if (reason !== null) return refused(reason);
    if (classification === "complete") return this.#merge(changeset, changeset.changes);
    this.#buffer(changeset);
    if (classification === "completes") return this.#mergeBuffered(changeset);
    bookkeeping.recordPartial(changeset);
    return BUFFERED;
  }

  /**
   * Returns true if a changeset with this replica's own actor ID may be applied. A version at or
   * below the highest known local version only fills a gap. A higher version is accepted only
   * during recovery of lost commits from peers, because local writes could otherwise reuse its
   * number.
   */
  #mayApplyOwnVersion(changeset: Changeset): boolean {
    const { ledger } = this.#context;
    const last = changeset.kind === "full" ? changeset.version : changeset.versions.end;
    return ledger.needsVersionRecovery || last <= ledger.bookkeeping.head(ledger.actorId);
  }

  #contentsReason(changeset: FullChangeset): string | null {
    const problem = changeset instanceof EncodedChangeset ? changeset.problem : null;
    if (problem !== null) return problem;
    const { seqs } = changeset;
    let previous: ColumnChange | null = null;
    for (const change of changeset.changes) {
      if (change.seq < seqs.start || change.seq > seqs.end)
        return "a change's seq is outside the changeset's seq range";
      const reason = malformedReason(change, previous);
      if (reason !== null) return reason;
      previous = change;
    }
    return this.#isSynced || this.#context.mergeFilter.admits(changeset.changes)
      ? null
      : NEEDS_SYNC;
  }

  #merge(
    source: Pick<FullChangeset, "actorId" | "version" | "lastSeq" | "ts">,
    changes: readonly ColumnChange[],
  ): OutcomeRecord {
    const { actorId, version, lastSeq, ts } = source;
    this.#context.deferred.clearTruncated(actorId, { start: version, end: version });
    const rowsChanged = this.#merger.merge({ actorId, version, lastSeq, ts }, changes);
    this.#context.ledger.bookkeeping.recordComplete(actorId, { start: version, end: version });
    return { kind: "applied", rowsChanged, reason: "" };
  }

  /**
   * Buffers the changes of a partially received version. If a change arrives twice, the first copy
   * wins.
   */
  #buffer(changeset: FullChangeset): void {
    const actor = actorBytes(changeset.actorId);
    const version = BigInt(changeset.version);
    for (const change of changeset.changes) {
      const { table, pk, cid, val } = change;
      const numbers = [
        BigInt(change.colVersion),
        version,
        actor,
        BigInt(change.seq),
        BigInt(change.cl),
      ];
      this.#statements.insertBuffered.run(table, pk, cid, val, ...numbers);
    }
  }

  #mergeBuffered(changeset: FullChangeset): OutcomeRecord {
    const { actorId, version } = changeset;
    const partial = this.#context.ledger.bookkeeping.partial(actorId, version);
    const { lastSeq, ts } = partial ?? changeset;
    const changes = readBuffered(this.#statements.buffered, { actorId, version });
    this.#context.hooks.progressed?.();
    return this.#merge({ actorId, version, lastSeq, ts }, changes);
  }
}

/** Returns the buffered changes of a partially received version, sorted by `seq`. */
export function readBuffered(
  statement: BufferedStatement,
  source: { readonly actorId: ActorId; readonly version: number },
): ColumnChange[] {
  const rows = statement.all(actorBytes(source.actorId), BigInt(source.version));
  return rows.map((row) => ({
    table: row.table,
    pk: new Uint8Array(row.pk),
    cid: row.cid,
    val: row.val,
    colVersion: Number(row.col_version),
    seq: Number(row.seq),
    cl: Number(row.cl),
  }));
}

/** Prepares the statement for `readBuffered`. */
export function prepareBuffered(database: Database.Database): BufferedStatement {
  return database.prepare<[Uint8Array, bigint], BufferedRow>(
    'SELECT "table", pk, cid, val, col_version, seq, cl FROM __corro_buffered_changes' +
      " WHERE site_id = ? AND db_version = ? ORDER BY seq",
  );
}

type BufferedStatement = Database.Statement<[Uint8Array, bigint], BufferedRow>;

interface BufferedRow {
  readonly table: string;
  readonly pk: Uint8Array;
  readonly cid: string;
  readonly val: ColumnChange["val"];
  readonly col_version: bigint;
  readonly seq: bigint;
  readonly cl: bigint;
}

function refused(reason: string): OutcomeRecord {
  return { kind: "refused", rowsChanged: 0, reason };
}

const BUFFERED: OutcomeRecord = { kind: "buffered", rowsChanged: 0, reason: "" };
const KNOWN: OutcomeRecord = { kind: "known", rowsChanged: 0, reason: "" };
/**
 * Multiple of the time budget at which a slice is counted as over budget. A small overrun is
 * normal, because a slice always finishes its last changeset.
 */
const OVERSHOOT = 1.5;

type Statements = ReturnType<typeof prepareStatements>;

function prepareStatements(database: Database.Database) {
  return {
    begin: database.prepare("BEGIN IMMEDIATE"),
    commit: database.prepare("COMMIT"),
    rollback: database.prepare("ROLLBACK"),
    clearSyncBit: database.prepare("SELECT crsql_internal_sync_bit(0)"),
    buffered: prepareBuffered(database),
    insertBuffered: database.prepare(
      "INSERT OR IGNORE INTO __corro_buffered_changes" +
        ' ("table", pk, cid, val, col_version, db_version,' +
        " site_id, seq, cl) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
    ),
  };
}
