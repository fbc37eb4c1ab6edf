/**
 * Implements the admin socket's commands on top of the replica's state machine and store. All store
 * operations go through the store client, so they are queued with the store's other work.
 */
import { errorText, type PatinaError } from "#base/errors.ts";
import { RUNNING_BUILD } from "#base/running-build.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import { missingSeqs } from "../core/bookkeeping/bookkeeping.ts";
import { CHUNK_BYTES_DEFAULT } from "../core/wire/chunker.ts";
import type { FullChangeset } from "../types.ts";
import { checkConsistency } from "../driver/monitors/consistency-check.ts";
import type { ReplicaDriver } from "../driver/replica-driver.ts";
import { schemaChangeText } from "../store/schema/schema-change.ts";
import type { SchemaFile } from "../store/schema/schema-files.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import type { SubscriptionThread } from "../subscriptions/subscription-thread.ts";
import type { AdminRequest, QuarantineRequest, RemovedRequest } from "./admin-messages.ts";
import type { AdminNote } from "./admin-server.ts";
import {
  listedSubscription,
  memberView,
  membershipStateView,
  partialView,
  subscriptionView,
  syncStateView,
  treeView,
} from "./admin-views.ts";
import { adminError } from "./errors.ts";

/** The queries that admin commands send to the edge. */
export type AdminEdgeQuery =
  | { readonly kind: "routes"; readonly limit: number; readonly after: string | null }
  | { readonly kind: "explain"; readonly host: string }
  /** Returns an `Http3Status`, or null on an agent. */
  | { readonly kind: "http3" }
  /** Inspects or changes the quarantine. For an unknown `id`, the response has a `problem` field. */
  | QuarantineRequest;

/** The state of an edge's HTTP/3 listener. */
export type Http3Status =
  | { readonly state: "off" | "starting" }
  | { readonly state: "serving"; readonly threads: number }
  | { readonly state: "unavailable"; readonly reason: string };

export type DiagnosisQuery = Omit<Extract<AdminRequest, { kind: "edgeExplain" }>, "kind">;

/** Services of the enclosing process that some admin commands need. */
export interface AdminProcessServices {
  /** Controls the log level of all threads. `set` throws `ADMIN_REFUSED` for an invalid level. */
  readonly log: { set(filter: string): void; reset(): void };
  /**
   * Queries the edge. Resolves with null if an agent is asked for routes, and rejects on timeout.
   */
  readonly edge: (question: AdminEdgeQuery) => Promise<unknown>;
  /** Returns the problems of sources and app settings, or those that may affect a route. */
  readonly problems?: (route?: {
    readonly host: string;
    readonly app: string | null;
  }) => Promise<unknown>;
  /** Returns the current conditions of this host. */
  readonly conditions?: () => unknown;
  /** Predicts a request and checks each of its steps. Resolves with undefined if this host cannot. */
  readonly explain?: (query: DiagnosisQuery) => Promise<unknown>;
  /** Returns the state of a restricted host's connection to a member, or undefined on other hosts. */
  readonly uplink?: () => unknown;
  /** Returns the restricted hosts of this member's cluster. */
  readonly restrictedHosts?: () => unknown;
  /** Returns the sessions of the cluster's outbound-only hosts. */
  readonly outboundHosts?: () => Promise<unknown> | undefined;
  /** Returns the hosts that have been down for a long time. */
  readonly goneHosts?: () => unknown;
  /** Starts machines for an edge process that an upgrade has replaced. */
  readonly forwardWake?: (body: unknown) => Promise<unknown>;
  /** Returns the current fault of this host's disks, or null. */
  readonly diskFault?: () => { readonly text: string; readonly isStalled: boolean } | null;
  /** Reads the schema files again from disk. */
  readonly readSchema: () => readonly SchemaFile[];
}

export interface AdminContext extends AdminProcessServices {
  readonly subscriptions: Pick<SubscriptionThread, "views">;
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  readonly store: StoreClient;
  /** Returns the same status as `GET /v1/status`. */
  readonly status: () => unknown;
  /** Returns a hybrid logical clock timestamp for a local transaction. */
  readonly stamp: () => bigint;
}

