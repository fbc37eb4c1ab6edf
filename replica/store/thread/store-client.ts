/**
 * Client through which other threads use the store, the thread that owns the SQLite database. Each
 * call sends a message to the store worker and returns a promise for its reply. `changes` opens a
 * separate channel directly to the worker.
 */
import { type MessagePort, MessageChannel } from "node:worker_threads";
import { CallChannel } from "#base/call-channel.ts";
import { assert } from "#base/errors.ts";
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
import type {
  BookkeepingRepair,
  BookkeepingReport,
  RowSlice,
  RowsReport,
} from "../maintenance/bookkeeping-check.ts";
import { readChangeStream } from "../change-stream/change-stream.ts";
import type { CheckKey, CheckPage, DefinedCheck } from "../write/check-definitions.ts";
import type { CommitWatch } from "../change-stream/commit-watchers.ts";
import { recordToError, storeError } from "../errors.ts";
import type {
  DocumentByKind,
  ListRequest,
  ObjectKind,
  StoredObject,
  SettingsSwap,
  SwapResult,
} from "../write/objects.ts";
import type { ObjectAction, WriteConditions } from "../write/write-conditions.ts";
import type { Origin } from "../write/origins.ts";
import type { SchemaFile } from "../schema/schema-files.ts";
import type { SchemaResult, StoreStats } from "../store.ts";
import {
  type Greeting,
  type MemberRecord,
  type PackedTransactionResult,
  type PackedChangesets,
  type PackedCommit,
  type PackedOutcome,
  type PackedStatements,
  type StoreReply,
  type StoreRequest,
  packChangesets,
  packStatements,
  unpackChangesets,
  unpackCommit,
  unpackResults,
} from "./store-messages.ts";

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
  /** True if the previous run did not shut down cleanly. */
  readonly hadUncleanShutdown: boolean;
  /**
   * Built-in tables that use reserved names, as of this client's last schema change. See
   * `Store.movedTables`.
   */
  movedTables: ReadonlySet<string>;
  readonly #calls: CallPort;

  private constructor(calls: CallPort, greeting: Greeting) {
    this.#calls = calls;
    this.actorId = greeting.actorId;
    this.databaseId = greeting.databaseId;
    this.bookkeeping = greeting.bookkeeping;
    this.clusterId = greeting.clusterId;
    this.needsVersionRecovery = greeting.needsVersionRecovery;
    this.hadUncleanShutdown = greeting.wasCut;
    this.movedTables = greeting.movedTables;
  }

  /** Creates a client from a port returned by `StoreThread.connect`. */
  static async connect(port: MessagePort): Promise<StoreClient> {
    const calls = new CallPort(port);
    return new StoreClient(calls, await calls.call<Greeting>({ kind: "greet" }));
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
  ): Promise<PackedOutcome> {
    const buffers = buffersOf(statements);
    const request: StoreRequest = { kind: "transact", statements, ts, timeoutMs };
    const answer = await this.#calls.call<PackedTransactionResult>(request, buffers);
    return { ...answer, commit: unpackCommit(answer.commit) };
  }

  /**
   * Merges changesets from other replicas (see `ChangeStore.apply`). Rejects only on a storage
   * failure (`STORE_FULL`, `STORE_CORRUPT`, `STORE_BUSY`). Some changesets may have been applied by
   * then, and it is safe to retry.
   *
   * `isUrgent`, used for deletes and failed health checks, gives the call priority over all queued
   * work. Encoded changesets are consumed by the call and are empty afterwards.
   */
  async apply(
    changesets: readonly Changeset[],
    options: { readonly isUrgent?: boolean } = {},
  ): Promise<readonly ApplyOutcome[]> {
    const buffers: ArrayBuffer[] = [];
    const packed = packChangesets(changesets, buffers);
    for (const one of changesets) if (one instanceof EncodedChangeset) one.release();
    const request = { kind: "apply", packed, isUrgent: options.isUrgent ?? false } as const;
    const records = await this.#calls.call<OutcomeRecord[]>(request, buffers);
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
    const call: StoreRequest = { kind: "readVersions", request, isEncoded };
    const packed = await this.#calls.call<PackedChangesets>(call);
    return unpackChangesets(packed);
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
    const request: StoreRequest = { kind: "putObject", objectKind: kind, document, conditions, ts };
    return unpackCommit(await this.#calls.call<PackedCommit | null>(request));
  }

  /** Patches an app's settings in one replicated transaction. See `ObjectStore.patchApp`. */
  async patchApp(
    appId: string,
    patch: SettingsSwap,
    ts: bigint,
  ): Promise<{ commit: LocalCommit | null; result: SwapResult }> {
    const request: StoreRequest = { kind: "patchApp", appId, patch, ts };
    const answer = await this.#calls.call<{ commit: PackedCommit | null; result: SwapResult }>(
      request,
    );
    return { result: answer.result, commit: unpackCommit(answer.commit) };
  }

  /**
   * Deletes an object and its dependent rows. Rejects with `STORE_OWNER` if another node owns it.
   */
  async deleteObject(
    kind: ObjectKind,
    objectId: string,
    ts: bigint,
    conditions?: WriteConditions,
  ): Promise<{ commit: LocalCommit | null; existed: boolean }> {
    return await this.#change({ kind: "deleteObject", objectKind: kind, objectId, conditions, ts });
  }

  /**
   * Cordons a machine (closes it to new requests) or takes ownership of an object. See
   * `ObjectStore.act`.
   */
  async actOnObject(
    action: ObjectAction,
    ts: bigint,
    conditions?: WriteConditions,
  ): Promise<{ commit: LocalCommit | null; existed: boolean }> {
    return await this.#change({ kind: "actOnObject", action, conditions, ts });
  }

  async #change(request: StoreRequest): Promise<{ commit: LocalCommit | null; existed: boolean }> {
    const answer = await this.#calls.call<{ commit: PackedCommit | null; existed: boolean }>(
      request,
    );
    return { existed: answer.existed, commit: unpackCommit(answer.commit) };
  }

  getObject<Kind extends ObjectKind>(
    kind: Kind,
    objectId: string,
  ): Promise<StoredObject<Kind> | null> {
    return this.#calls.call({ kind: "getObject", objectKind: kind, objectId });
  }

  listObjects<Kind extends ObjectKind>(
    kind: Kind,
    page: ListRequest,
  ): Promise<StoredObject<Kind>[]> {
    return this.#calls.call({ kind: "listObjects", objectKind: kind, page });
  }

  /** Returns the health checks of this node's machines that have a definition. */
  async readChecks(): Promise<readonly DefinedCheck[]> {
    const checks: DefinedCheck[] = [];
    let after: CheckKey | null = ["", "", ""];
    while (after !== null) {
      const page: CheckPage = await this.#calls.call({ kind: "readChecks", after });
      checks.push(...page.checks);
      after = page.next;
    }
    return checks;
  }

  /** Returns the sources and DNS names of this node's objects. */
  readOrigins(): Promise<readonly Origin[]> {
    return this.#calls.call({ kind: "readOrigins" });
  }

  async saveOrigin(origin: Origin): Promise<void> {
    await this.#calls.call({ kind: "saveOrigin", origin });
  }

  /** Applies the schema files. If it rejects with `STORE_SCHEMA`, the schema is unchanged. */
  async applySchema(files: readonly SchemaFile[], ts: bigint): Promise<SchemaResult> {
    const request: StoreRequest = { kind: "applySchema", files, ts };
    const answer = await this.#calls.call<
      Omit<SchemaResult, "commit"> & { commit: PackedCommit | null }
    >(request);
    this.movedTables = answer.movedTables;
    return { ...answer, commit: unpackCommit(answer.commit) };
  }

  /** Replaces the member list that is persisted across restarts. */
  saveMembers(members: readonly MemberRecord[]): Promise<void> {
    return this.#calls.call({ kind: "saveMembers", members });
  }

  /** Returns the member list that was persisted by `saveMembers`. */
  loadMembers(): Promise<MemberRecord[]> {
    return this.#calls.call({ kind: "loadMembers" });
  }

  /** Persists the cluster ID across restarts. */
  saveClusterId(clusterId: number): Promise<void> {
    return this.#calls.call({ kind: "saveClusterId", clusterId });
  }

  /**
   * Finishes the recovery of lost commits from peers, and allows writes again. New versions are
   * numbered above `head`, the highest version of this actor that any peer reported.
   */
  finishVersionRecovery(head: number): Promise<void> {
    return this.#calls.call({ kind: "settleOwnVersions", head });
  }

  /** Resolves once all earlier local commits have been fsynced. */
  makeDurable(): Promise<void> {
    return this.#calls.call({ kind: "makeDurable" });
  }

  /**
   * Makes the store assign a new actor ID (replica identity) at its next startup and republish the
   * local rows under that ID.
   */
  requestNewIdentity(): Promise<void> {
    return this.#calls.call({ kind: "requestNewIdentity" });
  }

  /**
   * Compares the in-memory record of received versions with the stored record, and with the
   * versions that have rows in `__patina_versions`.
   */
  checkBookkeeping(): Promise<BookkeepingReport> {
    return this.#calls.call({ kind: "checkBookkeeping" });
  }

  /**
   * Compares one slice of rows with the versions listed in `__patina_versions`. The report's `next`
   * is the slice to check next.
   */
  checkRows(slice: RowSlice): Promise<RowsReport> {
    return this.#calls.call({ kind: "checkRows", slice });
  }

  /**
   * Rebuilds the stored record of received versions from the in-memory copy, the stored copy and
   * the rows, and returns the result.
   */
  repairBookkeeping(): Promise<{
    repairs: BookkeepingRepair[];
    bookkeeping: ReadonlyMap<ActorId, ActorBookkeeping>;
  }> {
    return this.#calls.call({ kind: "repairBookkeeping" });
  }

  stats(): Promise<StoreStats> {
    return this.#calls.call({ kind: "stats" });
  }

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
  }): AsyncIterableIterator<ChangeStreamEvent> {
    const { port1, port2 } = new MessageChannel();
    const stream = { from: options.from, tables: options.tables ?? null, credit: STREAM_CREDIT };
    const request: StoreRequest = { kind: "subscribe", port: port1, stream };
    const subscribed = this.#calls.call<null>(request, [port1]);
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
    const request: StoreRequest = { kind: "watchTable", table, port: port1, credit: TABLE_CREDIT };
    const isKnown = await this.#calls.call<boolean>(request, [port1]);
    if (!isKnown) port2.close();
    return isKnown ? port2 : null;
  }

  /** Returns a handle that signals each commit. The handle can be transferred to another thread. */
  async watchCommits(): Promise<CommitWatch> {
    const { port1, port2 } = new MessageChannel();
    const isNotified = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    await this.#calls.call<null>({ kind: "watch", port: port1, isNotified }, [port1]);
    return { port: port2, isNotified };
  }

  /** Closes the connection. Pending calls reject with `STORE_CLOSED`. */
  close(): void {
    this.#calls.close();
  }
}

