/**
 * The sans-I/O state machine of one replica. It combines membership, broadcast, the sync client and
 * server, the bookkeeping (the record of which transactions, or "versions", have been received) and
 * the clock. The driver feeds it events from sockets and the store (the SQLite thread), and
 * performs its outputs. The simulator does the same with a virtual network and store.
 *
 * - SWIM packets update the member list, which is passed to the broadcaster and the sync client.
 *   When a member's identity changes, its connection is closed and recent broadcasts are resent.
 * - A broadcast changeset is checked against the bookkeeping. If it is new, it is queued for the
 *   store and relayed through the write rate limit. The store's result then updates the
 *   bookkeeping.
 * - A local commit is recorded in the bookkeeping and broadcast through the write rate limit.
 * - During a steady stream, both kinds of change wait for a batch (`#base/batch-window.ts`).
 * - While requests saturate an edge, `Overload` leaves a backlog of broadcasts to sync.
 * - The sync client passes changesets to the store, and the sync server reads them from it.
 * - If local versions may have been lost, `Recovery` fetches them through the sync client.
 * - `OwnHistory` checks each sync handshake for signs that the database is an old copy.
 * - `Completeness` decides from the sync rounds whether the database has the cluster's data.
 *
 * The driver is responsible for encoding and decoding, for resolving bootstrap hostnames, and for
 * storage.
 */
import type { StateMachine } from "#base/state-machine.ts";
import { type ActorId, type Address, type ApplyOutcome, type Changeset } from "../types.ts";
import { ACTORS_DEFAULT, Admission } from "./bookkeeping/admission.ts";
import { Bookkeeping } from "./bookkeeping/bookkeeping.ts";
import { Brakes } from "./brake/brakes.ts";
import { CommitBatcher } from "./broadcast/commit-batcher.ts";
import { createBroadcaster } from "./broadcast/create-broadcaster.ts";
import type { Broadcaster } from "./broadcast/types.ts";
import { hasUrgentChange } from "./broadcast/urgency.ts";
import { type Hlc, ntp64ToUnixMs } from "./hlc.ts";
import { InboxBatcher } from "./inbox-batcher.ts";
import { createInboxQueue } from "./inbox-queue.ts";
import { Overload } from "./overload.ts";
import { Collection, type CollectionConfig } from "./collection/collection.ts";
import { NEEDS_SYNC } from "./collection/merge-filter.ts";
import { Quarantine } from "./quarantine.ts";
import type { Completeness } from "./recovery/completeness.ts";
import { createCompleteness, createHistory } from "./recovery/create-recovery.ts";
import type { OwnHistory } from "./recovery/own-history.ts";
import { OwnVersions } from "./recovery/own-versions.ts";
import {
  changeWeight,
  createReplicaStats,
  type ApplyQueueStats,
  type ReplicaStats,
} from "./replica-stats.ts";
import type { ReplicaCoreOptions } from "./replica-options.ts";
import type { ReplicaInput, ReplicaOutput } from "./replica-messages.ts";
import { RingTable } from "./ring-table.ts";
import { addressChangesOf } from "./swim/address-changes.ts";
import { credibleOf } from "./swim/credible.ts";
import type { SwimEvent } from "./swim/events.ts";
import { packetBytes } from "./swim/codec.ts";
import { Swim, type SwimInput } from "./swim/swim.ts";
import type { SyncClientInput } from "./sync/client-types.ts";
import { SyncClient } from "./sync/sync-client.ts";
import { SyncServer } from "./sync/sync-server.ts";
import { SendBudget } from "./send-budget.ts";
import { readOutline } from "./wire/broadcast-outline.ts";