/** Executes one admin request. Throws `ADMIN_REFUSED` or a store error. */
export async function* performAdmin(
  context: AdminContext,
  request: AdminRequest,
): AsyncGenerator<AdminNote, void> {
  const { core, driver, log } = context;
  switch (request.kind) {
    case "ping":
      return;
    case "status":
      yield json(await statusOf(context));
      return;
    case "enableCollection":
      if (core.collection?.status.state === "disabled") {
        throw refusal("replica.tombstone_retention_secs is 0 on this host; remove that setting");
      }
      driver.run({ kind: "collection", input: { kind: "enable" } });
      return;
    case "syncGenerate":
      yield note("generating sync state");
      yield json(syncStateView(core.bookkeeping, core.swim.self.id));
      return;
    case "members":
      for (const member of core.swim.members) yield json(memberView(member, core.rings));
      return;
    case "membershipStates":
      for (const member of core.swim.records) yield json(membershipStateView(member));
      return;
    case "rejoin":
      driver.run({ kind: "rejoin" });
      yield note("rejoined the cluster with a renewed identity");
      return;
    case "setClusterId":
      yield* setClusterId(context, request.clusterId);
      return;
    case "actorVersion":
      if (core.bookkeeping.head(request.actorId) === 0) {
        throw refusal(`unknown actor id: ${request.actorId}`);
      }
      yield json(await versionOf(context, request));
      return;
    case "processBufferedChanges":
      yield* processBuffered(context, request);
      return;
    case "acceptLoss":
      return yield note(await acceptLoss(context));
    case "reconcileGaps":
      yield* reconcileGaps(context);
      return;
    case "checkBookieConsistency":
      yield* checkBookkeeping(context);
      return;
    case "reload":
      yield note(await reloadSchema(context));
      return;
    case "schemaApply":
      yield note(await reloadSchema({ ...context, readSchema: () => request.files }));
      return;
    case "reloadDicts":
      yield* reloadDictionaries(context);
      return;
    case "logSet":
      log.set(request.filter);
      yield note(`log level set to ${request.filter}`);
      return;
    case "logReset":
      log.reset();
      yield note("log level reset to the configured value");
      return;
    case "subsList":
    case "subsInfo":
      yield json(await subscriptionsOf(context, request));
      return;
    case "plumtreeStats":
      yield json(treeView(core.broadcast));
      return;
    case "edgeRoutes":
    case "edgeExplain":
    case "quarantine":
      return yield json(await queryEdge(context, request));
    case "forwardWake":
      return yield json(await forwardWake(context, request.body));
    default:
      yield json(await handleRemoved(context, request));
  }
}

/**
 * Returns the replica status with store statistics, the quarantine and the state of HTTP/3. If the
 * main thread does not respond, the last two have a `problem` field instead. If the disk stalls, the
 * parts that need the store are omitted.
 */
async function statusOf(context: AdminContext): Promise<unknown> {
  const { status, diskFault = () => null } = context;
  const stalled = Promise.withResolvers<object>();
  const timer = setInterval(() => {
    if (diskFault()?.isStalled === true) stalled.resolve(status() as object);
  }, DISK_POLL_MS);
  try {
    const known = await Promise.race([completeStatusOf(context), stalled.promise]);
    const disk = diskFault()?.text ?? null;
    return { ...known, build: RUNNING_BUILD, disk, conditions: context.conditions?.() };
  } finally {
    clearInterval(timer);
  }
}

const DISK_POLL_MS = 250;

async function completeStatusOf(context: AdminContext): Promise<object> {
  const { status, store, edge, core } = context;
  const query = (question: AdminEdgeQuery): Promise<unknown> =>
    edge(question).catch((error: unknown) => ({ problem: errorText(error) }));
  const [quarantine, http3, problems, outboundHosts] = await Promise.all([
    query({ kind: "quarantine", action: "list", id: "" }),
    query({ kind: "http3" }),
    context.problems?.(),
    context.outboundHosts?.(),
  ]);
  const collection = { ...core.collection?.status, tombstones: await store.countTombstones() };
  return {
    ...(status() as object),
    store: await store.stats(),
    quarantine,
    collection,
    http3,
    problems,
    uplink: context.uplink?.(),
    restrictedHosts: context.restrictedHosts?.(),
    outboundHosts,
    goneHosts: context.goneHosts?.(),
  };
}

