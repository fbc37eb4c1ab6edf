/**
 * The client side of sync (anti-entropy), which learns which versions (transactions) other replicas
 * have and requests the missing ones.
 *
 * It works in rounds, with a backoff between them that a sign of missing versions can shorten. A
 * round opens concurrent sessions with several servers, compares sync states, and requests each
 * missing version from only one server. It ends when all sessions have ended and everything
 * received is applied. If a session breaks, its outstanding versions are requested from the other
 * servers, so only the responses in transit are lost.
 *
 * There are three levels of backpressure. A window limits the outstanding versions, and grows as
 * responses arrive. No requests are sent while too many changes are waiting for the store. At twice
 * that limit, the driver stops reading. `ApplyQueue` batches the changes to keep the store busy.
 *
 * Changes received by sync are not relayed. The protocol is described in
 * docs/internals/wire-protocol.md.
 */
import { backoffMs } from "#base/backoff.ts";
import type { ActorId, ApplyOutcome, Changeset } from "../../types.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { Prng } from "#base/prng.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { SyncGate } from "../collection/messages.ts";
import type { ApplyQueue } from "../apply-queue.ts";
import type { Quarantine } from "../quarantine.ts";
import { changeWeight, type ApplyQueueStats } from "../replica-stats.ts";
import { RequestWindow } from "./request-window.ts";
import { ClientSession } from "./client-session.ts";
import {
  createSyncClientStats,
  type SessionEnd,
  type SyncClientEvent,
  type SyncClientInput,
  type SyncClientOutput,
  type SyncClientStats,
} from "./client-types.ts";
import type { SyncClientConfig, SyncIdentity } from "./config.ts";
import type { SessionMessage } from "./messages.ts";
import {
  type ActorNeeds,
  computeNeeds,
  countNeeds,
  type PlannedRequest,
  type RoundPlan,
  withhold,
} from "./needs.ts";
import { RecoveryPeers } from "./recovery-peers.ts";
import { choosePeers, type SyncPeer } from "./peer-choice.ts";
import { RejectedVersions } from "./rejected-versions.ts";
import { ReturnedPeers } from "./returned-peers.ts";
import { createRound, type Round } from "./round.ts";
import { SnapshotGate } from "./snapshot-gate.ts";
import { SyncOffers } from "./sync-offers.ts";
import { createSyncQueue } from "./sync-queue.ts";
import type { SyncResponse, SyncState } from "../wire/types.ts";
import type { Completeness } from "../recovery/completeness.ts";
import { OWN_HEAD_ACCEPTED_MAX } from "../recovery/recovery.ts";

/**
 * Dependencies of the sync client. `stamp` issues a timestamp from the replica's hybrid logical
 * clock.
 */
interface SyncClientOptions {
  readonly identity: SyncIdentity;
  readonly config: SyncClientConfig;
  /** The replica's record of received versions. The client only reads it. */
  readonly bookkeeping: Bookkeeping;
  readonly quarantine: Quarantine;
  readonly prng: Prng;
  readonly stamp: (nowMs: number) => bigint;
  readonly collection?: SyncGate | undefined;
  readonly completeness: Completeness;
  /** See `Overload.isPausingMerges`. */
  readonly isStorePausing?: () => boolean;
}

/** The sync client state machine. */
export class SyncClient implements StateMachine<SyncClientInput, SyncClientOutput> {
  readonly stats: SyncClientStats = createSyncClientStats();
  readonly refusedVersions: RejectedVersions;
  readonly offers: SyncOffers;
  readonly #completeness: Completeness;
  readonly snapshots = new SnapshotGate();
  readonly #identity: SyncIdentity;
  readonly #config: SyncClientConfig;
  readonly #bookkeeping: Bookkeeping;
  readonly #quarantine: Quarantine;
  readonly #prng: Prng;
  readonly #stamp: (nowMs: number) => bigint;
  readonly #collection: SyncClientOptions["collection"];
  readonly #queue: ApplyQueue;
  readonly #sessions = new Map<number, ClientSession>();
  readonly #lastSyncMs = new Map<ActorId, number>();
  #outbox: SyncClientOutput[] = [];
  #peers: readonly SyncPeer[] = [];
  #nextSessionId = 1;
  /** The running round, or null between rounds. */
  #round: Round | null = null;
  /** Start time of the next round, if none is running. */
  #nextRoundMs = 0;
  /** Number of consecutive rounds that gave no reason to sync again soon. */
  #idleRounds = 0;
  /** True if the last round reached a server and found nothing missing. */
  #isInStep = false;
  /** True if a sign of missing versions has arrived since the last round started. */
  #isHinted = false;
  #lastRoundEndMs = Number.NEGATIVE_INFINITY;
  readonly #window: RequestWindow;
  #isReadingPaused = false;
  #isPaused = false;
  readonly #recoveryPeers = new RecoveryPeers();
  readonly #returnedPeers = new ReturnedPeers();
  #stateAhead: SyncState | null = null;

