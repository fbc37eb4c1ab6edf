/**
 * The state machine of tombstone collection. It starts epochs, fetches the horizons of peers that
 * are ahead, runs repairs and audits, and paces purges. The store's `Collector` performs each step. See
 * docs/internals/decisions/0050-collect-tombstones-behind-a-horizon.md.
 *
 * One task runs at a time, and the ordering rules of the protocol rest on that:
 * - The horizon changes only between sync rounds, so a synced changeset is merged under the horizon
 *   that its server had.
 * - The sync server's sessions are aborted after the horizon has changed and before the next purge,
 *   so a client never receives a purged delete as an empty version without noticing.
 */
import type { Prng } from "#base/prng.ts";
import type { ActorId, Address } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { OwnHistory, TimeSources } from "../recovery/own-history.ts";
import type { SyncClientInput } from "../sync/client-types.ts";
import type { SyncPeer } from "../sync/peer-choice.ts";
import type { SyncServerInput } from "../sync/sync-server.ts";
import { AuditSchedule, VISIT_REQUESTS } from "./audit-schedule.ts";
import { BootstrapPeers } from "./bootstrap-peers.ts";
import type { CollectionMessage, CollectionStamp, SessionClient, SyncGate } from "./messages.ts";
import type {
  CollectionConfig,
  CollectionEvent,
  CollectionInput,
  CollectionOutput,
  CollectionStatus,
} from "./collection-types.ts";
import {
  EPOCHS_PER_RETENTION,
  type Collector,
  type CollectorOperation,
  type CollectorView,
} from "./collector.ts";
import { preferUnrelated } from "./lineage.ts";
import { PeerSession, type Task } from "./peer-session.ts";
import { PeerSupport, type Blocker, type Membership } from "./peer-support.ts";

export type { CollectionConfig } from "./collection-types.ts";

interface CollectionOptions extends CollectionConfig {
  readonly swim: Membership;
  /** The replica thread's copy of the version bookkeeping. */
  readonly bookkeeping: Bookkeeping;
  readonly prng: Prng;
  readonly stamp: (nowMs: number) => bigint;
  /** Whether local writes are paused until lost commits have been recovered. */
  readonly isRecovering: () => boolean;
  readonly isSyncing: () => boolean;
  /** If omitted, this replica's own versions are never in doubt. */
  readonly history?: OwnHistory | undefined;
  readonly recoveryStamp?: () => Pick<CollectionStamp, "snapshot" | "incomplete">;
  readonly sendToClient: (input: SyncClientInput, nowMs: number) => void;
  readonly sendToServer: (input: SyncServerInput, nowMs: number) => void;
  /** Called when the set of members that `rejects` may have changed. */
  readonly onRejectedChanged: (nowMs: number) => void;
  readonly emit: (output: CollectionOutput) => void;
}

/** The result of a store operation, or null if the store failed. */
type Result<Name extends CollectorOperation> = { value: ReturnType<Collector[Name]> } | null;

export class Collection implements SyncGate {
  readonly bootstrap: BootstrapPeers;
  readonly #options: CollectionOptions;
  readonly #support: PeerSupport;
  readonly #epochMs: number;
  /** Number of epochs' time after which a replica that is not the leader starts the next one. */
  readonly #standbyEpochs: number;
  #view: CollectorView;
  #nowMs = 0;
  /** Difference between the uptime and the monotonic clock, or null before the start. */
  #uptimeOffsetMs: number | null = null;
  #task: Task | null = null;
  #session: PeerSession | null = null;
  #lastId = 0;
  readonly #callbacks = new Map<number, (result: { value: unknown } | null) => void>();
  /** The last peer whose horizon may be ahead. */
  #ahead: ActorId | null = null;
  /** Whether the last sync server had another horizon. */
  #awaitsFollower = false;
  #hasIgnoredPeer = false;
  #hasMetExisting = false;
  #checkMs = Number.POSITIVE_INFINITY;
  #purgeMs = 0;
  #fetchMs = 0;
  #isRepairing = false;
  readonly #audits: AuditSchedule;