export class ReplicaCore implements StateMachine<ReplicaInput, ReplicaOutput> {
  readonly swim: Swim;
  readonly broadcast: Broadcaster;
  readonly brakes: Brakes;
  readonly sendBudget: SendBudget;
  readonly syncClient: SyncClient;
  readonly syncServer: SyncServer;
  readonly bookkeeping: Bookkeeping;
  readonly admission: Admission;
  readonly collection: Collection | undefined;
  readonly quarantine = new Quarantine();
  readonly rings = new RingTable();
  readonly stats: ReplicaStats = createReplicaStats();
  readonly #options: ReplicaCoreOptions;
  /** Changesets received by broadcast and not yet applied. */
  readonly #inbox = createInboxQueue();
  readonly #inboxWindow = new InboxBatcher();
  /** True from the end of a wait until the store has accepted everything in the inbox. */
  #isInboxDue = false;
  readonly #commits: CommitBatcher;
  #hasHadPeer = false;
  readonly #hlc: Hlc;
  readonly #own: OwnVersions;
  readonly history: OwnHistory | undefined;
  readonly completeness: Completeness;
  readonly overload: Overload;
  /**
   * The members chosen for exchanging state, if they are only a subset. They are preferred in the
   * next choice, so that their send queues are not dropped.
   */
  #partners: ReadonlySet<ActorId> = new Set();
  readonly #isReached = (address: Address): boolean => this.rings.ring(address) !== null;
  #outbox: ReplicaOutput[] = [];
  /**
   * True if peers' RTT bands (rings) changed since the member list was last distributed. Updates
   * are batched, because many rings change when a replica joins.
   */
  #hasNewRings = false;

  constructor(options: ReplicaCoreOptions) {
    const { self, prng } = options;
    this.#options = options;
    this.#hlc = options.hlc;
    this.bookkeeping = new Bookkeeping(options.bookkeeping);
    const stamp = (nowMs: number): bigint => this.stamp(nowMs);
    const isReached = this.#isReached;
    const swim = new Swim({ self, config: options.swim, prng, stampTs: stamp, isReached });
    this.swim = swim;
    this.admission = new Admission({
      bookkeeping: this.bookkeeping,
      isMember: (id) => id === self.id || (swim.memberById(id)?.state ?? "down") !== "down",
      actorsMax: options.actorsMax ?? ACTORS_DEFAULT,
    });
    this.sendBudget = new SendBudget({
      bytesPerSecond: options.broadcast.budgetBytesPerSecond,
      syncShare: options.syncServer.budgetShare,
    });
    // The cluster ID can change at runtime, so every component reads it from SWIM through a getter.
    const identity = {
      actorId: self.id,
      get clusterId() {
        return swim.self.clusterId;
      },
    };
    const broadcast = Object.defineProperty({ ...options.broadcast }, "clusterId", {
      get: () => swim.self.clusterId,
    });
    const { bucket } = this.sendBudget;
    this.broadcast = createBroadcaster(broadcast, { prng, bookkeeping: this.bookkeeping, bucket });
    const { brake: config } = options;
    const { urgentColumns } = broadcast;
    this.#commits = new CommitBatcher(urgentColumns);
    const has = (actorId: ActorId, version: number): boolean =>
      this.bookkeeping.contains(actorId, { start: version, end: version });
    this.brakes = new Brakes({ actorId: self.id, config, urgentColumns, prng, has });
    this.completeness = createCompleteness(options, this);
    this.overload = new Overload(options.requestLoad, this.#inbox, this);
    this.history = createHistory(options, this, (output) => this.#outbox.push(output));
    this.collection = options.collection && this.#createCollection(options.collection);
    this.syncClient = new SyncClient({
      collection: this.collection,
      completeness: this.completeness,
      identity,
      config: options.syncClient,
      bookkeeping: this.bookkeeping,
      quarantine: this.quarantine,
      isStorePausing: () => this.overload.isPausingMerges,
      prng,
      stamp,
    });
    this.#own = new OwnVersions({
      actorId: self.id,
      recovery: options.recovery,
      bookkeeping: this.bookkeeping,
      members: () => swim.peers.map(({ actor }) => actor.id),
      sendToSync: (input, nowMs) => this.syncClient.handle(input, nowMs),
      emit: (output) => this.#outbox.push(output),
    });
    this.syncServer = new SyncServer({
      collection: this.collection,
      identity,
      config: options.syncServer,
      bookkeeping: this.bookkeeping,
      stamp,
      ownHead: (head, nowMs) => this.#headForSync(head, nowMs),
      sendBudget: this.sendBudget,
    });
  }