  constructor(options: SyncClientOptions) {
    this.#identity = options.identity;
    this.#config = options.config;
    this.#bookkeeping = options.bookkeeping;
    this.#quarantine = options.quarantine;
    this.#prng = options.prng;
    this.#stamp = options.stamp;
    this.#collection = options.collection;
    this.#queue = createSyncQueue(options.config);
    const { isStorePausing } = options;
    const load = { sessions: this.#sessions, queue: this.#queue, isStorePausing };
    this.#window = new RequestWindow(options.config, load);
    this.refusedVersions = new RejectedVersions(options.bookkeeping);
    this.offers = new SyncOffers(options.bookkeeping);
    this.#completeness = options.completeness;
  }

  get isRunning(): boolean {
    return this.#round !== null;
  }

  handle(input: SyncClientInput, nowMs: number): void {
    switch (input.kind) {
      case "candidates":
        return this.#onCandidates(input.peers, nowMs);
      case "hint":
        return this.#onHint(nowMs);
      case "peerReturned":
        this.#returnedPeers.add(input.actorId, nowMs + this.#config.catchUpMs);
        return this.#onHint(nowMs);
      case "opened":
        return this.#onOpened(input.sessionId, nowMs);
      case "openFailed":
        return this.#onEnd(input.sessionId, "open failed", nowMs);
      case "message":
        return this.#onMessage(input, nowMs);
      case "finished":
        return this.#onFinished(input.sessionId, nowMs);
      case "broken":
        return this.#onEnd(input.sessionId, "broken", nowMs);
      case "applied":
        return this.#onApplied(input, nowMs);
      case "recoverOwn":
        return this.#recoveryPeers.setOn(input.isOn);
      case "pause":
        this.#isPaused = input.isPaused;
        return;
      case "tick":
        return this.#onTick(nowMs);
    }
  }

  /** Statistics of the queue of changesets received by sync. */
  get queueStats(): ApplyQueueStats {
    return this.#queue.stats;
  }

  /**
   * Returns the sync state of the last server that had versions we lack, or null if there was none
   * since the previous call.
   */
  takeStateAhead(): SyncState | null {
    const state = this.#stateAhead;
    this.#stateAhead = null;
    return state;
  }

  drain(): SyncClientOutput[] {
    const outputs = this.#outbox;
    this.#outbox = [];
    return outputs;
  }

  deadlineMs(): number {
    if (this.#round === null) {
      const isIdle = this.#peers.length === 0 || this.#isPaused;
      return isIdle ? Number.POSITIVE_INFINITY : this.#nextRoundMs;
    }
    let least = Number.POSITIVE_INFINITY;
    for (const session of this.#sessions.values()) {
      least = Math.min(least, session.deadlineMs(this.#config));
    }
    return least;
  }

  // ---------------------------------------------------------------- rounds

  #onCandidates(peers: readonly SyncPeer[], nowMs: number): void {
    this.#peers = peers;
    const known = new Set(peers.map((peer) => peer.actorId));
    for (const actorId of this.#lastSyncMs.keys()) {
      if (!known.has(actorId)) this.#lastSyncMs.delete(actorId);
    }
    this.#joinMore(nowMs);
  }

  #onHint(nowMs: number): void {
    this.#isHinted = true;
    if (this.#round !== null) return;
    const dueMs = Math.max(nowMs, this.#lastRoundEndMs + this.#config.hintDelayMs);
    this.#nextRoundMs = Math.min(this.#nextRoundMs, dueMs);
  }

  #onTick(nowMs: number): void {
    for (const session of this.#sessions.values()) {
      if (nowMs >= session.deadlineMs(this.#config)) this.#onTimeout(session, nowMs);
    }
    if (this.#round === null && nowMs >= this.deadlineMs()) this.#startRound(nowMs);
  }

  #startRound(nowMs: number): void {
    // One server is enough if the last round found nothing and there is no sign of missing
    // versions.
    const isQuiet = this.#isInStep && !this.#isHinted && !this.#bookkeeping.isLacking();
    this.#isHinted = false;
    this.stats.rounds += 1;
    const round = createRound(nowMs);
    this.#round = round;
    this.#openSessions(round, isQuiet ? 1 : this.#config.serversMin, nowMs);
  }

  /**
   * Adds servers to a round that still has versions to request. They replace broken sessions, or
   * are members discovered after the round began. Otherwise a new replica would fetch everything
   * from the first member it finds.
   */
  #joinMore(nowMs: number): void {
    const round = this.#round;
    if (round === null || this.#isPaused) return;
    const isRecovering = this.#recoveryPeers.wantsMore(this.#peers, round, nowMs);
    if (isRecovering || this.#completeness.needsEveryMember)
      return this.#openSessions(round, this.#config.serversMax, nowMs);
    if (this.#sessions.size >= this.#config.serversMin) return;
    for (const session of this.#sessions.values()) {
      if (session.phase !== "asking" || !round.plan.hasNeeds(session.sessionId)) continue;
      return this.#openSessions(round, this.#config.serversMin, nowMs);
    }
  }

  #openSessions(round: Round, serversMin: number, nowMs: number): void {
    const chosen = choosePeers({
      peers: this.#recoveryPeers.prefer(
        this.#peers.filter((peer) => !round.asked.has(peer.actorId)),
      ),
      serversMin,
      serversMax: this.#config.serversMax,
      needOf: (actorId) => this.#bookkeeping.missingVersions(actorId),
      hasReturned: (actorId) => this.#returnedPeers.has(actorId),
      lastSyncMs: (actorId) => this.#lastSyncMs.get(actorId) ?? 0,
      prng: this.#prng,
    });
    for (const peer of chosen.slice(0, this.#config.serversMax - this.#sessions.size)) {
      const sessionId = this.#nextSessionId;
      this.#nextSessionId += 1;
      this.#sessions.set(sessionId, new ClientSession({ sessionId, peer, nowMs }));
      this.#lastSyncMs.set(peer.actorId, nowMs);
      round.asked.add(peer.actorId);
      this.stats.sessions += 1;
      this.#outbox.push({ kind: "open", sessionId, peer });
    }
  }

  #endRoundIfDone(nowMs: number): void {
    const round = this.#round;
    if (round === null || this.#sessions.size > 0 || this.#queue.size > 0) return;
    const { backoffMinMs, backoffMaxMs, hintDelayMs } = this.#config;
    this.#round = null;
    this.#lastRoundEndMs = nowMs;
    const isFruitful = round.applied > 0;
    const [members, { applied, asked }] = [this.#peers, round];
    const isJoining = this.#completeness.state === "incomplete";
    const result = this.offers.roundFinished({ applied, peers: members, isJoining, nowMs });
    this.#completeness.roundFinished({ ...result, asked, members });
    const hasCaughtUp = this.#completeness.state === "complete";
    const isFounding = this.#completeness.stamp.incomplete === "founding";
    const isCatchingUp = this.#returnedPeers.isAnyLeft(nowMs) || isFounding;
    this.#isInStep = hasCaughtUp && round.isInStep && round.received === 0 && !isCatchingUp;
    this.#idleRounds = isFruitful || isCatchingUp ? 0 : this.#idleRounds + 1;
    const waitMs = backoffMs(this.#idleRounds, { firstMs: backoffMinMs, maxMs: backoffMaxMs });
    const isMoreLikely = this.#isHinted || (isFruitful && this.#bookkeeping.isLacking());
    this.#nextRoundMs = nowMs + (isMoreLikely ? hintDelayMs : waitMs);
    this.#notify({
      kind: "roundFinished",
      servers: round.asked.size,
      receivedVersions: round.received,
      appliedVersions: round.applied,
      refused: round.refused,
      hasCaughtUp,
      isEveryPeerWithholding: round.withheld > 0 && round.withheld >= this.#peers.length,
      durationMs: nowMs - round.startedMs,
    });
  }

  // ---------------------------------------------------------------- sessions

  #onOpened(sessionId: number, nowMs: number): void {
    const session = this.#sessions.get(sessionId);
    if (session?.phase !== "opening") return;
    session.phase = "greeting";
    session.lastActivityMs = nowMs;
    const { actorId, clusterId } = this.#identity;
    this.#send(sessionId, {
      kind: "start",
      actorId,
      traceparent: null,
      tracestate: null,
      clusterId,
      supportsCompression: false,
      ...(this.#collection && { collection: this.#collection.stamp }),
    });
    this.#send(sessionId, { kind: "clock", ts: this.#stamp(nowMs) });
  }

  #onMessage(input: { sessionId: number; message: SessionMessage }, nowMs: number): void {
    const session = this.#sessions.get(input.sessionId);
    if (session === undefined) return;
    const { message } = input;
    session.lastActivityMs = nowMs;
    switch (message.kind) {
      case "rejection":
        return this.#abort({ session, end: `rejected: ${message.reason}`, nowMs });
      case "clock":
        this.#outbox.push({ kind: "clock", ts: message.ts });
        session.hasClock = true;
        return this.#onGreeting(session, nowMs);
      case "state":
        session.serverState = message.state;
        return this.#onGreeting(session, nowMs);
      case "changesets":
        this.#onChangesets(session, message.changesets);
        return this.#pump(nowMs);
      case "unreadable":
        this.#onUnreadable(session, message, nowMs);
        return this.#pump(nowMs);
      case "start":
      case "request":
      case "collection":
        return this.#abort({ session, end: "protocol violated", nowMs });
    }
  }

  #onGreeting(session: ClientSession, nowMs: number): void {
    const { serverState } = session;
    if (session.phase !== "greeting" || serverState === null || !session.hasClock) return;
    const round = this.#round;
    if (round === null) return;
    this.stats.serversCompared += 1;
    const needs = this.#needsFrom(session, serverState);
    const { actorId } = session.peer;
    const isAdmitted = this.#collection?.admitsServer(actorId, serverState.collection, nowMs);
    const hasCaughtUp = this.#completeness.state === "complete";
    const deferral = this.snapshots.inspect(actorId, serverState.collection, hasCaughtUp);
    this.#completeness.compared(session.peer, serverState, needs);
    if (deferral !== null || isAdmitted === false) {
      this.#outbox.push({ kind: "leave", sessionId: session.sessionId });
      this.#endSession({ session, end: deferral ?? "other horizon", nowMs });
      if (this.snapshots.phase === "fetching") this.#abortTransfers(nowMs);
      return;
    }
    withhold(needs, this.refusedVersions.backingOff(nowMs));
    withhold(needs, this.#quarantine.versions);
    session.serverState = null;
    this.offers.offered(actorId, needs, nowMs);
    const isInStep = countNeeds(needs) === 0;
    round.isInStep ||= isInStep;
    if (isInStep) {
      this.#outbox.push({ kind: "leave", sessionId: session.sessionId });
      const { isWithholding, incomplete = "founding" } = serverState.collection ?? {};
      const isWithheld = isWithholding && incomplete === "founding" && !hasCaughtUp;
      return this.#endSession({ session, end: isWithheld ? "withheld" : "nothing needed", nowMs });
    }
    this.#stateAhead = serverState;
    session.phase = "asking";
    round.plan.addServer(session.sessionId, needs);
    this.#pump(nowMs);
    this.#joinMore(nowMs);
  }

  /** Ends the sessions that are fetching versions, which the snapshot will contain. */
  #abortTransfers(nowMs: number): void {
    for (const session of this.#sessions.values()) {
      if (session.phase === "asking") this.#abort({ session, end: "snapshot", nowMs });
    }
  }

  #needsFrom(session: ClientSession, theirs: SyncState): Map<ActorId, ActorNeeds> {
    const { actorId } = this.#identity;
    const ours = this.#bookkeeping.syncState(actorId);
    if (!this.#recoveryPeers.isOn) return computeNeeds(ours, theirs);
    const ownHead = theirs.heads.get(actorId) ?? 0;
    this.#recoveryPeers.compared(session.peer.actorId);
    this.#outbox.push({ kind: "compared", peer: session.peer.actorId, ownHead });
    return computeNeeds(ours, theirs, OWN_HEAD_ACCEPTED_MAX);
  }

  #onChangesets(session: ClientSession, changesets: readonly Changeset[]): void {
    for (const changeset of changesets) {
      const { taken, closed } = session.handleResponse(changeset);
      const unseen = taken.filter((each) => this.#isNew(each));
      if (unseen.length === 0) this.stats.changesetsDropped += 1;
      for (const each of unseen) this.#queue.add(each, { isPartial: this.#isPartial(each) });
      const changes = changeWeight(changeset);
      this.stats.changesReceived += changes;
      this.stats.versionsReceived += closed;
      if (this.#round !== null) this.#round.received += closed;
      this.#window.onResponse(changes, closed);
    }
  }

  /**
   * Handles a version that cannot be decoded. It counts as this server's response, and is recorded
   * as rejected.
   */
  #onUnreadable(
    session: ClientSession,
    answer: Extract<SyncResponse, { kind: "unreadable" }>,
    nowMs: number,
  ): void {
    const { taken } = session.handleResponse({ ...answer, kind: "full", changes: [], ts: 0n });
    if (taken.length === 0) return;
    this.stats.changesetsUnreadable += 1;
    this.#onRefused(answer, answer.reason, nowMs);
  }

  #onRefused(
    version: { readonly actorId: ActorId; readonly version: number },
    reason: string,
    nowMs: number,
  ): void {
    const times = this.refusedVersions.add(version, nowMs);
    if (this.#round !== null) this.#round.refused += 1;
    const { actorId } = version;
    this.#notify({ kind: "refused", actorId, version: version.version, reason, times });
  }

  #isNew(changeset: Changeset): boolean {
    if (this.#quarantine.holds(changeset)) return false;
    const found = this.#bookkeeping.classify(changeset);
    return found !== "known" && found !== "invalid";
  }

  #isPartial(changeset: Changeset): boolean {
    if (changeset.kind !== "full") return false;
    return this.#bookkeeping.partial(changeset.actorId, changeset.version) !== undefined;
  }

