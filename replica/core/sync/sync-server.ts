/**
 * The server side of sync (anti-entropy), which sends its sync state (a summary of the
 * transactions, or "versions", that it has) and then reads the requested versions from the store,
 * newest first.
 *
 * It sends only what the store returned, so a version that is missing here gets no response instead
 * of being falsely reported as overwritten (Empty). Each session has limits on store reads in
 * flight, unsent frames and queued requests. A client that does not read is aborted, and one that
 * reads slowly gets smaller chunks.
 *
 * Corrosion runs six jobs per session in parallel. Here reads stay in order, because the store has
 * a single thread. The protocol is described in docs/internals/wire-protocol.md.
 */
import type { ActorId, Changeset, ReadVersionsRequest } from "../../types.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { CollectionMessage, SyncGate } from "../collection/messages.ts";
import { changeWeight } from "../replica-stats.ts";
import type { SyncRejection, SyncRequest, SyncState } from "../wire/types.ts";
import type { SyncIdentity, SyncServerConfig } from "./config.ts";
import type { SessionMessage } from "./messages.ts";
import { ServerSession } from "./server-session.ts";
import type { SendBudget } from "../send-budget.ts";

/**
 * An input to the sync server. The driver assigns session IDs, and inputs with unknown ones are
 * ignored.
 */
export type SyncServerInput =
  /** A peer opened a stream. `sessionId` must not have been used before. */
  | { readonly kind: "accepted"; readonly sessionId: number }
  | { readonly kind: "message"; readonly sessionId: number; readonly message: SessionMessage }
  /** The client's FIN arrived, after all its messages. */
  | { readonly kind: "finished"; readonly sessionId: number }
  /** The stream or its connection failed, or a message could not be decoded. */
  | { readonly kind: "broken"; readonly sessionId: number }
  /** The result of a `read` output. */
  | {
      readonly kind: "versions";
      readonly requestId: number;
      readonly changesets: readonly Changeset[];
    }
  /**
   * The stream accepted `frames` changeset frames. The driver must eventually report every such
   * frame.
   */
  | {
      readonly kind: "sent";
      readonly sessionId: number;
      readonly frames: number;
      readonly tookMs: number;
    }
  /** The response to a collection message, or null if the session must be aborted instead. */
  | {
      readonly kind: "collection";
      readonly sessionId: number;
      readonly response: CollectionMessage | null;
    }
  /** The tombstone horizon that the current clients have compared with theirs is out of date. */
  | { readonly kind: "horizonChanged" }
  | { readonly kind: "tick" };

export type SyncServerOutput =
  /** Send a message. Each changeset is one frame, and must be confirmed with a `sent` input. */
  | { readonly kind: "send"; readonly sessionId: number; readonly message: SessionMessage }
  /** Send FIN after the messages sent so far. No more outputs follow for this session. */
  | { readonly kind: "finish"; readonly sessionId: number }
  /** Abort both directions of the stream. No more outputs follow for this session. */
  | { readonly kind: "abort"; readonly sessionId: number }
  /**
   * Read from the store, then respond with a `versions` input. If the read fails, respond with no
   * changesets.
   */
  | {
      readonly kind: "read";
      readonly sessionId: number;
      readonly requestId: number;
      readonly request: ReadVersionsRequest;
    }
  /** A client's hybrid logical clock timestamp, to be merged into the local clock. */
  | { readonly kind: "clock"; readonly ts: bigint }
  | { readonly kind: "notify"; readonly event: SyncServerEvent };

/** Events for the log and metrics. */
type SyncServerEvent = {
  readonly kind: "sessionEnded";
  readonly peer: ActorId | null;
  readonly reason: ServerSessionEnd;
};

type ServerSessionEnd =
  | "done"
  /** The client needed no versions and closed the session. */
  | "nothing asked"
  | "broken"
  | "timed out"
  /** The session was idle and was evicted to admit another client. */
  | "gave way"
  | "other horizon"
  | "too many streams"
  | "too many needs"
  | "protocol violated"
  | `rejected: ${SyncRejection}`;

/** Sync server counters since startup. */
interface SyncServerStats {
  sessions: number;
  sessionsFailed: number;
  /** Number of needs received. A need is a range of versions or part of one version. */
  needsReceived: number;
  changesetsSent: number;
  /** Column changes sent. A changeset without changes counts as one. */
  changesSent: number;
  reads: number;
}

/**
 * Dependencies of the sync server. `stamp` issues a timestamp from the replica's hybrid logical
 * clock.
 */