async function forwardWake(context: AdminContext, body: unknown): Promise<unknown> {
  if (context.forwardWake === undefined) throw refusal("only an edge forwards wake requests");
  return await context.forwardWake(body);
}

async function acceptLoss({ core, driver }: AdminContext): Promise<string> {
  if (driver.history.isComplete) return "this replica is complete, so nothing has changed";
  if (core.syncClient.snapshots.phase === "fetching")
    throw refusal(
      "this replica is still trying to fetch a snapshot; see patina status, and retry later",
    );
  await driver.history.acceptLoss();
  return "this replica is treated as complete; it still fetches the missing rows if they return";
}

async function handleRemoved(context: AdminContext, request: RemovedRequest): Promise<unknown> {
  const { store, driver, stamp } = context;
  if (request.kind === "removedList") return store.listRemovedRows(request.after);
  if (request.kind === "removedPublish") {
    const { commit, skipped } = await store.republishRows(request.ids, stamp());
    if (commit !== null) driver.committed(commit);
    return skipped;
  }
  if (request.kind === "removedImport") await store.importRemovedRow(request.row);
  else await store.clearRemovedRows(request.ids);
  return null;
}

function* reloadDictionaries({ driver }: AdminContext): Generator<AdminNote> {
  const { loaded, problems } = driver.zstd.reload();
  for (const problem of problems) yield note(problem);
  yield note(`compression dictionaries loaded: ${loaded}`);
}

async function* setClusterId(context: AdminContext, clusterId: number): AsyncGenerator<AdminNote> {
  yield note(`setting new cluster id: ${clusterId}`);
  await context.store.saveClusterId(clusterId);
  context.driver.run({ kind: "changeCluster", clusterId });
}

/** Returns the state of a version in Corrosion's format, or null if the version is unknown. */
async function versionOf(
  { core, store }: AdminContext,
  place: { readonly actorId: string; readonly version: number },
): Promise<unknown> {
  const { actorId, version } = place;
  const partial = core.bookkeeping.partial(actorId, version);
  if (partial !== undefined) return partialView(partial);
  const versions = { start: version, end: version };
  if (version === 0 || !core.bookkeeping.contains(actorId, versions)) return null;
  const need = { kind: "full", versions } as const;
  const changesets = await store.readVersions({ actorId, need, chunkBytes: CHUNK_BYTES_DEFAULT });
  const last = changesets.findLast((one) => one.kind === "full");
  // Later versions have overwritten all of this version's changes.
  if (last === undefined) return "cleared";
  return { current: { db_version: version, last_seq: last.lastSeq } };
}

/** Merges a fully buffered version, as the arrival of its last chunk normally does. */
async function* processBuffered(
  context: AdminContext,
  place: { readonly actorId: string; readonly version: number },
): AsyncGenerator<AdminNote> {
  const { core, store, driver } = context;
  const { actorId, version } = place;
  const partial = core.bookkeeping.partial(actorId, version);
  if (partial === undefined) throw refusal(`nothing is buffered for version ${version}`);
  const missing = missingSeqs(partial);
  if (missing.length > 0) {
    const ranges = missing.map(({ start, end }) => `${start}-${end}`).join(", ");
    throw refusal(`version ${version} is missing seqs ${ranges}; sync will fetch them`);
  }
  const { lastSeq, ts } = partial;
  // Apply an empty chunk for sequence number 0. The version is already complete, so this makes the
  // store merge its buffered changes.
  const seqs = { start: 0, end: 0 };
  const again: FullChangeset = { kind: "full", actorId, version, changes: [], seqs, lastSeq, ts };
  const [outcome] = await store.apply([again]);
  if (outcome === undefined || outcome.kind === "refused") {
    throw refusal(`version ${version} cannot be merged: ${outcome?.reason ?? "no outcome"}`);
  }
  core.bookkeeping.follow(outcome);
  driver.run({ kind: "tick" });
  const rows = outcome.kind === "applied" ? outcome.rowsChanged : 0;
  yield note(`processed version ${version} of ${actorId}: rows changed: ${rows}`);
}