  #onFinished(sessionId: number, nowMs: number): void {
    const session = this.#sessions.get(sessionId);
    if (session === undefined) return;
    if (session.phase === "finishing") return this.#endSession({ session, end: "done", nowMs });
    // The server sent FIN before we did, so no more responses will arrive.
    this.#abort({ session, end: "broken", nowMs });
  }

  #onEnd(sessionId: number, end: SessionEnd, nowMs: number): void {
    const session = this.#sessions.get(sessionId);
    if (session !== undefined) this.#endSession({ session, end, nowMs });
  }

  #onTimeout(session: ClientSession, nowMs: number): void {
    const isTooOld = nowMs >= session.startedMs + this.#config.sessionMaxMs;
    if (!isTooOld && this.#isReadingPaused) {
      // The session is idle only because we paused reading.
      session.lastActivityMs = nowMs;
    } else if (!isTooOld && session.phase === "asking") {
      // The server may lack versions that it advertised. Continue with the rest, and do not request
      // those again in this round.
      session.writeOff();
      session.lastActivityMs = nowMs;
      this.#pump(nowMs);
    } else {
      this.#abort({ session, end: "timed out", nowMs });
    }
  }

  /** Aborts a session's stream and ends the session. */
  #abort(ending: { session: ClientSession; end: SessionEnd; nowMs: number }): void {
    this.#outbox.push({ kind: "abort", sessionId: ending.session.sessionId });
    this.#endSession(ending);
  }

  #endSession(ending: { session: ClientSession; end: SessionEnd; nowMs: number }): void {
    const { session, end, nowMs } = ending;
    this.#sessions.delete(session.sessionId);
    this.offers.sessionEnded(session, end);
    const plan = this.#round?.plan;
    plan?.removeServer(session.sessionId);
    this.stats.versionsGivenBack += session.openVersions;
    for (const { actorId, versions } of session.writeOff()) plan?.giveBack(actorId, versions);
    if (end === "done" || end === "nothing needed") {
      this.#returnedPeers.delete(session.peer.actorId);
    } else if (end === "withheld") {
      this.#isHinted = true;
      if (this.#round !== null) this.#round.withheld += 1;
    } else if (end === "other horizon") {
      this.#idleRounds = 0;
    } else if (end !== "snapshot") {
      this.stats.sessionsFailed += 1;
      const isEarly = session.phase === "opening" || session.phase === "greeting";
      if (isEarly) this.stats.handshakesFailed += 1;
    }
    this.#notify({ kind: "sessionEnded", peer: session.peer, reason: end });
    this.#joinMore(nowMs);
    this.#pump(nowMs);
  }

  // ---------------------------------------------------------------- requesting and applying

  #onApplied(input: { batchId: number; outcomes: readonly ApplyOutcome[] }, nowMs: number): void {
    if (this.#queue.finish(input.batchId) === null) return;
    if (input.outcomes.length === 0) this.offers.storeFailed();
    for (const outcome of input.outcomes) {
      if (outcome.kind === "refused") {
        this.stats.changesetsRefused += 1;
        const { changeset, reason } = outcome;
        if (changeset.kind === "full") this.#onRefused(changeset, reason, nowMs);
      } else if (outcome.kind !== "known" && this.#round !== null) this.#round.applied += 1;
    }
    this.#pump(nowMs);
  }

  /**
   * Makes all possible progress: sends batches to the store, sends requests, and finishes sessions
   * and the round.
   */
  #pump(nowMs: number): void {
    if (this.#sessions.size === 0) this.#queue.flush();
    for (let batch = this.#queue.take(); batch !== null; batch = this.#queue.take()) {
      const { batchId, changesets } = batch;
      this.#outbox.push({ kind: "apply", batchId, changesets });
    }
    this.#steerReading();
    const plan = this.#round?.plan;
    if (plan !== undefined) {
      for (const session of this.#sessions.values()) {
        if (session.phase === "asking") this.#requestOrFinish({ session, plan, nowMs });
      }
    }
    this.#endRoundIfDone(nowMs);
  }

  #requestOrFinish(turn: { session: ClientSession; plan: RoundPlan; nowMs: number }): void {
    const { session, plan, nowMs } = turn;
    const { sessionId } = session;
    const { needsPerTurn, pieceVersionsMax } = this.#config;
    const roomLeft = (): number => this.#window.available(session);
    for (let room = roomLeft(); room > 0; room = roomLeft()) {
      const limits = { needsMax: needsPerTurn, pieceVersions: pieceVersionsMax, versionsMax: room };
      const requests = plan.takeTurn(sessionId, limits);
      if (requests.length === 0) break;
      for (const request of requests) this.#request(session, request);
      session.lastActivityMs = nowMs;
    }
    if (plan.hasNeeds(sessionId)) return;
    session.phase = "finishing";
    session.lastActivityMs = nowMs;
    this.#outbox.push({ kind: "finish", sessionId });
  }

  #request(session: ClientSession, request: PlannedRequest): void {
    const before = session.openVersions;
    session.recordRequest(request);
    this.stats.versionsRequested += session.openVersions - before;
    const { actorId, needs } = request;
    this.stats.needsSent += needs.length;
    // Send one actor per message, as Corrosion does.
    this.#send(session.sessionId, { kind: "request", requests: [{ actorId, needs }] });
  }

  #steerReading(): void {
    const { pendingChangesMax } = this.#config;
    const pending = this.#queue.pendingChanges;
    const isPaused = pending > (this.#isReadingPaused ? 1 : 2) * pendingChangesMax;
    if (isPaused === this.#isReadingPaused) return;
    this.#isReadingPaused = isPaused;
    this.#outbox.push({ kind: "reading", isPaused });
  }

  #send(sessionId: number, message: SessionMessage): void {
    this.#outbox.push({ kind: "send", sessionId, message });
  }

  #notify(event: SyncClientEvent): void {
    this.#outbox.push({ kind: "notify", event });
  }
}
