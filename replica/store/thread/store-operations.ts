/**
 * The operations that other threads can request from the store thread. `StoreClient` derives the types of
 * its arguments and replies from this table, and documents each operation. Both must be plain data.
 */
import type { MessagePort } from "node:worker_threads";
import type { HostedWrite } from "#model/rows/hosted-machine.ts";
import { countRows } from "../../core/brake/delayed-rows.ts";
import type { StreamStart } from "../../core/change-stream/stream-publisher.ts";
import type { CompletenessState } from "../../core/recovery/completeness.ts";
import { EncodedChangeset } from "../../core/wire/encoded-changeset.ts";
import { deserializeValue, release, type MaybeSerialized } from "../../driver/serialized-value.ts";
import type { Changeset, LocalCommit, ReadVersionsRequest } from "../../types.ts";
import type { CommitWatch } from "../change-stream/commit-watchers.ts";
import type { FeedStart } from "../change-stream/row-updates.ts";
import type { RemovedRow } from "../collection/removed-row.ts";
import type { ApplyHooks, OutcomeRecord } from "../merge/apply.ts";
import type { SnapshotInstall } from "../snapshot/install-snapshot.ts";
import { readSnapshotFacts, usedBytes } from "../snapshot/snapshot-facts.ts";
import type { Store } from "../store.ts";
import type { HostChange } from "../write/host-records.ts";
import type { HostedObjects } from "../write/hosted-objects.ts";
import type { ListRequest, MachineDocument, ObjectKind } from "../write/objects.ts";
import type { OriginRow } from "../write/origins.ts";
import type { WriteConditions } from "../write/write-conditions.ts";
import {
  packChangesets,
  packCommit,
  packTransactionResult,
  unpackStatements,
  type PackedChangesets,
  type PackedCommit,
  type PackedStatements,
} from "./store-messages.ts";

export interface OperationContext {
  readonly store: Store;
  readonly hooks: ApplyHooks;
  /** The outcome of installing a snapshot before the store opened, or null if none was staged. */
  readonly install: SnapshotInstall | null;
  /** Buffers to transfer with the reply. An operation may append to the list. */
  readonly buffers: ArrayBuffer[];
  /** Number of other requests that are waiting. */
  readonly queued: number;
  /** Makes the thread check whether a change stream has work. */
  readonly schedule: () => void;
}

/**
 * `immediate` operations are not queued. The reply to a `durableRead` waits until all local commits have
 * been fsynced. A `versionedWrite` can share its commit with others, and may run more than once (see
 * `../write/write-batch.ts`).
 */
type Scheduling = "write" | "versionedWrite" | "read" | "durableRead" | "immediate";