async function* reconcileGaps(context: AdminContext): AsyncGenerator<AdminNote> {
  const { core, store, driver } = context;
  yield note(
    "reconciling gaps between the in-memory bookkeeping, the stored bookkeeping and the rows",
  );
  const { repairs, bookkeeping } = await store.repairBookkeeping();
  for (const { actorId, gapsDeleted, gapsInserted, bufferedDropped } of repairs) {
    const dropped = bufferedDropped > 0 ? `, buffered versions dropped: ${bufferedDropped}` : "";
    yield note(
      `reconciled ${actorId} (deleted: ${gapsDeleted}, inserted: ${gapsInserted}${dropped})`,
    );
  }
  core.bookkeeping.load(bookkeeping);
  driver.run({ kind: "tick" });
}

async function* checkBookkeeping(context: AdminContext): AsyncGenerator<AdminNote> {
  const { store } = context;
  yield note(
    "comparing the in-memory bookkeeping with the stored bookkeeping, and both with the rows",
  );
  const { report, findings, isConsistent: ok } = await checkConsistency(store);
  const { mismatched, onlyInMemory, onlyInDatabase } = report;
  yield json({
    ok,
    in_memory_actors: report.inMemoryActors,
    db_actors: report.databaseActors,
    value_mismatch_actors: mismatched,
    only_in_memory_actors: onlyInMemory,
    only_in_db_actors: onlyInDatabase,
    findings,
  });
  if (ok) return;
  throw refusal(
    `bookie mismatch: value_mismatch=${mismatched.length},` +
      ` only_in_memory=${onlyInMemory.length}, only_in_db=${onlyInDatabase.length},` +
      ` findings=${findings.length}; run patina sync reconcile-gaps to repair the bookkeeping`,
  );
}

/** Reapplies the schema files atomically and returns a summary. Throws `STORE_SCHEMA`. */
export async function reloadSchema(
  context: Pick<AdminContext, "core" | "store" | "driver" | "readSchema" | "stamp">,
): Promise<string> {
  const { core, store, driver } = context;
  const files = context.readSchema();
  const { change, commit, bookkeeping } = await store.applySchema(files, context.stamp());
  if (commit !== null) driver.committed(commit);
  if (bookkeeping !== null) {
    core.bookkeeping.load(bookkeeping);
    driver.run({ kind: "tick" });
  }
  return schemaChangeText(files.length, change);
}

async function subscriptionsOf(
  context: AdminContext,
  request: Extract<AdminRequest, { kind: "subsList" | "subsInfo" }>,
): Promise<unknown> {
  const { subscriptions } = context;
  if (request.kind === "subsList") {
    const all = await subscriptions.views({ hash: null, id: null });
    return all.map(listedSubscription);
  }
  const { hash, id } = request;
  if (hash === null && id === null) throw refusal("specify hash or id for subscription");
  const [found] = await subscriptions.views({ hash, id });
  if (found === undefined) throw refusal("unknown subscription hash or id");
  return subscriptionView(found);
}

async function queryEdge(
  { edge, problems, explain }: AdminContext,
  request: Extract<AdminRequest, { kind: "edgeRoutes" | "edgeExplain" | "quarantine" }>,
): Promise<unknown> {
  if (request.kind === "quarantine") return await edge(request);
  const answer =
    request.kind === "edgeRoutes"
      ? await edge({ kind: "routes", limit: request.limit, after: request.after ?? null })
      : ((await explain?.(request)) ?? (await edge({ kind: "explain", host: request.host })));
  if (answer === null)
    throw refusal("this replica is an agent and has no routing table; run this command on an edge");
  if (request.kind === "edgeRoutes") return answer;
  const route = answer as { readonly host: string; readonly app: string | null };
  return { ...route, problems: await problems?.(route) };
}

function json(value: unknown): AdminNote {
  return { kind: "json", value };
}

function note(msg: string): AdminNote {
  return { kind: "log", msg };
}

function refusal(text: string): PatinaError {
  return adminError("ADMIN_REFUSED", text);
}
