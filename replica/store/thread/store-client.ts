/**
 * Client through which other threads use the store, the thread that owns the SQLite database. Each
 * call sends a message to the store worker and returns a promise for its reply. `changes` opens a
 * separate channel directly to the worker.
 */
import { type MessagePort, MessageChannel } from "node:worker_threads";
import { assert, errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import type { CollectorView } from "../../core/collection/collector.ts";
import { EncodedChangeset } from "../../core/wire/encoded-changeset.ts";
import type {
  ActorBookkeeping,
  ActorId,
  ApplyOutcome,
  ChangeStore,
  ChangeStreamEvent,
  Changeset,
  LocalCommit,
  ReadVersionsRequest,
  Statement,
  TransactionResult,
  Watermark,
} from "../../types.ts";
import { buffersOf, type MaybeSerialized } from "../../driver/serialized-value.ts";
import type { OutcomeRecord } from "../merge/apply.ts";
import { readChangeStream } from "../change-stream/change-stream.ts";
import type { CheckKey, CheckPage, DefinedCheck } from "../write/check-definitions.ts";
import type { CommitWatch } from "../change-stream/commit-watchers.ts";
import type {
  DocumentByKind,
  ListRequest,
  MachineDocument,
  ObjectKind,
  StoredObject,
} from "../write/objects.ts";
import { type Origin, toOriginRow } from "../write/origins.ts";
import type { WriteConditions } from "../write/write-conditions.ts";
import type { SchemaFile } from "../schema/schema-files.ts";
import type { SchemaResult } from "../store.ts";
import {
  type PackedCommit,
  type PackedOutcome,
  type PackedStatements,
  packChangesets,
  packStatements,
  unpackChangesets,
  unpackCommit,
  unpackResults,
} from "./store-messages.ts";
import { batchCalls } from "./call-batcher.ts";
import { CallPort } from "./call-port.ts";
import { ShapeCache, shapesCover } from "./shape-cache.ts";
import type { StoreCalls } from "./store-operations.ts";

/** A connection to the store worker. Calls are served in priority order, not in arrival order. */
export class StoreClient implements ChangeStore {
  readonly actorId: ActorId;
  readonly databaseId: string;
  readonly bookkeeping: ReadonlyMap<ActorId, ActorBookkeeping>;
  /** The cluster ID that was stored at connection time, or null if none had been saved. */
  readonly clusterId: number | null;
  /**
   * True if, at connection time, the replica had yet to recover its own possibly lost versions from
   * peers.
   */
  readonly needsVersionRecovery: boolean;
  /** See `Ledger.copyReason`. */
  copyReason: string | null;
  /** True if the previous run did not shut down cleanly. */
  readonly hadUncleanShutdown: boolean;
  /**
   * Built-in tables that use reserved names, as of this client's last schema change. See
   * `Store.movedTables`.
   */
  movedTables: ReadonlySet<string>;
  /** The state of tombstone collection when this client connected. */
  readonly collectorView: CollectorView;
  readonly #calls: CallPort;
  readonly #shapes = new ShapeCache((after) => this.#calls.call("readShapes", [after]));
  readonly #getObject = batchCalls((keys: (readonly [ObjectKind, string])[]) =>
    this.#calls.call("getObjects", [keys]),
  );
  /** Null unless `batchMachineWrites` has enabled waiting. */
  #batching: { readonly log: Logger } | null = null;

  private constructor(calls: CallPort, greeting: StoreCalls["greet"]["reply"]) {
    this.#calls = calls;
    this.actorId = greeting.actorId;
    this.databaseId = greeting.databaseId;
    this.bookkeeping = greeting.bookkeeping;
    this.clusterId = greeting.clusterId;
    this.needsVersionRecovery = greeting.needsVersionRecovery;
    this.copyReason = greeting.copyReason;
    this.hadUncleanShutdown = greeting.hadUncleanShutdown;
    this.movedTables = greeting.movedTables;
    this.collectorView = greeting.collectorView;
  }

  /** Creates a client from a port returned by `StoreThread.connect`. */
  static async connect(port: MessagePort): Promise<StoreClient> {
    const calls = new CallPort(port);
    return new StoreClient(calls, await calls.call("greet", []));
  }

  /**
   * Runs the statements as one transaction (see `ChangeStore.transact`). Rejects with
   * `STORE_TIMEOUT` after `timeoutMs` of execution, where 0 means no limit.
   */
  async transact(
    statements: readonly Statement[],
    ts: bigint,
    timeoutMs = 0,
  ): Promise<TransactionResult> {
    const answer = await this.transactPacked(packStatements(statements), ts, timeoutMs);
    return { ...answer, results: unpackResults(answer.results) };
  }

  /**
   * Like `transact`, but takes packed statements and leaves the results packed, which is cheaper
   * for a bulk load.
   */
  async transactPacked(
    statements: MaybeSerialized<PackedStatements>,
    ts: bigint,
    timeoutMs = 0,
    state: StoreCalls["transact"]["args"][3] = "complete",
  ): Promise<PackedOutcome> {
    const args: StoreCalls["transact"]["args"] = [statements, ts, timeoutMs, state];
    const buffers = buffersOf(statements);
    if (buffers.length === 0) return this.#withCommit(this.#calls.write("transact", args));
    this.#calls.flush();
    return this.#withCommit(this.#calls.call("transact", args, buffers));
  }

  /**
   * Merges changesets from other replicas (see `ChangeStore.apply`). Rejects only on a storage
   * failure (`STORE_FULL`, `STORE_CORRUPT`, `STORE_BUSY`). Some changesets may have been applied by
   * then, and it is safe to retry.
   *
   * `isUrgent`, used for deletes and failed health checks, gives the call priority over all queued
   * work. `isJoining` allows longer transactions. The latest call's `mayPause` decides whether queued
   * merges may pause for requests (see `MergePacer`). Encoded changesets are consumed by the call and are
   * empty afterwards.
   */
  async apply(
    changesets: readonly Changeset[],
    options: {
      readonly isUrgent?: boolean;
      readonly isSynced?: boolean;
      readonly isJoining?: boolean;
      readonly mayPause?: boolean;
    } = {},
  ): Promise<readonly ApplyOutcome[]> {
    const { isUrgent = false, isSynced = false, isJoining = false, mayPause = false } = options;
    const records = await this.#shapes.duringMerge(changesets, () => {
      const buffers: ArrayBuffer[] = [];
      const packed = packChangesets(changesets, buffers);
      for (const one of changesets) if (one instanceof EncodedChangeset) one.release();
      return this.#calls.call("apply", [packed, isUrgent, isSynced, isJoining, mayPause], buffers);
    });
    return records.map((record, index) => toOutcome(record, changesets[index]));
  }

  /**
   * Reads versions for a sync response. With `isEncoded`, full changesets are returned as
   * `EncodedChangeset` instances.
   */
  async readVersions(
    request: ReadVersionsRequest,
    { isEncoded = false } = {},
  ): Promise<readonly Changeset[]> {
    return unpackChangesets(await this.#calls.call("readVersions", [request, isEncoded]));
  }

  /**
   * Writes a complete object, such as a machine or app, in one replicated transaction, and returns
   * null if nothing changed. Writing a machine replaces all its services and checks. Rejects with
   * `STORE_OWNER` if another node owns the row, or with `STORE_OBJECT` if the document is invalid.
   */
  async putObject<Kind extends ObjectKind>(
    kind: Kind,
    document: DocumentByKind[Kind],
    ts: bigint,
    conditions?: WriteConditions,
  ): Promise<LocalCommit | null> {
    const writing = this.#calls.write("putObject", [kind, document, ts, conditions]);
    return (await this.#withCommit(writing.then((commit) => ({ commit })))).commit;
  }

  /**
   * Like `putObject`, but also returns the default service of the machine's app, and may wait for other
   * writes. See `batchMachineWrites`.
   */
  async putMachine(
    machine: MachineDocument,
    ts: bigint,
    conditions?: WriteConditions,
  ): Promise<{ commit: LocalCommit | null; defaultService: string | null }> {
    if (this.#batching !== null && this.#calls.isBatching) this.#loadShapes(this.#batching.log);
    const mayWait =
      !conditions?.dryRun &&
      this.#shapes.willWrite(machine) &&
      conditions?.takeOverFrom === undefined;
    try {
      const { commit, defaultService } = await this.#calls.write(
        "putMachine",
        [machine, ts, conditions],
        mayWait ? "mayWait" : "urgent",
      );
      return { commit: unpackCommit(commit), defaultService };
    } catch (error) {
      this.#shapes.invalidate(machine.id);
      throw error;
    }
  }

  /** Whether further calls, such as the other writes of a batch, are about to settle. */
  get hasUndeliveredReplies(): boolean {
    return this.#calls.hasUndeliveredReplies;
  }

  /**
   * Lets `putMachine` wait for the batch window during a steady stream of writes, unless the write is
   * urgent. Has no effect if the urgency of a write cannot be predicted for these `urgentColumns`.
   */
  batchMachineWrites(
    urgentColumns: Readonly<Record<string, readonly string[]>>,
    log: Logger,
  ): void {
    this.#batching = shapesCover(urgentColumns) ? { log } : null;
  }

  /** Patches an app's settings in one replicated transaction. See `ObjectStore.patchApp`. */
  async patchApp(...args: StoreCalls["patchApp"]["args"]) {
    return this.#withCommit(this.#calls.write("patchApp", args));
  }

  /**
   * Deletes an object and its dependent rows. Rejects with `STORE_OWNER` if another node owns it.
   */
  async deleteObject(...args: StoreCalls["deleteObject"]["args"]) {
    return this.#withCommit(this.#calls.write("deleteObject", args));
  }

  /**
   * Cordons a machine (closes it to new requests) or takes ownership of an object. See
   * `ObjectStore.act`.
   */
  async actOnObject(...args: StoreCalls["actOnObject"]["args"]) {
    return this.#withCommit(this.#calls.write("actOnObject", args));
  }

  /** Makes the rows of a restricted host's machine match a document. See `HostedObjects.putMachine`. */
  async putHostedMachine(...args: StoreCalls["putHostedMachine"]["args"]) {
    // The cached shapes are those of this host's machines, which the write cannot change.
    const { commit, ...result } = await this.#calls.write("putHostedMachine", args);
    return { ...result, commit: unpackCommit(commit) };
  }

  /** Stores this replica's lease on a restricted host. See `HostedObjects.putLease`. */
  async putLease(...args: StoreCalls["putLease"]["args"]) {
    return { commit: unpackCommit((await this.#calls.write("putLease", args)).commit) };
  }

  /** Expires or renews a host's rows, or deletes those of its former writers. See `HostRecords`. */
  async changeHost(...args: StoreCalls["changeHost"]["args"]) {
    return this.#withCommit(this.#calls.call("changeHost", args));
  }

  /** Makes local writes to built-in tables fail with `STORE_COPY`, until the store is opened again. */
  async rejectWrites(reason: string): Promise<void> {
    this.copyReason = reason;
    await this.#calls.call("rejectWrites", [reason]);
  }

  listHostedIds(host: string): Promise<string[]> {
    return this.#calls.call("listHostedIds", [host]);
  }

  getObject<Kind extends ObjectKind>(
    kind: Kind,
    objectId: string,
  ): Promise<StoredObject<Kind> | null> {
    return this.#getObject([kind, objectId]) as Promise<StoredObject<Kind> | null>;
  }

  listObjects<Kind extends ObjectKind>(
    kind: Kind,
    page: ListRequest,
  ): Promise<StoredObject<Kind>[]> {
    const objects: Promise<unknown> = this.#calls.call("listObjects", [kind, page]);
    return objects as Promise<StoredObject<Kind>[]>;
  }

  /** Returns the health checks of this node's machines that have a definition. */
  async readChecks(): Promise<readonly DefinedCheck[]> {
    const checks: DefinedCheck[] = [];
    let after: CheckKey | null = ["", "", ""];
    while (after !== null) {
      const page: CheckPage = await this.#calls.call("readChecks", [after]);
      checks.push(...page.checks);
      after = page.next;
    }
    return checks;
  }

  /** Like `readChecks`, but only for the given machines. */
  readonly readMachineChecks = this.#method("readMachineChecks");

  /** Returns the sources and DNS names of this node's objects. */
  readonly readOrigins = this.#method("readOrigins");

  /** Returns the rows against which a writer checks an app's access settings. */
  readonly readAccess = batchCalls((appIds: string[]) => this.#calls.call("readAccess", [appIds]));

  /** See `AccessSweep.contestedApps`. */
  readonly readContestedApps = this.#method("readContestedApps");

  readonly saveOrigin = batchCalls((origins: Origin[]) =>
    this.#calls.call("saveOrigins", [origins.map(toOriginRow)]),
  );

  /** Applies the schema files. If it rejects with `STORE_SCHEMA`, the schema is unchanged. */
  async applySchema(files: readonly SchemaFile[], ts: bigint): Promise<SchemaResult> {
    const result = await this.#withCommit(this.#calls.call("applySchema", [files, ts]));
    this.movedTables = result.movedTables;
    return result;
  }

  /** Replaces the member list that is persisted across restarts. */
  readonly saveMembers = this.#method("saveMembers");

  /** Returns the member list that was persisted by `saveMembers`. */
  readonly loadMembers = this.#method("loadMembers");

  /** Persists the cluster ID across restarts. */
  readonly saveClusterId = this.#method("saveClusterId");

  /**
   * Finishes the recovery of lost commits from peers, and allows writes again. New versions are
   * numbered above `head`, the highest version of this actor that any peer reported.
   */
  readonly finishVersionRecovery = this.#method("finishVersionRecovery");

  /** Runs one step of tombstone collection. See `Collector.run`. */
  readonly collect = this.#method("collect");

  /** See `EarlyWrites.start`. */
  readonly startHistory = this.#method("startHistory");

  /** Stores the record of `Completeness`. */
  readonly saveCompleteness = this.#method("saveCompleteness");

  /** See `Store.shareOwnVersions`. */
  readonly shareOwnVersions = this.#method("shareOwnVersions");

  /** See `readSnapshotFacts`. */
  readonly snapshotFacts = this.#method("snapshotFacts");

  /** See `EarlyWrites.stopWithdrawing`. */
  readonly stopWithdrawing = this.#method("stopWithdrawing");

  /** See `EarlyWrites.stopRecording`. */
  readonly stopRecording = this.#method("stopRecording");

  /** See `EarlyWrites.isSaving`. */
  readonly isSavingEarlyWrites = this.#method("isSavingEarlyWrites");

  /** See `EarlyWrites.repeat`. */
  async repeatEarlyWrites(ts: bigint) {
    return this.#withCommit(this.#calls.call("repeatEarlyWrites", [ts]));
  }

  /** Returns the saved rows that follow an ID, which repairs and audits have removed. */
  readonly listRemovedRows = this.#method("listRemovedRows");

  /** Inserts saved rows again in one replicated transaction, and returns those that it skipped. */
  async republishRows(ids: readonly number[], ts: bigint) {
    return this.#withCommit(this.#calls.call("republishRows", [ids, ts]));
  }

  /** Deletes the saved copies of removed rows. */
  readonly clearRemovedRows = this.#method("clearRemovedRows");

  /** Saves a row that was removed on another host. */
  readonly importRemovedRow = this.#method("importRemovedRow");

  /** Estimates the number of tombstones in the database. */
  readonly countTombstones = this.#method("countTombstones");

  /** Resolves once all earlier local commits have been fsynced. */
  readonly makeDurable = this.#method("makeDurable");

  /** Resolves once the effects of all finished calls are on the disk. Concurrent callers share a request. */
  readonly fsync = serialTask(this.#method("fsync"));

  /**
   * Makes the store assign a new actor ID (replica identity) at its next startup and republish the
   * local rows under that ID.
   */
  readonly requestNewIdentity = this.#method("requestNewIdentity");

  /**
   * Compares the in-memory record of received versions with the stored record, and with the
   * versions that have rows in `__patina_versions`.
   */
  readonly checkBookkeeping = this.#method("checkBookkeeping");

  /**
   * Compares one slice of rows with the versions listed in `__patina_versions`. The report's `next`
   * is the slice to check next.
   */
  readonly checkRows = this.#method("checkRows");

  /**
   * Rebuilds the stored record of received versions from the in-memory copy, the stored copy and
   * the rows, and returns the result.
   */
  readonly repairBookkeeping = this.#method("repairBookkeeping");

  /** See `Store.select`. */
  readonly select = this.#method("select");

  readonly stats = this.#method("stats");

  /**
   * Streams committed row changes in order, starting at the position `from`, or with a snapshot of
   * all rows if `from` is null. The reader applies backpressure: only a few batches are buffered,
   * and a reader that falls too far behind receives `reset`. Call `return`, or leave the `for
   * await` loop, to stop. Throws `STORE_CLOSED` when the store closes.
   */
  changes(options: {
    readonly from: Watermark | null;
    /** Tables to include. Defaults to all tables. */
    readonly tables?: readonly string[];
    /** See `StreamStart`. */
    readonly isReplaying?: boolean;
  }): AsyncIterableIterator<ChangeStreamEvent> {
    const { port1, port2 } = new MessageChannel();
    const { from, tables = null, isReplaying = false } = options;
    const stream = { from, tables, isReplaying, credit: STREAM_CREDIT };
    const subscribed = this.#calls.call("subscribe", [port1, stream], [port1]);
    return readChangeStream(port2, subscribed, STREAM_CREDIT);
  }

  /**
   * Notifies `watcher` of future row changes in a table, in commit order. Resolves to null if no
   * such replicated table exists. Changes to a row that has a notification pending are coalesced
   * into one.
   */
  async watchTable(table: string, watcher: TableWatcher): Promise<{ close(): void } | null> {
    const { port1, port2 } = new MessageChannel();
    // Attach the listener first, because updates can arrive before the awaited reply resumes this
    // function.
    let taken = 0;
    port2.on("message", (text: string) => {
      taken += 1;
      if (taken >= TABLE_CREDIT / 2) {
        port2.postMessage(taken);
        taken = 0;
      }
      watcher.onLines(text);
    });
    port2.on("close", () => watcher.onClose());
    const start = { table, port: port1, credit: TABLE_CREDIT };
    const isKnown = await this.#calls.call("watchTable", [start], [port1]);
    if (!isKnown) port2.close();
    return isKnown ? port2 : null;
  }

  /** Number of calls that this client has made. */
  get callCount(): number {
    return this.#calls.count;
  }

  /** Returns a handle that signals each commit. The handle can be transferred to another thread. */
  async watchCommits(): Promise<CommitWatch> {
    const { port1, port2 } = new MessageChannel();
    const isNotified = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    await this.#calls.call("watchCommits", [{ port: port1, isNotified }], [port1]);
    return { port: port2, isNotified };
  }

  /** Closes the connection. Pending calls reject with `STORE_CLOSED`. */
  close(): void {
    this.#calls.close();
  }

  #withCommit<Reply extends { readonly commit: PackedCommit | null }>(
    call: Promise<Reply>,
  ): Promise<Omit<Reply, "commit"> & { commit: LocalCommit | null }> {
    return this.#shapes.duringWrite(
      call.then((reply) => ({ ...reply, commit: unpackCommit(reply.commit) })),
    );
  }

  #loadShapes(log: Logger): void {
    this.#shapes.load()?.catch((error: unknown) => {
      const text = `could not read this host's machines, so fewer writes will share a commit: ${errorText(error)}`;
      log.debug?.("machine-shapes-not-read", text);
    });
  }

  /** Returns a function that sends its arguments to an operation, and resolves with the reply. */
  #method<Name extends keyof StoreCalls>(name: Name) {
    return (...args: StoreCalls[Name]["args"]) => this.#calls.call(name, args);
  }
}

/** Receives the change notifications for one table. */
interface TableWatcher {
  /** Receives complete lines in the format of `POST /v1/updates/{table}`. */
  onLines(text: string): void;
  /** Called once, after `close` or when the store closes. */
  onClose(): void;
}

function toOutcome(record: OutcomeRecord, changeset: Changeset | undefined): ApplyOutcome {
  assert(changeset !== undefined, "every outcome must have a matching changeset");
  const { kind, rowsChanged, reason } = record;
  if (kind === "applied") return { kind, changeset, rowsChanged };
  if (kind === "refused") return { kind, changeset, reason };
  if (kind === "known") return { kind, changeset };
  assert(changeset.kind === "full", "only full changesets can be buffered");
  return { kind, changeset };
}

/**
 * Maximum number of batches in flight to a change stream reader. It is enough to keep the reader
 * busy while using little memory.
 */
const STREAM_CREDIT = 16;
/** Maximum number of messages in flight to a table watcher. Most messages are a single line. */
const TABLE_CREDIT = 64;