export const STORE_OPERATIONS = {
  transact: operation("versionedWrite", transact),
  putObject: operation("versionedWrite", ({ store }, ...args: Parameters<Store["putObject"]>) =>
    packCommit(store.putObject(...args)),
  ),
  putMachine: operation("versionedWrite", putMachine),
  putHostedMachine: operation("versionedWrite", ({ store }, write: HostedWrite, ts: bigint) => {
    const { commit, outcome } = store.hosted.putMachine(write, ts);
    const rows = commit === null ? 0 : (commit.rowsInAll ?? countRows(commit.changesets));
    return { commit: packCommit(commit), outcome, rows };
  }),
  putLease: operation(
    "versionedWrite",
    ({ store }, ...args: Parameters<HostedObjects["putLease"]>) => ({
      commit: packCommit(store.hosted.putLease(...args).commit),
    }),
  ),
  changeHost: operation("write", ({ store }, change: HostChange, ts: bigint) => {
    const { commit, machines } = store.hosts.change(change, ts);
    return { commit: packCommit(commit), machines };
  }),
  listHostedIds: operation("read", ({ store }, host: string) => store.hosted.listIds(host)),
  patchApp: committing("versionedWrite", "patchApp"),
  deleteObject: committing("versionedWrite", "deleteObject"),
  actOnObject: committing("versionedWrite", "actOnObject"),
  applySchema: committing("write", "applySchema"),
  collect: method("write", "collect"),
  republishRows: operation("write", ({ store }, ids: readonly number[], ts: bigint) => {
    const { commit, skipped } = store.collectionStorage.removedRows.republish(ids, ts);
    return { commit: packCommit(commit), skipped };
  }),
  listRemovedRows: operation("read", ({ store }, after: number) =>
    store.collectionStorage.removedRows.list(after),
  ),
  clearRemovedRows: operation("write", ({ store }, ids: readonly number[]) =>
    store.collectionStorage.removedRows.clear(ids),
  ),
  importRemovedRow: operation("write", ({ store }, row: RemovedRow) =>
    store.collectionStorage.removedRows.import(row),
  ),
  countTombstones: method("read", "countTombstones"),
  saveOrigins: operation("write", ({ store }, rows: readonly OriginRow[]) => {
    store.saveOrigins(rows);
    return rows.map((): void => undefined);
  }),
  saveMembers: method("write", "saveMembers"),
  saveClusterId: method("write", "saveClusterId"),
  finishVersionRecovery: method("write", "finishVersionRecovery"),
  requestNewIdentity: method("write", "requestNewIdentity"),
  startHistory: operation("write", ({ store }, isStandalone: boolean) => {
    return { sharedHead: store.early.start(isStandalone), stored: store.early.storedState };
  }),
  saveCompleteness: method("write", "saveCompleteness"),
  stopWithdrawing: operation("write", ({ store }) => store.early.stopWithdrawing()),
  stopRecording: operation("write", ({ store }) => store.early.stopRecording()),
  isSavingEarlyWrites: operation("read", ({ store }) => store.early.isSaving),
  shareOwnVersions: method("write", "shareOwnVersions"),
  repeatEarlyWrites: operation("write", ({ store }, ts: bigint) => {
    const step = store.early.repeat(ts);
    return { ...step, commit: packCommit(step.commit) };
  }),
  repairBookkeeping: method("write", "repairBookkeeping"),
  readChecks: method("read", "readChecks"),
  readMachineChecks: method("read", "readMachineChecks"),
  select: method("read", "select"),
  readShapes: method("read", "readShapes"),
  readOrigins: method("read", "readOrigins"),
  readAccess: operation("read", ({ store }, appIds: readonly string[]) =>
    appIds.map((appId) => store.objects.access.read(appId, store.nodeId)),
  ),
  readContestedApps: operation("read", ({ store }) => store.objects.sweep.contestedApps()),
  loadMembers: method("read", "loadMembers"),
  checkBookkeeping: method("read", "checkBookkeeping"),
  checkRows: method("read", "checkRows"),
  getObjects: operation("read", ({ store }, keys: readonly (readonly [ObjectKind, string])[]) =>
    keys.map(([kind, id]) => store.objects.get(kind, id)),
  ),
  listObjects: operation("read", ({ store }, kind: ObjectKind, page: ListRequest) =>
    store.objects.list(kind, page),
  ),
  stats: operation("read", ({ store, queued }) => {
    store.retryAfterFailure();
    return { ...store.stats(queued), usedBytes: usedBytes(store.connection) };
  }),
  snapshotFacts: operation("read", ({ store: { connection, actorId, collector }, install }) => {
    return { ...readSnapshotFacts(connection, { actorId, horizon: collector.horizon }), install };
  }),
  greet: operation("read", ({ store }) => ({
    actorId: store.actorId,
    databaseId: store.databaseId,
    bookkeeping: store.ledger.bookkeeping.snapshot(),
    clusterId: store.clusterId,
    needsVersionRecovery: store.needsVersionRecovery,
    copyReason: store.ledger.copyReason,
    hadUncleanShutdown: store.hadUncleanShutdown,
    movedTables: store.movedTables,
    collectorView: store.collector.view,
  })),
  rejectWrites: operation("immediate", ({ store }, reason: string) => {
    store.ledger.copyReason = reason;
    return null;
  }),
  readVersions: operation("durableRead", readVersions),
  makeDurable: operation("durableRead", (): void => undefined),
  subscribe: operation(
    "immediate",
    ({ store, schedule }, port: MessagePort, start: StreamStart) => {
      store.publisher.subscribe(port, start, schedule);
      return null;
    },
  ),
  watchTable: operation("immediate", ({ store, schedule }, start: FeedStart) =>
    store.publisher.updates.add(start, schedule),
  ),
  watchCommits: operation("immediate", ({ store }, watch: CommitWatch) =>
    store.publisher.watchers.add(watch),
  ),
};