  constructor(options: CollectionOptions) {
    this.#options = options;
    this.#view = options.view;
    this.#support = new PeerSupport(options.swim);
    this.bootstrap = new BootstrapPeers(options.swim);
    this.#epochMs = options.retentionMs / EPOCHS_PER_RETENTION;
    this.#audits = new AuditSchedule(options.retentionMs, options.prng);
    this.#standbyEpochs = 2 + 2 * options.prng.next();
  }

  /** The summary that this replica sends in sync handshakes. */
  get stamp(): CollectionStamp {
    const { epoch, digest, mode } = this.#view;
    const isWithholding = this.#options.history?.withholdsAll === true;
    const isJoining = this.#state() === "starting" && this.bootstrap.blockers().length > 0;
    const stamp = {
      epoch,
      digest,
      ...(isWithholding && { isWithholding }),
      ...(isJoining && { isJoining }),
      ...this.#options.recoveryStamp?.(),
    } as const;
    if (this.#epochMs === 0) return { ...stamp, mode: "off" };
    return { ...stamp, mode: mode === "new" ? mode : "existing" };
  }

  /** Whether the cluster has had a member without collection, and has not started it since. */
  get mayHaveCorrosion(): boolean {
    return this.#view.epoch === 0 && (this.#view.mode !== "new" || this.#hasMetExisting);
  }

  get view(): CollectorView {
    return this.#view;
  }

  get status(): CollectionStatus {
    const { epoch, purged, dropped, unresolved, unresolvedRows } = this.#view;
    const state = this.#state();
    const blockers = this.#support.blockers().filter(({ reason }) => {
      return epoch > 0 ? reason === "unsupported" : reason !== "unconfirmed" || state === "waiting";
    });
    if (state === "starting") blockers.push(...this.#blockersOfNewCluster());
    const { retentionMs } = this.#options;
    return { state, retentionMs, epoch, blockers, purged, dropped, unresolved, unresolvedRows };
  }

  /** Whether replication with a member is rejected, because it cannot take part in collection. */
  rejects(actorId: ActorId): boolean {
    return this.#view.epoch > 0 && this.#support.isUnsupported(actorId);
  }

  /** Handles a server's handshake. Returns whether versions may be requested from it. */
  admitsServer(actorId: ActorId, stamp: CollectionStamp | undefined, nowMs: number): boolean {
    if (!this.#admits(actorId, stamp, nowMs)) return false;
    const isSame = (stamp?.digest ?? 0n) === this.#view.digest;
    this.#awaitsFollower = !isSame;
    return isSame;
  }

  /** Handles a client's handshake. Returns whether it may be served. */
  admitsClient(actorId: ActorId, stamp: CollectionStamp | undefined, nowMs: number): boolean {
    // The leader's first sync round of an epoch finds every peer on the previous horizon. With short
    // epochs, it would never sync unless it retries as soon as a peer has adopted the new one.
    if (this.#awaitsFollower && stamp?.digest === this.#view.digest) {
      this.#awaitsFollower = false;
      this.#options.sendToClient({ kind: "hint" }, nowMs);
    }
    return this.#admits(actorId, stamp, nowMs);
  }

  #admits(actorId: ActorId, stamp: CollectionStamp | undefined, nowMs: number): boolean {
    const { epoch, digest } = this.#view;
    const isNew = this.#support.record(actorId, stamp);
    this.#hasMetExisting ||=
      stamp === undefined || (stamp.mode === "existing" && stamp.epoch === 0);
    if (stamp === undefined) {
      if (isNew && epoch > 0) this.#reject(actorId, nowMs);
      return epoch === 0;
    }
    if (stamp.epoch > epoch || (stamp.epoch === epoch && stamp.digest !== digest)) {
      this.#ahead = actorId;
    }
    return true;
  }

