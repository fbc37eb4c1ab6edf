/**
 * Makes the writes that a replica accepts before it has caught up take effect.
 *
 * cr-sqlite resolves conflicts by counting a row's writes. An empty database or an old copy has counted too
 * few, so its writes lose against older ones. This module records them, saves their results before an
 * older change is merged into the same rows, and writes those again once the replica has caught up.
 *
 * An old copy also catches up with an equally old peer. The record therefore continues after that, and is
 * used if another peer then reveals the copy, or sends further versions of its former ID.
 */
import { errorText } from "#base/errors.ts";
import { markVersioned } from "../access/write-marks.ts";
import { describeRow } from "../../core/collection/audit.ts";
import { REPUBLISHED_TS_MARK } from "../../core/collection/repair-rules.ts";
import type { RowName, TimedVersion } from "../../core/collection/storage.ts";
import { ntp64ToUnixMs, unixMsToNtp64 } from "../../core/hlc.ts";
import type { StoredCompleteness } from "../../core/recovery/completeness.ts";
import type { ActorId, LocalCommit } from "../../types.ts";
import { incompleteError, isStorageFailure, toStoreError } from "../errors.ts";
import { clockTables } from "../maintenance/empty-versions.ts";
import { quoteName } from "../sql/sql-text.ts";
import type { WriteContext } from "../store-parts.ts";
import { BlindRows } from "./blind-rows.ts";
import {
  EarlyObjects,
  timestampOf,
  yieldsToCluster,
  type EarlyObjectWrite,
} from "./early-objects.ts";
import { EarlyRows } from "./early-rows.ts";
import {
  CLEAR_EARLY_TABLES,
  CLEAR_CUMULATIVE_WRITES,
  createEarlyTables,
  makeTentative,
  markEarlierWrites,
  readCompleteness,
  readHistory,
  saveCompleteness,
  writeHistory,
  type Supersedes,
} from "./history-state.ts";
import { withTouchedRows } from "./touched-rows.ts";

/** The result of one step of `EarlyWrites.repeat`. */
interface RepeatStep {
  readonly commit: LocalCommit | null;
  /** An early write that conflicts with the cluster's data, and so cannot take effect. */
  readonly rejected: { readonly write: string; readonly reason: string } | null;
  readonly isDone: boolean;
}

export class EarlyWrites {
  readonly #context: WriteContext;
  /** Null unless early writes are recorded or waiting to be repeated. */
  #journal: { readonly objects: EarlyObjects; readonly rows: EarlyRows } | null = null;
  /** Overwritten values are saved until they have been repeated. Afterwards, writes are only recorded. */
  #phase: "saving" | "repeating" | "recording" = "saving";
  #sharedAt: bigint | null = null;
  readonly #formerActor: ActorId | undefined;
  readonly #reused: StoredCompleteness["reused"];
  #recorded = 0;
  #wasStandalone = false;
  /** Null unless the database has started empty, and none of its versions has been sent. */
  #blind: BlindRows | null = null;
  /** The rejected machine or app whose remaining rows the next step deletes. */
  #rejected: Pick<EarlyObjectWrite, "kind" | "id"> | null = null;

  constructor(context: WriteContext) {
    this.#context = context;
    this.#formerActor = readHistory(context.database, "former_actor");
    this.#reused = this.storedState.reused;
  }

  /** The actor ID that this database had when it last turned out to be an old copy. */
  get formerActor(): ActorId | undefined {
    return this.#formerActor;
  }

  /** Whether values are being saved, so that `repeat` has to be called. */
  get isSaving(): boolean {
    return this.#journal !== null && this.#phase !== "recording";
  }