/**
 * The signature of each request. The worker implements `apply` itself, because it runs in slices, and
 * `fsync`, which is not queued.
 */
export type StoreCalls = {
  readonly [Name in keyof Operations]: Operations[Name] extends Operation<infer Args, infer Reply>
    ? { readonly args: Args; readonly reply: Reply }
    : never;
} & {
  readonly fsync: { readonly args: []; readonly reply: void };
  readonly apply: {
    readonly args: [
      packed: PackedChangesets,
      isUrgent: boolean,
      isSynced: boolean,
      isJoining: boolean,
      mayPause: boolean,
    ];
    readonly reply: OutcomeRecord[];
  };
};

export type StoreRequest = {
  [Name in keyof StoreCalls]: { readonly name: Name; readonly args: StoreCalls[Name]["args"] };
}[keyof StoreCalls];

/** A request as it is sent to the store thread. The reply has the same `id`. */
export type StoreCall = StoreRequest & { readonly id: number };

type Operations = typeof STORE_OPERATIONS;

export interface Operation<Args extends unknown[] = unknown[], Reply = unknown> {
  readonly scheduling: Scheduling;
  run(context: OperationContext, ...args: Args): Reply;
}

function operation<Args extends unknown[], Reply>(
  scheduling: Scheduling,
  run: (context: OperationContext, ...args: Args) => Reply,
): Operation<Args, Reply> {
  return { scheduling, run };
}

type Methods = {
  [
    Name in keyof Store as Store[Name] extends (...args: never[]) => unknown ? Name : never
  ]: Store[Name];
};

/** Returns an operation that calls the store's method of that name. */
function method<Name extends keyof Methods>(
  scheduling: Scheduling,
  name: Name,
): Operation<Parameters<Methods[Name]>, ReturnType<Methods[Name]>> {
  return { scheduling, run: ({ store }, ...args) => Reflect.apply(store[name], store, args) };
}

/** Like `method`, for a write whose result contains a commit, which is packed. */
function committing<Name extends "patchApp" | "deleteObject" | "actOnObject" | "applySchema">(
  scheduling: Scheduling,
  name: Name,
): Operation<
  Parameters<Store[Name]>,
  Omit<ReturnType<Store[Name]>, "commit"> & { readonly commit: PackedCommit | null }
> {
  return operation(scheduling, ({ store }, ...args) => {
    const result: ReturnType<Store[Name]> & { readonly commit: LocalCommit | null } = Reflect.apply(
      store[name],
      store,
      args,
    );
    return { ...result, commit: packCommit(result.commit) };
  });
}

function putMachine(
  { store }: OperationContext,
  machine: MachineDocument,
  ts: bigint,
  conditions?: WriteConditions,
) {
  // Read first, so that a failure cannot be reported for a write that has succeeded.
  const defaultService = store.objects.defaultServiceOf(machine.appId);
  return {
    commit: packCommit(store.putObject("machines", machine, ts, conditions)),
    defaultService,
  };
}

function transact(
  { store }: OperationContext,
  packed: MaybeSerialized<PackedStatements>,
  ts: bigint,
  timeoutMs: number,
  state: CompletenessState,
) {
  try {
    const statements = unpackStatements(deserializeValue(packed));
    return packTransactionResult(store.transact(statements, ts, timeoutMs, state));
  } finally {
    release(packed);
  }
}

function readVersions(
  { store, hooks, buffers }: OperationContext,
  request: ReadVersionsRequest,
  isEncoded: boolean,
): PackedChangesets {
  const read = store.server.read(request);
  const encode = (one: Changeset): Changeset => {
    hooks.progressed?.();
    return one.kind === "full" ? EncodedChangeset.of(one) : one;
  };
  return packChangesets(isEncoded ? read.map(encode) : read, buffers);
}