interface SyncServerOptions {
  readonly identity: SyncIdentity;
  readonly config: SyncServerConfig;
  /** The replica's record of received versions. The server only reads it. */
  readonly bookkeeping: Bookkeeping;
  readonly stamp: (nowMs: number) => bigint;
  /**
   * Returns the latest local version to advertise to clients, given the actual `head`. By default,
   * the actual head is advertised.
   */
  readonly ownHead?: (head: number, nowMs: number) => number;
  /** The byte budget that limits responses. By default, they are not limited. */
  readonly sendBudget?: Pick<SendBudget, "isOpenForSync" | "opensForSyncAtMs">;
  readonly collection?: SyncGate | undefined;
}

/** The sync server state machine. */
export class SyncServer implements StateMachine<SyncServerInput, SyncServerOutput> {
  readonly stats: SyncServerStats = {
    sessions: 0,
    sessionsFailed: 0,
    needsReceived: 0,
    changesetsSent: 0,
    changesSent: 0,
    reads: 0,
  };
  readonly #identity: SyncIdentity;
  readonly #config: SyncServerConfig;
  readonly #bookkeeping: Bookkeeping;
  readonly #stamp: (nowMs: number) => bigint;
  readonly #ownHead: (head: number, nowMs: number) => number;
  readonly #sendBudget: SyncServerOptions["sendBudget"];
  readonly #collection: SyncServerOptions["collection"];
  /** Sessions that have requested versions to read but are waiting for the send budget. */
  readonly #heldBack = new Set<ServerSession>();
  readonly #sessions = new Map<number, ServerSession>();
  /** Maps the ID of each store read to its session ID. */
  readonly #sessionByRead = new Map<number, number>();
  #outbox: SyncServerOutput[] = [];
  #nextRequestId = 1;

  constructor(options: SyncServerOptions) {
    this.#identity = options.identity;
    this.#config = options.config;
    this.#bookkeeping = options.bookkeeping;
    this.#stamp = options.stamp;
    this.#ownHead = options.ownHead ?? ((head) => head);
    this.#sendBudget = options.sendBudget;
    this.#collection = options.collection;
  }

  /** Number of sessions that have completed the handshake and not ended. */
  get servingCount(): number {
    return this.#countIn("serving");
  }

  handle(input: SyncServerInput, nowMs: number): void {
    switch (input.kind) {
      case "accepted":
        return this.#onAccepted(input.sessionId, nowMs);
      case "message":
        return this.#onMessage(input, nowMs);
      case "finished":
        return this.#onFinished(input.sessionId, nowMs);
      case "broken":
        return this.#onBroken(input.sessionId);
      case "versions":
        return this.#onVersions(input, nowMs);
      case "sent":
        return this.#onSent(input, nowMs);
      case "collection":
        return this.#onCollectionResponse(input, nowMs);
      case "horizonChanged":
        for (const { sessionId, phase, isForCollection } of this.#sessions.values()) {
          if (phase === "serving" && !isForCollection) this.#abort(sessionId, "other horizon");
        }
        return;
      case "tick":
        return this.#onTick(nowMs);
    }
  }

  drain(): SyncServerOutput[] {
    const outputs = this.#outbox;
    this.#outbox = [];
    return outputs;
  }