  start(bootstrap: readonly Address[], hasUnresolved: boolean, nowMs: number): void {
    this.bootstrap.set({ addresses: bootstrap, hasUnresolved });
    this.#uptimeOffsetMs = this.#view.uptimeMs - nowMs;
    this.#nowMs = nowMs;
    this.#planCheck(FIRST_CHECK_MS);
    if (this.#options.isStandalone !== true) this.#audits.start(nowMs);
  }

  handle(input: CollectionInput, nowMs: number): void {
    this.#nowMs = nowMs;
    if (input.kind === "enable") {
      return this.#send("setMode", ["requested"], () => (this.#checkMs = this.#nowMs));
    }
    const { reply, requestId } = input;
    const callback = this.#callbacks.get(requestId);
    this.#callbacks.delete(requestId);
    if (reply !== null) {
      for (const version of reply.reopened) this.#options.bookkeeping.reopen(version);
      for (const actorId of reply.forgotten) this.#options.bookkeeping.forget(actorId);
      this.#setView(reply.view);
    }
    callback?.(reply);
  }

  /** Handles an event of a stream that this state machine opened. Their session IDs are negative. */
  handleStream(input: Extract<SyncClientInput, { sessionId: number }>): void {
    this.#session?.handle(input);
  }

  /** Responds to a message that a peer sent to the sync server. */
  serve(sessionId: number, message: CollectionMessage, client: SessionClient): void {
    const respond = (response: CollectionMessage | null): void =>
      this.#options.sendToServer({ kind: "collection", sessionId, response }, this.#nowMs);
    if (client.stamp === undefined) respond(null);
    else if (message.kind === "getOffer") {
      this.#send("offer", [], (result) => respond(result && { kind: "offer", ...result.value }));
    } else if (message.kind === "getTimes") {
      this.#send("timesOf", [client.actorId, message.from], (result) => {
        respond(result && { kind: "times", times: result.value });
      });
    } else if (message.kind === "auditRequest") {
      this.#send(
        "answerAudit",
        [message.request, this.#options.history?.confirmedHead],
        (result) => {
          respond(result && { kind: "auditResponse", response: result.value });
        },
      );
    } else if (message.kind === "queries") {
      const ownVersionMax = this.#options.history?.confirmedHead ?? Number.POSITIVE_INFINITY;
      this.#send("report", [message.queries, ownVersionMax], (result) => {
        respond(result?.value ? { kind: "reports", reports: result.value } : null);
      });
    } else respond(null);
  }

  /** Continues the current task or starts the next one. Call this after every input. */
  step(nowMs: number): void {
    this.#nowMs = nowMs;
    const forkSearch = this.#options.history?.takeForkSearch(this.#timeSources);
    if (forkSearch) {
      this.#task = forkSearch;
      this.#session = null;
    }
    const isIdle = this.#task === null && this.#options.history?.isOldCopy !== true;
    if (isIdle && nowMs >= this.deadlineMs()) this.#task = this.#nextTask();
    if (this.#task?.next().done === true) this.#task = null;
  }

  get sessionDeadlineMs(): number {
    return this.#session?.deadlineMs ?? Number.POSITIVE_INFINITY;
  }

  deadlineMs(): number {
    if (this.#task !== null) return this.sessionDeadlineMs;
    if (this.#uptimeOffsetMs === null) return Number.POSITIVE_INFINITY;
    if (this.#hasMetExisting && this.#view.mode === "new" && this.#view.epoch === 0) {
      return this.#purgeMs;
    }
    return Math.min(
      this.#checkMs,
      this.#audits.dueMs,
      this.#historyMs,
      this.#view.isPurgeDue ? this.#purgeMs : Number.POSITIVE_INFINITY,
      this.#mayFetch ? this.#fetchMs : Number.POSITIVE_INFINITY,
    );
  }

  // ---------------------------------------------------------------- tasks

  *#nextTask(): Task {
    const { mode, epoch } = this.#view;
    if (this.#hasMetExisting && mode === "new" && epoch === 0) {
      yield* this.#call("setMode", "existing");
      this.#purgeMs = this.#nowMs + RETRY_MS;
    } else if (this.#nowMs >= this.#historyMs) {
      yield* this.#options.history?.check(this.#timeSources) ?? [];
    } else if (this.#mayFetch && this.#nowMs >= this.#fetchMs) {
      yield* this.#betweenSyncRounds(this.#catchUp());
    } else if (this.#nowMs >= this.#checkMs) {
      yield* this.#check();
      this.#planCheck();
    } else if (this.#nowMs >= this.#audits.dueMs) {
      yield* this.#audit();
    } else {
      const result = yield* this.#call("purge");
      this.#purgeMs = this.#nowMs + (result === null ? RETRY_MS : PURGE_PAUSE_MS);
    }
  }

  /** A repair writes, so it has to wait for the recovery of lost commits. */
  get #mayFetch(): boolean {
    return this.#ahead !== null && !this.#options.isRecovering();
  }

  get #historyMs(): number {
    return this.#options.history?.checkMs ?? Number.POSITIVE_INFINITY;
  }

  /** Gives `OwnHistory` the timestamps of this replica's versions, here and on its peers. */
  readonly #timeSources: TimeSources = {
    nowMs: () => this.#nowMs,
    // Only Patina is known to relay every timestamp unchanged.
    isReliable: () => !this.#support.blockers().some(({ reason }) => reason === "unsupported"),
    members: () => this.#options.swim.peers.map(({ actor }) => actor),
    readOwn: (from) => this.#call("timesOf", this.#options.swim.self.id, from),
    visit: (actorId, work) => this.#visit(actorId, work),
  };

  /** Starts the next epoch if that is due, and otherwise only saves the uptime. */
  *#check(): Task {
    const { retentionMs, retiredMax = RETIRED_MAX, swim } = this.#options;
    if (this.#view.epoch > 0) {
      const isCutOff = this.#isMinority() || swim.peers.length === 0;
      const mayBeLost = !isCutOff && this.stamp.incomplete !== "lacking";
      yield* this.#call("checkLostVersions", mayBeLost ? Math.min(retentionMs, LOST_MS) : null);
    }
    const isDue = yield* this.#view.epoch > 0 ? this.#isEpochDue() : this.#mayStart();
    if (!isDue || this.#options.isRecovering()) return void (yield* this.#call("recordUptime"));
    const members = [swim.self.id, ...swim.peers.map(({ actor }) => actor.id)];
    const down = swim.records.filter(({ state }) => state === "down").length;
    const start = { retentionMs, members, down, retiredMax, ownVersionMax: this.#ownVersionMax() };
    yield* this.#betweenSyncRounds(this.#call("startEpoch", start));
  }

  /**
   * Keeps withheld versions out of the horizon, because peers may have others with their numbers. A replica
   * that has never had a peer, or whose peers seem to have left permanently, collects them anyway.
   */
  #ownVersionMax(): number {
    const { history, bookkeeping, isStandalone = false } = this.#options;
    const hasWaited =
      this.#uptimeMs - this.#options.view.uptimeMs > MINORITY_EPOCHS * this.#epochMs;
    const isAlone = isStandalone || bookkeeping.actorCount < 2 || hasWaited;
    return isAlone ? Number.POSITIVE_INFINITY : (history?.sharedMax ?? Number.POSITIVE_INFINITY);
  }

  /**
   * A minority waits, because the majority would have to be repaired after a partition. It does not
   * wait forever, because the other members may have left permanently. The horizon also waits for a joining
   * member, which could otherwise spend every epoch on the repair of the rows that it has fetched so far.
   * An incomplete replica starts no epoch, because peers cannot fetch the versions that it withholds.
   */
  *#isEpochDue(): Task<boolean> {
    if (this.stamp.incomplete !== undefined) return false;
    const elapsedMs = this.#uptimeMs - this.#view.epochUptimeMs;
    const standby = this.#standbyEpochs;
    const epochs = this.#isMinority() ? MINORITY_EPOCHS + standby : this.#isLeader() ? 1 : standby;
    const overdueMs = elapsedMs - epochs * this.#epochMs;
    if (overdueMs < 0 || overdueMs >= JOIN_MS) return overdueMs >= 0;
    for (const { actor } of this.#options.swim.peers) {
      if (this.#support.isLacking(actor.id)) yield* this.#visit(actor.id);
      if (this.#support.isLacking(actor.id)) return false;
    }
    return true;
  }

  /** Returns whether collection may start, after querying the members whose support is unknown. */
  *#mayStart(): Task<boolean> {
    // A replica that lacks a cluster's data does not know that cluster's epoch.
    if (!this.#isWanted() || this.stamp.incomplete === "lacking") return false;
    if (this.#view.mode !== "requested") {
      const isAlone = !this.bootstrap.isEmpty && this.#options.swim.peers.length === 0;
      const waitMs = Math.min(this.#epochMs, NEW_CLUSTER_MS);
      if (isAlone || !this.#isLeader() || this.#uptimeMs < waitMs) return false;
    }
    const blockers = () => [...this.#support.blockers(), ...this.#blockersOfNewCluster()];
    for (const { actorId, reason } of blockers()) {
      const mayHaveChanged = reason === "unconfirmed" || reason === "joining";
      if (mayHaveChanged && this.#ahead === null) yield* this.#visit(actorId);
    }
    return this.#isWanted() && this.#ahead === null && blockers().length === 0;
  }

  /** Returns the reasons to doubt that the cluster is new. The operator's request overrides them. */
  #blockersOfNewCluster(): Blocker[] {
    if (this.#view.mode === "requested") return [];
    return [...this.bootstrap.blockers(), ...this.#support.joining()];
  }

  /** Fetches the horizon of the peer that is ahead, and adopts it or repairs the rows. */
  *#catchUp(): Task {
    const actorId = this.#ahead;
    if (actorId === null) return;
    const before = this.#view;
    if (before.epoch > 0 || (yield* this.#mayFollow(actorId))) {
      // A repair continues on a new stream for as long as each stream makes progress.
      while ((yield* this.#visit(actorId, (session) => this.#fetch(session, actorId))) === true);
    }
    if (this.#isRepairing) {
      const ended = yield* this.#call("endRepair");
      this.#isRepairing = false;
      const dropped = this.#view.dropped - before.dropped;
      this.#notify({ kind: "repairEnded", isComplete: ended?.value ?? false, dropped });
    }
    this.#ahead = null;
    const hasAdvanced = this.#view.digest !== before.digest;
    this.#fetchMs = this.#nowMs + (hasAdvanced ? 0 : Math.min(RETRY_MS, this.#epochMs || RETRY_MS));
  }

  /**
   * Returns whether to start collection because a peer has. A former standalone edge must not start
   * it in a cluster that blocks it, which would cut off the Corrosion nodes.
   */
  *#mayFollow(peer: ActorId): Task<boolean> {
    const support = this.#support;
    const unconfirmed = support.blockers().filter(({ reason }) => reason === "unconfirmed");
    for (const { actorId } of unconfirmed.slice(0, VISITS_MAX)) {
      if (support.isMostlyOff()) yield* this.#visit(actorId);
    }
    const isBlocked = this.#epochMs === 0 || support.blocksFollowing(peer);
    if (!isBlocked || !support.isMostlyOff()) return true;
    const address = this.#options.swim.memberById(peer)?.actor.addr ?? "";
    if (!this.#hasIgnoredPeer) this.#notify({ kind: "peerIgnored", peer, address });
    this.#hasIgnoredPeer = true;
    return false;
  }

  /** Returns true if a repair has made progress, but needs another stream to finish. */
  *#fetch(session: PeerSession, actorId: ActorId): Task<boolean> {
    const offer = yield* session.request({ kind: "getOffer" });
    if (offer?.kind !== "offer") return false;
    const { horizon, base } = offer;
    const adopted = yield* this.#call("adopt", { horizon, base }, this.#isRepairing);
    if (adopted?.value !== "repairing") return false;
    if (!this.#isRepairing) this.#notify({ kind: "repairStarted", peer: actorId });
    this.#isRepairing = true;
    return (yield* this.#compareRows(session)) === "interrupted";
  }

  /** Continues the audit with a random member, if possible not a relative by snapshot. */
  *#audit(): Task {
    const { swim, isRecovering } = this.#options;
    const audits = this.#audits;
    const members =
      isRecovering() || this.stamp.incomplete === "lacking" ? [] : this.#support.auditors();
    const peer = audits.choosePeer(members, preferUnrelated(members, this.#view.relatives));
    if (peer === undefined) return audits.visited(null, this.#nowMs);
    const isNewPass = audits.takePass(this.#nowMs);
    if (isNewPass) yield* this.#call("resumeAudit");
    const hasResponded = yield* this.#visit(peer, (session) => this.#auditWith(session));
    const result = hasResponded ? ((yield* this.#call("endAudit"))?.value ?? null) : null;
    audits.visited(result, this.#nowMs);
    if (result === null) return;
    const { removed, unresolved, unresolvedRows, isNew } = result;
    if (removed === 0 && !(unresolved > 0 && (isNew || isNewPass))) return;
    const address = swim.memberById(peer)?.actor.addr ?? "";
    this.#notify({ kind: "auditEnded", peer, address, removed, unresolved, unresolvedRows });
  }

  /** Returns whether the peer has responded to every request. */
  *#auditWith(session: PeerSession): Task<boolean> {
    for (let requests = 0; requests < VISIT_REQUESTS; requests += 1) {
      const request = (yield* this.#call("nextAuditRequest", this.#audits.confirmMs))?.value;
      if (!request) return request === null;
      const reply = yield* session.request({ kind: "auditRequest", request });
      if (reply?.kind !== "auditResponse") return false;
      if ((yield* this.#call("settleAudit", reply.response))?.value !== true) return false;
      // Sync with a peer that is ahead must not wait for an audit.
      if (this.#mayFetch) break;
    }
    return true;
  }

  /** Checks the rows of a repair. `interrupted` means that the stream made progress first. */
  *#compareRows(session: PeerSession): Task<"done" | "interrupted" | "failed"> {
    for (let pages = 0; ; pages += 1) {
      const queries = (yield* this.#call("nextQueries"))?.value;
      if (queries === undefined) return "failed";
      if (queries === null) return "done";
      const response: CollectionMessage | null =
        queries.length === 0
          ? { kind: "reports", reports: [] }
          : yield* session.request({ kind: "queries", queries });
      if (response?.kind !== "reports") return pages > 0 ? "interrupted" : "failed";
      if (response.reports.length !== queries.length) return "failed";
      const members = this.#options.swim.peers.map(({ actor }) => actor.id);
      if ((yield* this.#call("settle", response.reports, members)) === null) return "failed";
    }
  }

  /** Performs a handshake with a member, and then `work` if the member supports collection. */
  *#visit(actorId: ActorId, work?: (session: PeerSession) => Task<boolean>): Task<boolean> {
    const { swim, emit, stamp } = this.#options;
    const address = swim.memberById(actorId)?.actor.addr;
    if (address === undefined) return false;
    const peer: SyncPeer = { actorId, address, ring: null };
    this.#lastId += 1;
    const session = new PeerSession({
      sessionId: -this.#lastId,
      peer,
      nowMs: () => this.#nowMs,
      emit: (output) => emit({ kind: "syncClient", output }),
    });
    this.#session = session;
    const { id, clusterId } = swim.self;
    const terms = { traceparent: null, tracestate: null, supportsCompression: false };
    const state = yield* session.open([
      { kind: "start", actorId: id, clusterId, ...terms, collection: this.stamp },
      { kind: "clock", ts: stamp(this.#nowMs) },
    ]);
    if (state !== null) this.#admits(state.actorId, state.collection, this.#nowMs);
    const result = state?.collection !== undefined && work !== undefined && (yield* work(session));
    session.close();
    this.#session = null;
    return result;
  }

  *#betweenSyncRounds(work: Task<unknown>): Task {
    const { sendToClient, isSyncing } = this.#options;
    sendToClient({ kind: "pause", isPaused: true }, this.#nowMs);
    while (isSyncing()) yield;
    const { digest } = this.#view;
    yield* work;
    sendToClient({ kind: "pause", isPaused: false }, this.#nowMs);
    if (this.#view.digest !== digest) sendToClient({ kind: "hint" }, this.#nowMs);
  }

  *#call<Name extends CollectorOperation>(
    name: Name,
    ...args: Parameters<Collector[Name]>
  ): Task<Result<Name>> {
    const results: Result<Name>[] = [];
    this.#send(name, args, (result) => results.push(result));
    while (results.length === 0) yield;
    return results[0] ?? null;
  }

  #send<Name extends CollectorOperation>(
    name: Name,
    args: Parameters<Collector[Name]>,
    callback: (result: Result<Name>) => void,
  ): void {
    this.#lastId += 1;
    this.#callbacks.set(this.#lastId, (result) => callback(result as Result<Name>));
    const request = { name, args, uptimeMs: this.#uptimeMs };
    this.#options.emit({ kind: "collect", requestId: this.#lastId, request });
  }

  // ---------------------------------------------------------------- state

  #setView(view: CollectorView): void {
    const former = this.#view;
    this.#view = view;
    if (view.digest !== former.digest) {
      this.#options.sendToServer({ kind: "horizonChanged" }, this.#nowMs);
    }
    if (view.epoch === former.epoch) return;
    this.#planCheck();
    if (former.epoch > 0) return;
    this.#notify({ kind: "started" });
    for (const { actorId } of this.status.blockers) this.#reject(actorId, this.#nowMs);
  }

  #reject(actorId: ActorId, nowMs: number): void {
    const address = this.#options.swim.memberById(actorId)?.actor.addr ?? "";
    this.#notify({ kind: "peerRejected", peer: actorId, address });
    this.#options.onRejectedChanged(nowMs);
  }

  /** A replica on which collection is off does not wake up for it. */
  #planCheck(delayMs = CHECK_MS): void {
    const { epoch, mode } = this.#view;
    const isWaiting = epoch === 0 && mode === "requested";
    const periodMs = Math.min(this.#epochMs, isWaiting ? REQUESTED_CHECK_MS : delayMs);
    const isActive = this.#epochMs > 0 && (epoch > 0 || this.#isWanted());
    this.#checkMs = isActive ? this.#nowMs + periodMs + 1 : Number.POSITIVE_INFINITY;
  }

  #state(): CollectionStatus["state"] {
    if (this.#isRepairing) return "repairing";
    if (this.#epochMs === 0) return "disabled";
    if (this.#view.epoch > 0) return this.#isMinority() ? "paused" : "on";
    if (this.#view.mode === "requested") return "waiting";
    return this.#isWanted() ? "starting" : "off";
  }

  #isWanted(): boolean {
    const { mode } = this.#view;
    if (this.#epochMs === 0) return false;
    const isNew = mode === "new" && !this.#hasMetExisting;
    return isNew || mode === "requested" || this.#options.isStandalone === true;
  }

  #isLeader(): boolean {
    const { self, peers } = this.#options.swim;
    return peers.every(({ actor }) => actor.id > self.id || this.rejects(actor.id));
  }

  #isMinority(): boolean {
    const { swim, isStandalone = false } = this.#options;
    return !isStandalone && 2 * (swim.peers.length + 1) < this.#view.members;
  }

  get #uptimeMs(): number {
    return this.#nowMs + (this.#uptimeOffsetMs ?? 0);
  }

  #notify(event: CollectionEvent): void {
    this.#options.emit({ kind: "collection", event });
  }
}

/** Longest interval at which the uptime is saved and the epoch is checked. */
const CHECK_MS = 600_000;
/** Delay of the first check, without which a replica that restarts often would never save its uptime. */
const FIRST_CHECK_MS = 180_000;
/** Interval of those checks while the operator waits for collection to start. */
const REQUESTED_CHECK_MS = 10_000;
/** Time for which a new cluster waits for Corrosion nodes before collection starts. */
const NEW_CLUSTER_MS = 3_600_000;
/** Time without progress after which the horizon's missing versions are treated as lost. */
const LOST_MS = 3_600_000;
/** Longest time by which a joining member delays an epoch. */
const JOIN_MS = 3_600_000;
const MINORITY_EPOCHS = 4 * EPOCHS_PER_RETENTION;
/** Pause between the slices of a purge, which leaves the store free for most of the time. */
const PURGE_PAUSE_MS = 20;
/** Maximum number of members that a replica queries before it follows a peer's start. */
const VISITS_MAX = 8;
const RETRY_MS = 1_000;
/** Default number of retired writers that are remembered. Each costs 24 bytes per sync handshake. */
const RETIRED_MAX = 1_000;