  /** Returns the latest local version that sync may advertise. */
  #headForSync(head: number, nowMs: number): number {
    const released = this.#commits.headForSync(this.brakes.headForSync(head, nowMs));
    return Math.min(released, this.history?.sharedMax ?? released);
  }

  #createCollection(config: CollectionConfig): Collection {
    return new Collection({
      ...config,
      swim: this.swim,
      bookkeeping: this.bookkeeping,
      prng: this.#options.prng,
      stamp: (nowMs) => this.stamp(nowMs),
      isRecovering: () => this.isRecovering,
      history: this.history,
      recoveryStamp: () => ({ ...this.syncClient.snapshots.stamp, ...this.completeness.stamp }),
      isSyncing: () => this.syncClient.isRunning,
      sendToClient: (input, nowMs) => this.syncClient.handle(input, nowMs),
      sendToServer: (input, nowMs) => this.syncServer.handle(input, nowMs),
      onRejectedChanged: () => (this.#hasNewRings = true),
      emit: (output) => this.#outbox.push(output),
    });
  }

  /** Issues a hybrid logical clock timestamp for a local transaction. */
  stamp(nowMs: number): bigint {
    return this.#hlc.stamp(this.#options.wallNtp64(nowMs));
  }

  /** Number of changesets received by broadcast and not yet applied. */
  get inboxSize(): number {
    return this.#inbox.size;
  }

  /** Statistics of the queue of changesets received by broadcast. */
  get inboxStats(): ApplyQueueStats {
    return this.#inbox.stats;
  }

  /** Whether this replica is still recovering its own lost commits from peers. */
  get isRecovering(): boolean {
    return this.#own.isRecovering;
  }

  handle(input: ReplicaInput, nowMs: number): void {
    if (this.history?.isOldCopy === true) return this.#handleAsOldCopy(input, nowMs);
    // Packets and RTT samples never cause peers to be chosen by RTT band, so they need no updated
    // member list.
    const usesRings = input.kind !== "packet" && input.kind !== "rtt";
    if (this.#hasNewRings && usesRings) this.#distributeMembers(nowMs);
    switch (input.kind) {
      case "start":
        if (input.members.length > 0)
          this.#runSwim({ kind: "restore", members: input.members }, nowMs);
        this.#runSwim({ kind: "start", bootstrap: input.bootstrap }, nowMs);
        this.completeness.start(input);
        this.#own.start(nowMs);
        this.collection?.start(input.bootstrap, input.hasUnresolved === true, nowMs);
        break;
      case "packet":
        this.#runSwim({ ...input, kind: "received" }, nowMs);
        break;
      case "broadcast":
        this.#onBroadcast(input, nowMs);
        // Relay now, so that a stall report names the changeset that is being handled.
        if (input.hasMore === true) return this.#passToBroadcaster(nowMs);
        break;
      case "committed":
        this.#onCommitted(input, nowMs);
        break;
      case "applied":
        this.#onApplied(input.batchId, input.outcomes, nowMs);
        break;
      case "rtt":
        if (this.rings.sample(input.address, input.rttMs)) this.#hasNewRings = true;
        break;
      case "reconnected":
        this.#onReconnected(input.address, nowMs);
        break;
      case "sent":
        this.broadcast.handle(input, nowMs);
        break;
      case "syncClient":
        this.#onSyncClient(input.input, nowMs);
        break;
      case "syncServer":
        this.syncServer.handle(input.input, nowMs);
        break;
      case "plumtree":
        if (input.clusterId !== this.swim.self.clusterId) this.stats.otherCluster++;
        else this.broadcast.handle({ kind: "plumtree", message: input.message }, nowMs);
        break;
      case "bootstrap":
      case "rejoin":
      case "changeCluster":
      case "leave":
        if (input.kind === "leave") this.#leave(nowMs);
        if (input.kind === "bootstrap") this.collection?.bootstrap.set(input);
        if (input.kind === "bootstrap") this.completeness.resolved(input);
        this.#runSwim(input, nowMs);
        break;
      case "collection":
        this.collection?.handle(input.input, nowMs);
        break;
      case "hold":
        this.quarantine.hold(input.versions);
        this.syncClient.handle({ kind: "hint" }, nowMs);
        break;
      case "settled":
        this.#own.settled(input.isStored, nowMs);
        if (!this.isRecovering) this.history?.recovered(this.stamp(nowMs));
        break;
      case "shared":
        for (const one of this.history?.shared(input) ?? []) this.broadcast.handle(one, nowMs);
        break;
      case "durable":
        this.brakes.durable(input.isStored);
        break;
      case "tick":
        this.#runSwim({ kind: "tick" }, nowMs);
        this.#own.tick(nowMs);
        this.brakes.tick(nowMs);
        this.overload.lateMachines.expire(nowMs);
        this.broadcast.handle({ kind: "tick" }, nowMs);
        this.syncClient.handle({ kind: "tick" }, nowMs);
        this.syncServer.handle({ kind: "tick" }, nowMs);
        break;
    }
    this.collection?.step(nowMs);
    this.#collect(nowMs);
  }

  /**
   * Returns true if a broadcast frame is left to sync, so that the caller need not decode it. That can
   * change the deadline, but causes no output.
   */
  dropsFrame(frame: Uint8Array, nowMs: number): boolean {
    const outline = this.overload.isActive(nowMs) ? readOutline(frame) : null;
    if (outline === null) return false;
    if (hasUrgentChange(outline.changes, this.#options.broadcast.urgentColumns)) return false;
    if (!this.overload.dropEarly(outline, nowMs)) return false;
    this.stats.changesReceived += outline.changeCount;
    this.syncClient.handle({ kind: "hint" }, nowMs);
    return true;
  }

  drain(): ReplicaOutput[] {
    const outputs = this.#outbox;
    this.#outbox = [];
    return outputs;
  }

  deadlineMs(): number {
    if (this.history?.isOldCopy === true) return this.collection?.sessionDeadlineMs ?? Infinity;
    return Math.min(
      this.swim.deadlineMs(),
      this.broadcast.deadlineMs(),
      this.brakes.deadlineMs(),
      this.#commits.deadlineMs(),
      this.#inboxWindow.dueMs,
      this.syncClient.deadlineMs(),
      this.syncServer.deadlineMs(),
      this.#own.deadlineMs(),
      this.collection?.deadlineMs() ?? Number.POSITIVE_INFINITY,
    );
  }

  /** An old copy exchanges nothing more under its actor ID. It only searches for the fork, and restarts. */
  #handleAsOldCopy(input: ReplicaInput, nowMs: number): void {
    if (input.kind === "collection") this.collection?.handle(input.input, nowMs);
    if (input.kind === "syncClient" && "sessionId" in input.input)
      this.collection?.handleStream(input.input);
    this.collection?.step(nowMs);
  }

  // ------------------------------------------------------------------ membership

  /**
   * Runs SWIM and drains its outputs immediately, because membership changes affect the other state
   * machines.
   */
  #runSwim(input: SwimInput, nowMs: number): void {
    this.swim.handle(input, nowMs);
    const events: SwimEvent[] = [];
    for (const output of this.swim.drain()) {
      if (output.kind === "send") {
        this.sendBudget.chargeSwim(packetBytes(output.packet));
        this.#outbox.push({ kind: "sendPacket", target: output.target, packet: output.packet });
      } else {
        this.#outbox.push({ kind: "notify", event: output.event });
        events.push(output.event);
      }
    }
    if (events.length > 0) this.#onSwimEvents(events, nowMs);
  }

  /**
   * Handles the membership events of one input. A packet can cause dozens, and a start one per
   * member, so the work that is proportional to the cluster size is done once for all of them.
   */
  #onSwimEvents(events: readonly SwimEvent[], nowMs: number): void {
    const { hasChanged, replaced, vacated } = addressChangesOf(events, this.swim);
    for (const address of vacated) this.rings.forget(address);
    if (hasChanged) this.#distributeMembers(nowMs);
    // The previous process at the address may have lost what was recently sent to it, and the
    // cached connection would be dead until it times out.
    for (const { before, after, reason } of replaced) {
      this.#outbox.push({ kind: "forget", target: before, reason });
      this.broadcast.handle({ kind: "peerRenewed", address: after }, nowMs);
    }
    for (const event of events) {
      if (event.kind === "renamed" || event.kind === "memberAlive") {
        const { id } = event.kind === "renamed" ? event.after : event.actor;
        this.syncClient.handle({ kind: "peerReturned", actorId: id }, nowMs);
      } else if (event.kind === "memberUp" || event.kind === "identityRenewed") {
        // Sync early, because a new member may have changes for us, and peers that marked us down
        // sent us nothing.
        this.syncClient.handle({ kind: "hint" }, nowMs);
      }
    }
  }

  #onReconnected(address: Address, nowMs: number): void {
    this.broadcast.handle({ kind: "peerRenewed", address }, nowMs);
    const member = this.swim.members.find(({ actor }) => actor.addr === address);
    if (member) this.syncClient.handle({ kind: "peerReturned", actorId: member.actor.id }, nowMs);
  }

  #distributeMembers(nowMs: number): void {
    this.#hasNewRings = false;
    const all = this.swim.peers;
    const choice = { prng: this.#options.prng, least: UNREACHED_MIN, before: this.#partners };
    const peers = credibleOf(all, this.#isReached, choice);
    const isChoice = peers.length < all.length;
    this.#partners = new Set(isChoice ? peers.map(({ actor }) => actor.id) : []);
    const members = peers.map(({ actor }) => ({
      actorId: actor.id,
      address: actor.addr,
      clusterId: actor.clusterId,
      ring: this.rings.ring(actor.addr),
      rttMs: this.rings.rttMs(actor.addr),
    }));
    this.#hasHadPeer ||= members.length > 0;
    const accepted = members.filter(({ actorId }) => this.collection?.rejects(actorId) !== true);
    this.broadcast.handle({ kind: "members", members: accepted }, nowMs);
    this.syncClient.handle({ kind: "candidates", peers: members }, nowMs);
  }

  // ------------------------------------------------------------------ changes

  #onBroadcast(input: Extract<ReplicaInput, { kind: "broadcast" }>, nowMs: number): void {
    const { changeset, clusterId } = input;
    const { self } = this.swim;
    if (clusterId !== self.clusterId || this.collection?.rejects(changeset.actorId) === true) {
      this.stats.otherCluster++;
      return;
    }
    this.stats.changesReceived += changeWeight(changeset);
    if (changeset.actorId === self.id) {
      this.stats.own++;
      return;
    }
    if (this.broadcast.hasSeen(changeset) || this.#inbox.has(changeset)) {
      this.stats.known++;
      this.stats.knownLately++;
      if (this.brakes.holds(changeset)) return;
      this.broadcast.handle({ ...input, kind: "received", isNew: false }, nowMs);
      return;
    }
    if (changeset.ts !== null) this.#mergeClock(changeset.ts, nowMs);
    const isHeld = this.completeness.isReused(changeset) || this.quarantine.holds(changeset);
    const verdict = isHeld ? "known" : this.bookkeeping.classifyBroadcast(changeset);
    if (verdict === "invalid") {
      this.stats.invalid++;
      return;
    }
    const isNew = verdict !== "known";
    const isOrdinary = isNew && !this.#isUrgent(changeset);
    const lane = isOrdinary ? this.overload.laneOf(input, nowMs) : "urgent";
    if (lane === null) return this.syncClient.handle({ kind: "hint" }, nowMs);
    if (isNew && !this.#admits(changeset.actorId)) return;
    if (isNew) this.stats.new++;
    else this.stats.known++;
    if (isNew) this.brakes.received(input, nowMs);
    else if (!this.brakes.holds(changeset)) {
      this.broadcast.handle({ ...input, kind: "received", isNew }, nowMs);
    }
    if (!isNew) return;
    if (!isOrdinary) this.overload.lateMachines.recordUrgent(changeset.actorId, nowMs);
    const isUrgent = lane === "urgent";
    const dropped = this.#inbox.add(changeset, { isUrgent });
    const mayWait = !isUrgent && this.#options.batchesChanges === true;
    this.#inboxWindow.add(changeset, mayWait, nowMs, this.#unixMs(nowMs));
    if (dropped.length > 0) this.#missed(dropped, nowMs);
  }

  #unixMs(nowMs: number): number {
    return ntp64ToUnixMs(this.#options.wallNtp64(nowMs));
  }

  /**
   * Returns whether a writing replica's changes are accepted, and emits an event if they are not.
   */
  #admits(actorId: ActorId): boolean {
    if (this.admission.admits(actorId)) return true;
    this.#outbox.push({ kind: "strangerRefused", actorId, times: this.admission.refused });
    return false;
  }

  /**
   * Handles changesets that were dropped before being stored. A later copy is accepted, and sync is
   * triggered to fetch them.
   */
  #missed(changesets: readonly Changeset[], nowMs: number): void {
    for (const changeset of changesets) this.broadcast.forget(changeset);
    this.syncClient.handle({ kind: "hint" }, nowMs);
  }

  #isUrgent(changeset: Changeset): boolean {
    return (
      changeset.kind === "full" &&
      hasUrgentChange(changeset.changes, this.#options.broadcast.urgentColumns)
    );
  }

  #onCommitted(input: Extract<ReplicaInput, { kind: "committed" }>, nowMs: number): void {
    const [{ commit }, { id }] = [input, this.swim.self];
    this.bookkeeping.recordComplete(id, { start: commit.version, end: commit.version });
    this.#commits.expectsMore = input.hasMore === true;
    this.brakes.committed(commit, input.bodies, nowMs);
  }

  #leave(nowMs: number): void {
    this.brakes.flush();
    this.#passToBroadcaster(nowMs, Number.POSITIVE_INFINITY);
    this.#inboxWindow.expedite();
    this.broadcast.handle({ kind: "leave" }, nowMs);
  }

  #passToStore(nowMs: number): void {
    if (this.#isInboxDue) this.#inboxWindow.expedite();
    if (!this.#inboxWindow.release(nowMs) && !this.#isInboxDue) return;
    for (let batch = this.#inbox.take(); batch !== null; batch = this.#inbox.take()) {
      this.#outbox.push({ kind: "apply", ...batch });
    }
    this.#isInboxDue = this.#inbox.stats.waiting > 0;
  }

  /** Passes on what the write rate limit has released, and the local commits that are due at `dueMs`. */
  #passToBroadcaster(nowMs: number, dueMs = nowMs): void {
    for (const input of this.brakes.drain()) {
      if (input.kind === "committed" && this.history?.withholds(input) === true) continue;
      // The first peer fetches earlier commits by sync, so they need not even be encoded.
      if (input.kind === "committed" && !this.#hasHadPeer) continue;
      if (input.kind === "committed" && this.#options.batchesChanges === true)
        this.#commits.add(input, nowMs, this.#unixMs(nowMs));
      else this.broadcast.handle(input, nowMs);
    }
    const batch = this.#commits.take(dueMs);
    if (batch !== null) this.broadcast.handle(batch, nowMs);
  }

  #onApplied(batchId: number, outcomes: readonly ApplyOutcome[], nowMs: number): void {
    const batch = this.#inbox.finish(batchId);
    if (!batch) return;
    if (outcomes.length === 0) return this.#missed(batch.changesets, nowMs);
    for (const outcome of outcomes) {
      this.bookkeeping.follow(outcome);
      this.admission.decided(outcome.changeset.actorId);
      if (outcome.kind === "refused") {
        this.stats.refused++;
        // Every copy of such a changeset would be rejected too, after it had been relayed again.
        if (outcome.reason === NEEDS_SYNC) this.syncClient.handle({ kind: "hint" }, nowMs);
        else this.broadcast.forget(outcome.changeset);
      }
    }
    // A version arrived out of order. Request the gap without waiting for the next scheduled round.
    const hasGap = ({ changeset }: ApplyOutcome): boolean =>
      this.bookkeeping.lackingVersions(changeset.actorId) > 0;
    const gaps = outcomes.filter(hasGap);
    if (gaps.length === 0) return;
    // An urgent change overtakes the inbox. Its actor is checked again when the inbox is applied.
    const overtaken = batch.isUrgent ? this.#inbox.actorsOfOrdinary() : null;
    if (gaps.every(({ changeset }) => overtaken?.has(changeset.actorId))) return;
    this.syncClient.handle({ kind: "hint" }, nowMs);
  }

  #onSyncClient(input: SyncClientInput, nowMs: number): void {
    if (input.kind === "message" && !this.isRecovering) this.history?.receive(input.message, nowMs);
    if (this.history?.isOldCopy === true) return;
    if ("sessionId" in input && input.sessionId < 0) return this.collection?.handleStream(input);
    if (input.kind === "applied") {
      for (const outcome of input.outcomes) this.bookkeeping.follow(outcome);
    }
    // Otherwise sync would deliver the inbox's versions first, and respond by running more often.
    if (input.kind === "message") this.#inboxWindow.expedite();
    this.syncClient.handle(this.#withoutRejectedActors(input), nowMs);
  }

  /**
   * Removes actors that are not admitted from a server's sync state, so that their versions are not
   * requested.
   */
  #withoutRejectedActors(input: SyncClientInput): SyncClientInput {
    if (input.kind !== "message" || input.message.kind !== "state") return input;
    const { state } = input.message;
    const rejected = [...state.heads.keys()].filter((actorId) => !this.#admits(actorId));
    if (rejected.length === 0) return input;
    const heads = new Map(state.heads);
    for (const actorId of rejected) heads.delete(actorId);
    return { ...input, message: { kind: "state", state: { ...state, heads } } };
  }

  #mergeClock(ts: bigint, nowMs: number): void {
    const merged = this.#hlc.merge(ts, this.#options.wallNtp64(nowMs));
    if (!merged.ok) this.stats.clockSkews++;
  }

  // ------------------------------------------------------------------ outputs

  /**
   * Collects the outputs of all components. Batches for the store come first, because they may take
   * a machine out of service.
   */
  #collect(nowMs: number): void {
    this.#passToStore(nowMs);
    this.#passToBroadcaster(nowMs);
    const ownHead = this.bookkeeping.head(this.#options.self.id);
    if (this.brakes.requestsFsync(ownHead, nowMs)) this.#outbox.push({ kind: "makeDurable" });
    for (const event of this.brakes.drainEvents()) this.#outbox.push({ kind: "braked", ...event });
    for (const output of this.broadcast.drain()) {
      if (output.kind === "send") this.#outbox.push({ ...output, kind: "sendFrames" });
      else this.#outbox.push({ kind: "dropped", reason: output.reason, count: output.count });
    }
    for (const output of this.syncClient.drain()) {
      if (output.kind === "clock") this.#mergeClock(output.ts, nowMs);
      else if (output.kind === "compared") this.#own.compared(output, nowMs);
      else {
        if (output.kind === "send") this.sendBudget.chargeSync(output.message);
        this.#outbox.push({ kind: "syncClient", output });
        const isRoundFinished = output.kind === "notify" && output.event.kind === "roundFinished";
        if (isRoundFinished) this.admission.forget();
        if (isRoundFinished) this.#own.roundFinished(nowMs);
      }
    }
    for (const output of this.syncServer.drain()) {
      if (output.kind === "clock") this.#mergeClock(output.ts, nowMs);
      else {
        if (output.kind === "send") this.sendBudget.chargeSync(output.message);
        this.#outbox.push({ kind: "syncServer", output });
      }
    }
  }
}

/** Minimum number of never-reached members that this replica still exchanges state with. */
const UNREACHED_MIN = 128;