  deadlineMs(): number {
    let least = Number.POSITIVE_INFINITY;
    for (const session of this.#sessions.values()) {
      least = Math.min(least, session.deadlineMs(this.#config));
    }
    if (this.#heldBack.size > 0)
      least = Math.min(least, this.#sendBudget?.opensForSyncAtMs() ?? least);
    return least;
  }

  #onAccepted(sessionId: number, nowMs: number): void {
    const greeting = this.#countIn("greeting") + this.#countIn("clocking");
    const chunkBytes = this.#config.chunkBytesMax;
    this.#sessions.set(sessionId, new ServerSession({ sessionId, nowMs, chunkBytes }));
    this.stats.sessions += 1;
    if (greeting >= this.#config.handshakesMax) this.#abort(sessionId, "too many streams");
  }

  #onMessage(input: { sessionId: number; message: SessionMessage }, nowMs: number): void {
    const session = this.#sessions.get(input.sessionId);
    if (session === undefined) return;
    const { message } = input;
    const step = `${session.phase} ${message.kind}` as const;
    if (session.unsentFrames === 0) session.lastActivityMs = nowMs;
    if (step === "greeting start" && message.kind === "start") {
      session.client = { actorId: message.actorId, stamp: message.collection };
      session.phase = "clocking";
      const isAdmitted =
        message.clusterId === this.#identity.clusterId &&
        this.#collection?.admitsClient(message.actorId, message.collection, nowMs) !== false;
      if (!isAdmitted) this.#reject(session, "differentCluster");
    } else if (step === "clocking clock" && message.kind === "clock") {
      this.#outbox.push({ kind: "clock", ts: message.ts });
      this.#admit(session, nowMs);
    } else if (
      step === "serving request" &&
      message.kind === "request" &&
      !session.isForCollection
    ) {
      this.#onRequests(session, message.requests, nowMs);
    } else if (step === "serving collection" && message.kind === "collection") {
      this.#onCollectionMessage(session, message.message);
    } else {
      this.#abort(session.sessionId, "protocol violated");
    }
  }

  #onCollectionMessage(session: ServerSession, message: CollectionMessage): void {
    const { client, hasRequested, isResponding } = session;
    if (this.#collection === undefined || client === null || hasRequested || isResponding) {
      return this.#abort(session.sessionId, "protocol violated");
    }
    session.isForCollection = true;
    session.isResponding = true;
    this.#collection.serve(session.sessionId, message, client);
  }

  #onCollectionResponse(
    { sessionId, response }: Extract<SyncServerInput, { kind: "collection" }>,
    nowMs: number,
  ): void {
    const session = this.#sessions.get(sessionId);
    if (session === undefined) return;
    if (response === null) return this.#abort(sessionId, "broken");
    session.isResponding = false;
    session.lastActivityMs = nowMs;
    this.#send(sessionId, { kind: "collection", message: response });
    this.#pump(session, nowMs);
  }

  #admit(session: ServerSession, nowMs: number): void {
    // A Corrosion client would take the incomplete state for all of the data, and become ready without it.
    if (this.#collection?.stamp.isWithholding && session.client?.stamp === undefined) {
      return this.#reject(session, "maxConcurrencyReached");
    }
    if (this.servingCount >= this.#config.sessionsMax && !this.#evictIdleSession(nowMs)) {
      return this.#reject(session, "maxConcurrencyReached");
    }
    session.phase = "serving";
    const stamp = this.#collection && { collection: this.#collection.stamp };
    const state = { ...this.#state(nowMs), ...stamp };
    this.#send(session.sessionId, { kind: "state", state });
    this.#send(session.sessionId, { kind: "clock", ts: this.#stamp(nowMs) });
    this.#pump(session, nowMs);
  }

  /**
   * Evicts the longest-idle session if it has been idle long enough. Returns whether one was
   * evicted.
   */
  #evictIdleSession(nowMs: number): boolean {
    let longest: ServerSession | null = null;
    for (const session of this.#sessions.values()) {
      if (session.phase !== "serving" || !session.isIdle) continue;
      if (nowMs < session.lastActivityMs + this.#config.idleEvictionMs) continue;
      if (longest === null || session.lastActivityMs < longest.lastActivityMs) longest = session;
    }
    if (longest !== null) this.#abort(longest.sessionId, "gave way");
    return longest !== null;
  }

  #state(nowMs: number): SyncState {
    const { actorId } = this.#identity;
    const state = this.#bookkeeping.syncState(actorId);
    const head = state.heads.get(actorId);
    const advertised = head === undefined ? 0 : this.#ownHead(head, nowMs);
    if (head === undefined || advertised === head) return state;
    const heads = new Map(state.heads);
    if (advertised > 0) heads.set(actorId, advertised);
    else heads.delete(actorId);
    return { ...state, heads };
  }