  get storedState(): StoredCompleteness {
    return readCompleteness(this.#context.database);
  }

  /** Starts a run of the replica. Returns the last local version that peers may have received. */
  start(isStandalone: boolean): number {
    const { database, ledger, parts, clocks } = this.#context;
    const stored = readHistory(database, "early_writes");
    const isUnmerged = [...ledger.bookkeeping.actors()].every((one) => one === ledger.actorId);
    const head = isStandalone && isUnmerged ? 0 : ledger.bookkeeping.head(ledger.actorId);
    const withheldAfter = readHistory(database, "shared_head");
    const sharedHead = withheldAfter ?? head;
    const wasStandalone = stored === "standalone" && sharedHead === 0;
    const isStale = stored === undefined || stored === "replay" || ledger.needsVersionRecovery;
    const mode = isStandalone || wasStandalone ? "standalone" : isStale ? "replay" : "tentative";
    const isResumed = !isStandalone && readHistory(database, "early_resumes") !== undefined;
    const isEmpty = mode === "replay" && sharedHead === 0 && isUnmerged;
    const wasBlind = readHistory(database, "is_blind") !== undefined;
    const staysBlind = isResumed && wasBlind && !ledger.needsVersionRecovery;
    const isBlind = !isStandalone && (wasStandalone || isEmpty || staysBlind);
    const sharedAt = isResumed ? readHistory(database, "early_shared_at") : undefined;
    database
      .transaction(() => {
        if (stored === undefined || isStandalone)
          writeHistory(database, "joining_actor", isEmpty ? ledger.actorId : undefined);
        if (stored === undefined && isEmpty && head === 0)
          saveCompleteness(database, { cause: "empty" });
        if (isStandalone) saveCompleteness(database, { cause: "alone" });
        writeHistory(database, "is_blind", isBlind ? 1 : undefined);
        writeHistory(database, "early_resumes", undefined);
        writeHistory(database, "shared_head", sharedHead);
        writeHistory(database, "early_writes", mode);
        createEarlyTables(database);
        if (stored === "tentative" && withheldAfter === undefined)
          database.exec(CLEAR_CUMULATIVE_WRITES);
        // Patina 0.2 copies the tables into backups, where they describe another host's writes.
        if (stored === undefined || isStandalone) database.exec(CLEAR_EARLY_TABLES);
        if (isResumed) return;
        markEarlierWrites(database);
        writeHistory(database, "early_started_at", String(unixMsToNtp64(clocks.wallMs())));
      })
      .immediate();
    this.#wasStandalone = wasStandalone;
    if (sharedAt !== undefined) this.#sharedAt = BigInt(sharedAt);
    if (isBlind) this.#blind = new BlindRows(database, () => parts().tables);
    // Installing a snapshot was the first merge.
    if (isResumed) this.#blind?.mergeStarts(ledger.lastLocal);
    if (!isStandalone) {
      this.#journal = {
        objects: new EarlyObjects(database, () => parts().objects),
        rows: new EarlyRows(database, () => parts().tables),
      };
    }
    return sharedHead;
  }