/** Receives the change notifications for one table. */
export interface TableWatcher {
  /** Receives complete lines in the format of `POST /v1/updates/{table}`. */
  onLines(text: string): void;
  /** Called once, after `close` or when the store closes. */
  onClose(): void;
}

/** Calls to the store worker over one port. The port keeps the thread alive only during a call. */
class CallPort {
  readonly #port: MessagePort;
  readonly #channel = new CallChannel<StoreRequest, unknown, MessagePort | ArrayBuffer>({
    send: (id, request, transfer) => {
      this.#port.postMessage({ id, request }, [...transfer]);
      if (this.#channel.pendingCount === 1) this.#port.ref();
    },
  });

  constructor(port: MessagePort) {
    this.#port = port;
    port.on("message", (reply: StoreReply) => this.#onReply(reply));
    port.on("close", () => this.#channel.close(closedError));
    port.unref();
  }

  call<Value>(request: StoreRequest, transfer?: (MessagePort | ArrayBuffer)[]): Promise<Value> {
    return this.#channel.call(request, transfer) as Promise<Value>;
  }

  close(): void {
    this.#port.close();
    this.#channel.close(closedError);
  }

  #onReply(reply: StoreReply): void {
    const wasPending =
      reply.kind === "done"
        ? this.#channel.resolve(reply.id, reply.value)
        : this.#channel.reject(reply.id, recordToError(reply.error));
    assert(wasPending, "a reply must match a pending call");
    if (this.#channel.pendingCount === 0) this.#port.unref();
  }
}

function closedError(): Error {
  return storeError("STORE_CLOSED", "the store is closed");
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