  #onRequests(session: ServerSession, requests: readonly SyncRequest[], nowMs: number): void {
    for (const { actorId, needs } of requests) {
      for (const need of needs) {
        if (session.waitingNeeds >= this.#config.needsMax) {
          return this.#abort(session.sessionId, "too many needs");
        }
        session.queue(actorId, need);
        this.stats.needsReceived += 1;
      }
    }
    this.#pump(session, nowMs);
  }

  #onFinished(sessionId: number, nowMs: number): void {
    const session = this.#sessions.get(sessionId);
    if (session === undefined) return;
    if (session.phase !== "serving") return this.#abort(sessionId, "broken");
    session.isClientFinished = true;
    if (session.unsentFrames === 0) session.lastActivityMs = nowMs;
    this.#pump(session, nowMs);
  }

  #onBroken(sessionId: number): void {
    const session = this.#sessions.get(sessionId);
    const hasLeft = session?.phase === "serving" && !session.hasRequested;
    this.#remove(sessionId, hasLeft ? "nothing asked" : "broken");
  }

  #onVersions(input: { requestId: number; changesets: readonly Changeset[] }, nowMs: number): void {
    const sessionId = this.#sessionByRead.get(input.requestId);
    if (sessionId === undefined) return;
    this.#sessionByRead.delete(input.requestId);
    const session = this.#sessions.get(sessionId);
    if (session === undefined) return;
    const request = session.reads.get(input.requestId);
    session.reads.delete(input.requestId);
    const { changesets } = input;
    if (request !== undefined) session.resume(request, changesets);
    if (changesets.length > 0) {
      if (session.unsentFrames === 0) session.lastActivityMs = nowMs;
      session.unsentFrames += changesets.length;
      this.stats.changesetsSent += changesets.length;
      for (const changeset of changesets) this.stats.changesSent += changeWeight(changeset);
      this.#send(sessionId, { kind: "changesets", changesets });
    }
    this.#pump(session, nowMs);
  }

  #onSent(input: { sessionId: number; frames: number; tookMs: number }, nowMs: number): void {
    const session = this.#sessions.get(input.sessionId);
    if (session === undefined) return;
    session.unsentFrames = Math.max(0, session.unsentFrames - input.frames);
    session.lastActivityMs = nowMs;
    const { slowSendMs, chunkBytesMin } = this.#config;
    if (input.tookMs > slowSendMs) session.shrinkChunks(chunkBytesMin);
    this.#pump(session, nowMs);
  }

  #onTick(nowMs: number): void {
    // Resume sessions in order. If one exhausts the budget, the rest keep their position.
    for (const session of this.#heldBack) {
      if (this.#sendBudget?.isOpenForSync(nowMs) === false) break;
      this.#heldBack.delete(session);
      this.#pump(session, nowMs);
    }
    for (const session of this.#sessions.values()) {
      if (nowMs >= session.deadlineMs(this.#config)) this.#abort(session.sessionId, "timed out");
    }
  }

  /**
   * Starts as many store reads as the limits allow, and ends the session once every request has
   * been served.
   */
  #pump(session: ServerSession, nowMs: number): void {
    const { readsMax, readVersionsMax, unsentMax } = this.#config;
    const headOf = (actorId: ActorId): number => this.#bookkeeping.head(actorId);
    while (session.reads.size < readsMax && session.unsentFrames < unsentMax) {
      if (session.waitingNeeds > 0 && this.#sendBudget?.isOpenForSync(nowMs) === false) {
        this.#heldBack.add(session);
        break;
      }
      const request = session.takeRead(readVersionsMax, headOf);
      if (request === null) break;
      const requestId = this.#nextRequestId;
      this.#nextRequestId += 1;
      this.#sessionByRead.set(requestId, session.sessionId);
      session.reads.set(requestId, request);
      this.stats.reads += 1;
      this.#outbox.push({ kind: "read", sessionId: session.sessionId, requestId, request });
    }
    if (!session.isClientFinished || !session.isIdle) return;
    this.#outbox.push({ kind: "finish", sessionId: session.sessionId });
    this.#remove(session.sessionId, session.hasRequested ? "done" : "nothing asked");
  }

  #reject(session: ServerSession, reason: SyncRejection): void {
    this.#send(session.sessionId, { kind: "rejection", reason });
    this.#outbox.push({ kind: "finish", sessionId: session.sessionId });
    this.#remove(session.sessionId, `rejected: ${reason}`, true);
  }

  #abort(sessionId: number, reason: ServerSessionEnd): void {
    this.#outbox.push({ kind: "abort", sessionId });
    this.#remove(sessionId, reason);
  }

  #remove(sessionId: number, reason: ServerSessionEnd, isRejection = false): void {
    const session = this.#sessions.get(sessionId);
    if (session === undefined) return;
    this.#sessions.delete(sessionId);
    this.#heldBack.delete(session);
    const isUsual = reason === "done" || reason === "nothing asked" || reason === "other horizon";
    if (!isUsual && !isRejection) this.stats.sessionsFailed += 1;
    const peer = session.client?.actorId ?? null;
    this.#outbox.push({ kind: "notify", event: { kind: "sessionEnded", peer, reason } });
  }

  #countIn(phase: ServerSession["phase"]): number {
    let count = 0;
    for (const session of this.#sessions.values()) if (session.phase === phase) count += 1;
    return count;
  }

  #send(sessionId: number, message: SessionMessage): void {
    this.#outbox.push({ kind: "send", sessionId, message });
  }
}