  /** Records that local versions are sent from now on. `before` receives the last one that may have been. */
  share(now: bigint, before: (sharedHead: number) => void): void {
    const { database } = this.#context;
    const ts = this.#sharedAt ?? now;
    before(readHistory(database, "shared_head") ?? 0);
    const mode = readHistory(database, "early_writes");
    if (mode === "standalone") writeHistory(database, "early_writes", "replay");
    if (mode === "tentative") this.#stopSaving();
    else if (this.#journal !== null) writeHistory(database, "early_shared_at", String(ts));
    writeHistory(database, "shared_head", undefined);
    this.#sharedAt = ts;
  }

  /** Whether the replica should withhold its versions until it has caught up. See `BlindRows`. */
  get isBlind(): boolean {
    return this.#blind !== null;
  }

  /** Call this before the first version is sent. Returns whether any row has been withdrawn. */
  stopWithdrawing(): boolean {
    const hasWithdrawn = this.#blind?.hasWithdrawn ?? false;
    writeHistory(this.#context.database, "is_blind", undefined);
    this.#blind = null;
    return hasWithdrawn;
  }

  /** Call this for each successful write of an object, even if it changed nothing. */
  objectWritten(write: EarlyObjectWrite): void {
    if (this.#phase === "repeating") return this.#journal?.objects.forget(write);
    this.#journal?.objects.record(write);
    this.#prune();
  }

  /**
   * Call this for each SQL transaction that changes rows, with its local `db_version`. An old copy finds its
   * later transactions by their numbers, so only upserts have to be recorded until it has a new ID.
   */
  rowsWritten(local: number, isUpsert: boolean): void {
    const isNeeded = this.#phase === "saving" || isUpsert || this.#formerActor !== undefined;
    if (this.#phase === "repeating" || !isNeeded) return;
    this.#journal?.rows.record(local, isUpsert);
    this.#prune();
  }

  /**
   * Runs the statements of an SQL transaction. Throws `STORE_INCOMPLETE` if they leave an older value in a
   * row whose early write is still to be repeated. They may have set that value, and repeating would undo it.
   */
  protectRepeats<Value>(local: number, statements: () => Value): Value {
    const rows = this.#journal?.rows;
    const tables = rows?.savedTables ?? [];
    if (rows === undefined || tables.length === 0) return statements();
    const touched = withTouchedRows(this.#context.database, tables, statements);
    const isOlder = (ts: bigint): boolean => this.#isOlder(ts);
    if (touched.rows.some((row) => rows.restoration(row, isOlder, local) !== null))
      throw incompleteError();
    return touched.value;
  }

  /** Call this before a received version is merged into rows, or with null before a repair drops them. */
  beforeChange(version: TimedVersion | null, changes: readonly RowName[]): void {
    const isFormer = version !== null && version.actorId === this.#formerActor;
    if (this.#journal === null || (this.#phase === "recording" && !isFormer)) return;
    if (this.#phase === "recording") this.#resumeSaving();
    const { objects, rows } = this.#journal;
    const isOlder = version === null || isFormer || this.#isOlder(version.ts);
    const supersedes: Supersedes = (sharedAt) =>
      sharedAt !== null && !sharedAt.startsWith("-") && this.#supersedes(version, BigInt(sharedAt));
    const hasRows = isOlder && !rows.isEmpty;
    if (version !== null) this.#blind?.mergeStarts(this.#context.ledger.lastLocal);
    let previous: RowName | undefined;
    for (const row of changes) {
      // The columns of a row share one key object.
      if (row.pk === previous?.pk && row.table === previous.table) continue;
      previous = row;
      if (hasRows) rows.save(row, supersedes);
      if (this.#wasStandalone && version !== null && this.#withdrawUnrecorded(row)) continue;
      if (!isOlder) objects.yieldTo(row);
      else if (objects.save(row, supersedes) && version !== null) this.#blind?.withdraw(row);
    }
  }

  /** Repeats overwritten writes until one creates a version or fails, or for about `STEP_MS`. */
  repeat(ts: bigint): RepeatStep {
    const { nowMs } = this.#context.clocks;
    const deadlineMs = nowMs() + STEP_MS;
    if (this.#phase === "saving") this.#phase = "repeating";
    for (let step = this.#repeatNext(ts); step !== null; step = this.#repeatNext(ts)) {
      if (step.commit !== null || step.rejected !== null || nowMs() >= deadlineMs) return step;
    }
    this.#stopSaving();
    return { commit: null, rejected: null, isDone: true };
  }

  /** Deletes the record. Call this once `repeat` has finished, and no peer has revealed an old copy. */
  stopRecording(): void {
    const { database } = this.#context;
    database
      .transaction(() => {
        writeHistory(database, "early_writes", "none");
        writeHistory(database, "early_shared_at", undefined);
        database.exec(CLEAR_EARLY_TABLES);
      })
      .immediate();
    this.#journal = null;
  }

  #repeatNext(ts: bigint): RepeatStep | null {
    if (this.#journal === null || this.#phase === "recording") return null;
    const { objects, rows } = this.#journal;
    const { write, transact, nodeId, clocks, parts } = this.#context;
    const rejected = this.#rejected;
    const blind = this.#blind;
    if (rejected !== null && blind !== null) {
      const commit = write(ts, () =>
        rejected.kind === "apps"
          ? parts().objects.access.withdraw(rejected.id)
          : blind.deleteParts(rejected.id),
      );
      this.#rejected = null;
      return { commit, rejected: null, isDone: false };
    }
    const object = objects.next();
    if (object !== null) {
      const settle = (): void => objects.settle(object.write);
      const repeat = (): void => {
        objects.repeat(object, { nodeId, nowMs: clocks.wallMs() });
        settle();
      };
      const name = `${object.write.kind} ${JSON.stringify(object.write.id)}`;
      const step = attempt(name, () => write(timestampOf(object.write, ts), repeat), settle);
      if (step.rejected === null) return step;
      objects.remove(object.write);
      if (["machines", "apps"].includes(object.write.kind)) this.#rejected = object.write;
      return step;
    }
    const row = rows.next();
    // Republishing comes last, because it makes the other copy's values look like local writes.
    if (row === null) return this.#republishReused(ts);
    // After a commit, the next step finds that the row needs nothing more.
    const statement = rows.restoration(row, (written) => this.#isOlder(written));
    return attempt(
      describeRow(row),
      () => statement && transact(statement, ts),
      () => rows.remove(row),
    );
  }

  /**
   * Moves the rows of the other copy's next reused version into a local one, with unchanged column versions.
   * Peers that have received this copy's variant of that number would never request it again.
   */
  #republishReused(ts: bigint): RepeatStep | null {
    const { database, ledger, rewrite } = this.#context;
    const { reused } = this.storedState;
    if (reused === null) return null;
    const [next] = ledger.timesOf(reused.actorId, reused.start, 1);
    if (next === undefined || next.version > reused.end) {
      writeHistory(database, "reused_versions", undefined);
      return null;
    }
    const [found] = ledger.versionsIn(reused.actorId, { start: next.version, end: next.version });
    // An app's column must not pass for an edit by a writer without versions.
    const commit = rewrite(markVersioned(ts), (local) => {
      for (const clock of clockTables(database)) {
        const sql = `UPDATE ${quoteName(clock)} SET site_id = 0, db_version = ? WHERE db_version = ?`;
        database.prepare(sql).run(BigInt(local), BigInt(found?.local ?? -1));
      }
    });
    const rest = JSON.stringify({ ...reused, start: next.version + 1 });
    // The caller must receive the commit, so the progress is saved by the next step, which finds no rows.
    if (commit === null) writeHistory(database, "reused_versions", rest);
    return { commit, rejected: null, isDone: false };
  }

  /**
   * A standalone edge records no writes. Its objects that the cluster also has are repeated like early
   * ones, and its deletes are not, because they referred to its own objects.
   */
  #withdrawUnrecorded(row: RowName): boolean {
    if (!yieldsToCluster(row) || this.#blind?.isBlind(row) !== true) return false;
    this.#journal?.objects.adopt(row);
    this.#journal?.objects.save(row);
    this.#blind.withdraw(row);
    return true;
  }

  /**
   * A later change supersedes a write that an earlier run has sent, because this database may be a copy whose
   * original has changed the row since. A repair does too, so that a deleted row cannot return. A write from
   * after the fork yields neither to a repair nor to a reused version, which may be that same write.
   */
  #supersedes(version: TimedVersion | null, sharedAt: bigint): boolean {
    const { actorId, end = 0, forkUnixMs = Infinity } = this.#reused ?? {};
    const isAfterFork = ntp64ToUnixMs(sharedAt) > forkUnixMs;
    if (version === null) return !isAfterFork;
    const isReused = version.actorId === actorId && version.version <= end;
    return version.ts >= sharedAt && !(isAfterFork && isReused);
  }

  /** Whether a write was made without knowledge of the early ones. A republished one may be of any age. */
  #isOlder(ts: bigint): boolean {
    const isRepublished = BigInt.asUintN(32, ts) === REPUBLISHED_TS_MARK;
    return this.#sharedAt === null || ts < this.#sharedAt || isRepublished;
  }

  #prune(): void {
    if (this.#journal === null || ++this.#recorded % PRUNE_INTERVAL_WRITES !== 0) return;
    this.#journal.objects.prune();
    this.#journal.rows.prune();
  }

  #resumeSaving(): void {
    writeHistory(this.#context.database, "early_writes", "replay");
    this.#phase = "saving";
  }

  #stopSaving(): void {
    const { database } = this.#context;
    if (this.#journal === null || this.#phase === "recording") return;
    database.transaction(() => makeTentative(database)).immediate();
    this.#phase = "recording";
  }
}

/**
 * Runs a repeated write, which must call `finish` in its transaction if it can. A write that changes nothing
 * or fails is rolled back, so it is finished here.
 */
function attempt(write: string, run: () => LocalCommit | null, finish: () => void): RepeatStep {
  let step: RepeatStep;
  try {
    step = { commit: run(), rejected: null, isDone: false };
  } catch (thrown) {
    const error = toStoreError(thrown, "STORE_SQL");
    if (isStorageFailure(error)) throw error;
    step = { commit: null, rejected: { write, reason: errorText(error) }, isDone: false };
  }
  if (step.commit === null) finish();
  return step;
}

/** As long as a slice of a merge. */
const STEP_MS = 8;
const PRUNE_INTERVAL_WRITES = 100;
