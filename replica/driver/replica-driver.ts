/**
 * Connects the replica's state machine to real I/O. The driver performs the state machine's effects
 * on the transport and the store, and runs a single timer for its next deadline.
 *
 * It also encodes and decodes messages. Malformed messages are counted and dropped.
 */
import { evictOldest } from "#base/bounded-map.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { isPowerOfTen } from "#base/repeats.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { ReplicaInput, ReplicaOutput } from "../core/replica-messages.ts";
import type { EncodedBodies, GossipOrigin } from "../core/broadcast/types.ts";
import { hasUrgentChange } from "../core/broadcast/urgency.ts";
import { decodePacket, encodePacket } from "../core/swim/codec.ts";
import type { SwimEvent } from "../core/swim/events.ts";
import type { SwimPacket } from "../core/swim/packet.ts";
import { PingTimes } from "../core/swim/ping-times.ts";
import { isDirectMessage } from "../core/wire/direct-message.ts";
import type { BroadcastBody } from "../core/wire/types.ts";
import { decodeUniFrame } from "../core/wire/uni-payload.ts";
import type {
  ActorId,
  Address,
  ApplyOutcome,
  BiStream,
  Changeset,
  IsolationState,
  LocalCommit,
  Transport,
  TransportEvents,
} from "../types.ts";
import { ApplyWatch } from "./monitors/apply-watch.ts";
import { DirectMessenger } from "./direct-messenger.ts";
import { logCollection } from "./monitors/collection-log.ts";
import { MemberPings } from "./member-pings.ts";
import { IsolationWatch } from "./monitors/isolation-watch.ts";
import { lagMsOf, LagWindow } from "./monitors/lag-window.ts";
import { logBrake, logRejectedActor } from "./monitors/limits-log.ts";
import { OwnHistoryDriver } from "./own-history-driver.ts";
import type { Zstd } from "./compression/zstd.ts";
import { NodeNames } from "../corrosion/node-names.ts";
import type { Snapshots } from "../snapshots/snapshots.ts";
import { storeError } from "../store/errors.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import { SyncLog } from "./sync/sync-log.ts";
import { SyncStreams, type SyncStreamEvents, type SyncStreamStats } from "./sync/sync-streams.ts";

/** The driver's dependencies and callbacks. The transport is supplied later through `attach`. */
export interface ReplicaDriverOptions {
  readonly core: ReplicaCore;
  readonly store: StoreClient;
  readonly log: Logger;
  readonly zstd: Zstd;
  /** Columns, by table, whose changes are sent immediately and uncompressed. */
  readonly urgentColumns: Readonly<Record<string, readonly string[]>>;
  readonly onSwimEvent: (event: SwimEvent) => void;
  readonly onRtt: (address: Address, rttMs: number) => void;
  /** Returns the component that sends and fetches snapshots, once it exists. */
  readonly snapshots?: () => Pick<Snapshots, "accept" | "sessionEnded"> | null;
  readonly onApiStream?: SyncStreamEvents["api"];
  /** Called once, when the replica first becomes complete or finds that it is alone. */
  readonly onComplete: () => void;
  /**
   * Called when this replica has finished recovering its own lost versions from peers. New versions
   * start above `head`.
   */
  readonly onSettled: (head: number) => void;
  /** Called for each applied remote change, with the time since its original commit. */
  readonly onCommitLag: (seconds: number) => void;
  /** How long changes may wait for the store before the `replica-stuck` alert is raised. */
  readonly applyLimitMs: number;
  /** Called when no other replica accepts this one, and with null when that ends. */
  readonly onIsolation: (state: IsolationState | null) => void;
  /** How long isolation must last before it is reported. Defaults to one minute. */
  readonly isolationLimitMs?: number | undefined;
  /** Called with each input before the state machine handles it. */
  readonly onInput?: ((input: ReplicaInput) => void) | undefined;
  /** Called when the store has closed or must be reopened, so no more changes can be applied. */
  readonly onStoreFailure: (error: Error) => void;
}

/** Driver counters since startup. */
interface DriverStats {
  /** Column changes made by local transactions. */
  localChanges: number;
  readonly swim: SwimCounts;
  /** Received datagrams that were invalid. `badFrames` counts invalid stream frames. */
  badPackets: number;
  badFrames: number;
  /** Store requests rejected with `STORE_BUSY`. */
  storeBusy: number;
  /** Store requests that failed, for example because of a full disk or a corrupt file. */
  storeFailed: number;
}

/** Counters of SWIM events. */
interface SwimCounts {
  memberUp: number;
  memberDown: number;
  /** Times the first peer appeared. `disconnected` counts the times the last peer was lost. */
  connected: number;
  disconnected: number;
  /** Times this replica switched to a new SWIM identity because peers had declared it down. */
  rejoined: number;
}

export class ReplicaDriver {
  readonly stats: DriverStats = {
    localChanges: 0,
    swim: { memberUp: 0, memberDown: 0, connected: 0, disconnected: 0, rejoined: 0 },
    badPackets: 0,
    badFrames: 0,
    storeBusy: 0,
    storeFailed: 0,
  };
  /**
   * Replication lag of broadcast changes. Changes fetched by sync are late by nature and excluded.
   */
  readonly lags = new LagWindow();
  readonly isolation: IsolationWatch;
  readonly direct: DirectMessenger;
  readonly memberPings: MemberPings;
  readonly history: OwnHistoryDriver;
  readonly #core: ReplicaCore;
  readonly #options: ReplicaDriverOptions;
  #transport: Transport | null = null;
  #streams: SyncStreams | null = null;
  #timer: NodeJS.Timeout | null = null;
  #timerAtMs = Infinity;
  #isRunning = false;
  #isStopped = false;
  readonly #queued: ReplicaInput[] = [];
  /** The changesets of the stream that is being decoded. */
  readonly #arrivals: (Extract<ReplicaInput, { kind: "broadcast" }> & { hasMore: boolean })[] = [];
  readonly #applies: ApplyWatch;
  /** Peers whose connection was lost and has not been re-established. */
  readonly #lostConnections = new Set<Address>();
  readonly #pings = new PingTimes();
  readonly #syncLog: SyncLog;
  readonly #names: NodeNames;

  constructor(options: ReplicaDriverOptions) {
    this.#options = options;
    this.#names = new NodeNames(() => options.store.movedTables, options.zstd);
    this.#core = options.core;
    this.history = new OwnHistoryDriver({
      ...options,
      run: (input) => this.run(input),
      committed: (commit) => this.committed(commit),
      ask: (answer) => this.#ask(answer),
      restart: (error) => void (this.#isStopped || options.onStoreFailure(error)),
    });
    this.#syncLog = new SyncLog({
      log: options.log,
      onSyncFinished: () => void this.history.caughtUp(),
      onEveryPeerWithholding: () => void this.history.release(),
    });
    this.#applies = new ApplyWatch({ log: options.log, limitMs: options.applyLimitMs });
    const send: Transport["sendDatagram"] = (...datagram) =>
      this.#transport?.sendDatagram(...datagram);
    this.direct = new DirectMessenger(options.core.swim, send);
    this.memberPings = new MemberPings(options.core.swim, send);
    this.isolation = new IsolationWatch({
      log: options.log,
      self: () => options.core.swim.self,
      send: (target, packet) => this.#transport?.sendDatagram(target, encodePacket(packet)),
      onChange: options.onIsolation,
      limitMs: options.isolationLimitMs,
    });
  }

  /** Event handlers for `QuicTransport.open` that feed transport events to the state machine. */
  readonly transportEvents: TransportEvents = {
    datagram: (bytes, _remote, actorId = null) => this.#onDatagram(bytes, actorId),
    uniFrames: (frames, _remote, isCorrosion = false) => this.#onFrames(frames, isCorrosion),
    biStream: (stream: BiStream) => (this.#streams ? this.#streams.accept(stream) : stream.abort()),
    rtt: (address, rttMs) => {
      this.#options.onRtt(address, rttMs);
      this.run({ kind: "rtt", address, rttMs });
    },
    connection: (address, state, reason, cause) => {
      this.#options.log.debug?.(
        "connection",
        `the connection to the peer ${address} is ${state}: ${reason}`,
        { address, state },
      );
      this.isolation.connection(address, state, reason, cause);
      if (state === "down") this.#noteLost(address);
      else if (this.#lostConnections.delete(address)) this.run({ kind: "reconnected", address });
    },
    refused: (remote, reason) => this.isolation.refused(remote, reason),
  };

  /** Sets the transport. Must be called before the first `run`. */
  attach(transport: Transport): void {
    this.#transport = transport;
    const events: SyncStreamEvents = {
      client: (input) => this.run({ kind: "syncClient", input }),
      server: (input) => this.run({ kind: "syncServer", input }),
      snapshot: (stream, frame) => this.#options.snapshots?.()?.accept(stream, frame),
      api: this.#options.onApiStream,
    };
    this.#streams = new SyncStreams(transport, events, {
      zstd: this.#options.zstd,
      names: this.#names,
    });
  }

  /** Number of open sync streams. */
  get syncStreams(): number {
    return this.#streams?.openCount ?? 0;
  }

  /** Byte and invalid-frame counters of the sync streams. All zero until `attach` is called. */
  get syncStats(): SyncStreamStats {
    return this.#streams?.stats ?? NO_STREAMS;
  }

  /** The compression settings and dictionaries. */
  get zstd(): Zstd {
    return this.#options.zstd;
  }

  /** Passes a local transaction to the state machine. Call it immediately after the commit. */
  committed(commit: LocalCommit): void {
    for (const { changes } of commit.changesets) this.stats.localChanges += changes.length;
    const bodies = this.#compress(commit);
    const hasMore = this.#options.store.hasUndeliveredReplies;
    this.run({ kind: "committed", commit, hasMore, ...(bodies === null ? {} : { bodies }) });
  }

  /**
   * Compresses a commit's changesets. Returns null if compression is off or the commit is urgent.
   */
  #compress({ changesets }: LocalCommit): EncodedBodies | null {
    const { zstd, urgentColumns } = this.#options;
    if (!zstd.isEnabled) return null;
    if (changesets.some(({ changes }) => hasUrgentChange(changes, urgentColumns))) return null;
    return changesets.map((changeset, at) =>
      at < COMPRESSED_CHUNKS_MAX ? zstd.compressBody(changeset) : null,
    );
  }

  /** Passes an input to the state machine and performs the resulting effects. */
  run(input: ReplicaInput): void {
    if (this.#isStopped) return;
    this.#queued.push(input);
    // An effect can call `run` synchronously. That input waits until earlier effects are done.
    if (this.#isRunning) return;
    this.#isRunning = true;
    try {
      for (let next = this.#queued.shift(); next !== undefined; next = this.#queued.shift()) {
        this.#options.onInput?.(next);
        this.#core.handle(next, performance.now());
        this.history.update();
        for (const output of this.#core.drain()) this.#perform(output);
      }
    } finally {
      this.#isRunning = false;
    }
    if (input.kind !== "broadcast" || input.hasMore !== true) this.#setTimer();
  }

  /** Optionally leaves the cluster, then stops processing inputs. */
  stop(options: { leave: boolean }): void {
    if (options.leave) this.run({ kind: "leave" });
    this.#isStopped = true;
    this.#applies.close();
    this.isolation.close();
    if (this.#timer) clearTimeout(this.#timer);
    this.#timer = null;
  }

  #noteLost(address: Address): void {
    this.#lostConnections.add(address);
    // The oldest entry is the peer that is least likely to come back.
    evictOldest(this.#lostConnections, LOST_MAX);
  }

  /** Schedules the next deadline. An earlier timer is kept, because Node would wake up for it anyway. */
  #setTimer(): void {
    const deadlineMs = this.#core.deadlineMs();
    if (deadlineMs >= this.#timerAtMs || this.#isStopped) return;
    if (this.#timer) clearTimeout(this.#timer);
    this.#timerAtMs = deadlineMs;
    const waitMs = Math.min(TIMER_MAX_MS, Math.max(0, Math.ceil(deadlineMs - performance.now())));
    this.#timer = setTimeout(() => this.#onTimer(), waitMs);
  }

  #onTimer(): void {
    this.#timer = null;
    this.#timerAtMs = Infinity;
    if (performance.now() >= this.#core.deadlineMs()) this.run({ kind: "tick" });
    else this.#setTimer();
  }

  #perform(output: ReplicaOutput): void {
    switch (output.kind) {
      case "sendPacket":
        this.#pings.sent(output.target, output.packet.message, performance.now());
        return this.#transport?.sendDatagram(output.target, encodePacket(output.packet));
      case "sendFrames":
        return void this.#sendFrames(output);
      case "apply":
        return void this.#apply(output);
      case "syncClient":
        return this.#performClient(output.output);
      case "syncServer":
        return this.#performServer(output.output);
      case "settleOwnVersions":
        return void this.#settleOwnVersions(output.head);
      case "renewIdentity":
        return void this.history.renew(NO_PEER_RESPONDED);
      case "shareOwnVersions":
      case "oldCopy":
        return void this.history.perform(output);
      case "forkUnknown":
        return this.#options.onStoreFailure(storeError("STORE_RENEWED", FORK_UNKNOWN));
      case "makeDurable":
        return void this.#makeDurable();
      case "collect":
        return void this.#collect(output);
      case "collection":
        return logCollection(output.event, this.#options.log);
      case "forget":
        return this.#transport?.forget(output.target, output.reason);
      case "notify":
        this.#countSwim(output.event);
        this.isolation.swimEvent(output.event);
        return this.#options.onSwimEvent(output.event);
      case "braked":
        return logBrake(output, { log: this.#options.log, self: this.#options.store.actorId });
      case "strangerRefused": {
        const actors = this.#core.bookkeeping.actorCount;
        return logRejectedActor(output, { log: this.#options.log, actors });
      }
      case "dropped":
        return this.#options.log.debug?.("broadcast-dropped", output.reason, {
          count: output.count,
        });
    }
  }

  #countSwim(event: SwimEvent): void {
    const counts = this.stats.swim;
    if (event.kind === "identityRenewed") {
      if (event.reason === "declaredDown") counts.rejoined++;
    } else if (event.kind in counts) {
      counts[event.kind as keyof SwimCounts]++;
    }
  }

  async #sendFrames(output: Extract<ReplicaOutput, { kind: "sendFrames" }>): Promise<void> {
    const { id, target, frames, isUrgent } = output;
    const forCorrosion = this.#names.differ
      ? (frame: Uint8Array): Uint8Array => this.#names.frameForNode(frame)
      : undefined;
    const sending = this.#transport?.sendUni(target, frames, { urgent: isUrgent, forCorrosion });
    const ok = (await sending) ?? false;
    this.run({ kind: "sent", id, ok });
  }

  async #apply(output: Extract<ReplicaOutput, { kind: "apply" }>): Promise<void> {
    const { batchId, changesets, isUrgent } = output;
    const mayPause = this.#core.overload.mayPauseMerges;
    const answer = this.#ask(this.#options.store.apply(changesets, { isUrgent, mayPause }));
    const outcomes = await this.#applies.watch(changesets, answer);
    this.lags.note(this.#reportLags(outcomes), Date.now());
    this.run({ kind: "applied", batchId, outcomes });
  }

  /** Reports the lag of each applied changeset and returns those changesets. */
  #reportLags(outcomes: readonly ApplyOutcome[]): Changeset[] {
    const applied = outcomes.filter(({ kind }) => kind === "applied");
    const nowMs = Date.now();
    for (const { changeset } of applied) {
      const lagMs = lagMsOf(changeset, nowMs);
      if (lagMs !== null) this.#options.onCommitLag(lagMs / 1000);
    }
    return applied.map(({ changeset }) => changeset);
  }

  async #settleOwnVersions(head: number): Promise<void> {
    const { store, onSettled } = this.#options;
    const stored = await this.#ask(store.finishVersionRecovery(head).then(() => [head]));
    this.run({ kind: "settled", isStored: stored.length > 0 });
    if (stored.length > 0) onSettled(head);
  }

  async #collect({
    requestId,
    request,
  }: Extract<ReplicaOutput, { kind: "collect" }>): Promise<void> {
    const collecting = this.#options.store.collect(request).then((result) => [result]);
    const [reply = null] = await this.#ask(collecting);
    this.run({ kind: "collection", input: { kind: "collected", requestId, reply } });
  }

  async #makeDurable(): Promise<void> {
    const stored = await this.#ask(this.#options.store.makeDurable().then(() => [true]));
    this.run({ kind: "durable", isStored: stored.length > 0 });
  }

  #performClient(output: Extract<ReplicaOutput, { kind: "syncClient" }>["output"]): void {
    switch (output.kind) {
      case "apply":
        return void this.#applySynced(output.batchId, output.changesets);
      case "notify":
        this.#options.snapshots?.()?.sessionEnded();
        return this.#syncLog.handleEvent(output.event);
      case "clock":
        return;
      case "open":
      case "send":
      case "finish":
      case "leave":
      case "abort":
      case "reading":
        return this.#streams?.performClient(output);
    }
  }

  async #applySynced(batchId: number, changesets: readonly Changeset[]): Promise<void> {
    const { core, store } = this.#options;
    const isJoining = core.completeness.record?.cause === "empty";
    const mayPause = core.overload.mayPauseMerges;
    const answer = this.#ask(store.apply(changesets, { isSynced: true, isJoining, mayPause }));
    const outcomes = await this.#applies.watch(changesets, answer);
    this.#reportLags(outcomes);
    this.run({ kind: "syncClient", input: { kind: "applied", batchId, outcomes } });
  }

  #performServer(output: Extract<ReplicaOutput, { kind: "syncServer" }>["output"]): void {
    switch (output.kind) {
      case "read":
        return void this.#readVersions(output);
      case "notify":
        return this.#options.log.debug?.("sync-served", output.event.reason, {
          peer: output.event.peer,
        });
      case "clock":
        return;
      case "send":
      case "finish":
      case "abort":
        return this.#streams?.performServer(output);
    }
  }

  async #readVersions(
    output: Extract<Extract<ReplicaOutput, { kind: "syncServer" }>["output"], { kind: "read" }>,
  ): Promise<void> {
    const { requestId, request } = output;
    const changesets = await this.#ask(
      this.#options.store.readVersions(request, { isEncoded: true }),
    );
    this.run({ kind: "syncServer", input: { kind: "versions", requestId, changesets } });
  }

  /**
   * Awaits a store request and returns an empty array if it fails. The state machine continues
   * either way, and changes that were not applied remain needed.
   *
   * A busy store (a full queue or a held SQLite lock) may succeed on the next attempt. A failing
   * store (a full disk or a corrupt file) must not stop the proxy, which keeps serving its current
   * routes. The failure is logged as an error and followed by a pause, so that the replica does not
   * fetch the same changes from peers in a tight loop. Only a closed store ends the process.
   */
  async #ask<Answer>(answer: Promise<readonly Answer[]>): Promise<readonly Answer[]> {
    try {
      return await answer;
    } catch (error) {
      if (!(error instanceof Error)) throw error;
      if (this.#isStopped) return [];
      const code = error instanceof PatinaError ? error.code : "";
      if (code === "STORE_CLOSED") {
        this.#options.onStoreFailure(error);
        return [];
      }
      const isBusy = code === "STORE_BUSY";
      const times = isBusy ? ++this.stats.storeBusy : ++this.stats.storeFailed;
      // Log the 1st, 10th, 100th, ... occurrence, because every batch may fail for a while.
      if (isPowerOfTen(times)) {
        const { log } = this.#options;
        const write = isBusy ? log.warn : log.error;
        write?.(isBusy ? "store-busy" : "store-failed", errorText(error), { times, code });
      }
      if (!isBusy) await new Promise((resolve) => setTimeout(resolve, FAILED_PAUSE_MS));
      return [];
    }
  }

  #onDatagram(bytes: Uint8Array, actorId: ActorId | null): void {
    if (isDirectMessage(bytes)) {
      if (!this.#isStopped && !this.direct.receive(bytes, actorId)) this.stats.badPackets++;
      return;
    }
    const packet = decodePacket(bytes);
    // If the certificate contains an actor ID, the packet's sender must match it.
    if (!packet.ok || (actorId !== null && packet.value.source.id !== actorId)) {
      this.stats.badPackets++;
      return;
    }
    this.isolation.packet(packet.value);
    this.memberPings.received(packet.value);
    this.#correctRtt(packet.value);
    this.run({ kind: "packet", packet: packet.value, packetBytes: bytes.length });
  }

  /** Lowers the transport's RTT estimate for a peer if an ack shows that it is too high. */
  #correctRtt({ source: { addr }, message }: SwimPacket): void {
    const knownRttMs = this.#core.rings.rttMs(addr);
    if (knownRttMs === null) return;
    const rttMs = this.#pings.received(addr, message, { nowMs: performance.now(), knownRttMs });
    if (rttMs !== null) this.transportEvents.rtt(addr, rttMs);
  }

  /** Handles a stream's frames newest first, as Corrosion does. They reach the store in one batch. */
  #onFrames(frames: readonly Uint8Array[], isCorrosion: boolean): void {
    const nowMs = performance.now();
    // A Corrosion node's table names may need translating.
    const kept = frames.filter((frame) => isCorrosion || !this.#core.dropsFrame(frame, nowMs));
    for (const frame of kept.toReversed()) this.#onFrame(frame, isCorrosion);
    this.#runArrivals();
    if (kept.length < frames.length) this.#setTimer();
  }

  #runArrivals(): void {
    const arrivals = this.#arrivals.splice(0);
    for (const [at, arrival] of arrivals.entries()) {
      arrival.hasMore = at < arrivals.length - 1;
      this.run(arrival);
    }
  }

  #onFrame(frame: Uint8Array, isCorrosion: boolean): void {
    const decoded = decodeUniFrame(frame);
    if (!decoded.ok) {
      this.stats.badFrames++;
      return;
    }
    const { payload, body } = decoded.value;
    const { clusterId } = payload;
    if (payload.kind !== "plumtree") {
      return this.#onBody(payload, { payload: frame, body, gossip: null, clusterId, isCorrosion });
    }
    const { message } = payload;
    if (message.kind !== "gossip") {
      this.#runArrivals();
      return this.run({ kind: "plumtree", message, clusterId });
    }
    this.#onBody(message.body, { payload: null, body, gossip: message, clusterId, isCorrosion });
  }

  #onBody(change: BroadcastBody, from: FrameOrigin): void {
    if (change.kind === "change") return this.#onChangesets(change.changesets, from);
    const changesets = this.#options.zstd.decompress(change.compressed);
    if (changesets.ok) this.#onChangesets(changesets.value, from);
    else this.stats.badFrames++;
  }

  #onChangesets(changesets: readonly Changeset[], from: FrameOrigin): void {
    const { clusterId, gossip } = from;
    const isRenamed = from.isCorrosion && this.#names.differ;
    // Raw bytes can be relayed only if they hold exactly this changeset. The changesets of a legacy
    // EmptySet frame, and renamed ones, are re-encoded individually.
    const isAsItCame = changesets.length === 1 && !isRenamed;
    const [payload, body] = isAsItCame ? [from.payload, from.body] : [null, null];
    for (const one of changesets) {
      const changeset = isRenamed ? this.#names.fromNode(one) : one;
      this.#arrivals.push({
        kind: "broadcast",
        changeset,
        payload,
        body,
        gossip,
        clusterId,
        hasMore: false,
      });
    }
  }
}

/** The raw bytes and metadata of the frame in which a change arrived. */
interface FrameOrigin {
  readonly payload: Uint8Array | null;
  readonly body: Uint8Array | null;
  readonly gossip: GossipOrigin | null;
  readonly clusterId: number;
  /** Whether the sender is a Corrosion node. */
  readonly isCorrosion: boolean;
}

const FORK_UNKNOWN =
  "the database is an old copy, but a peer did not report which transactions differ; restarting to retry";
const NO_PEER_RESPONDED = "local commits may have been lost and no peer responded to recover them";
const NO_STREAMS: SyncStreamStats = { badFrames: 0, sentBytes: 0, receivedBytes: 0 };
/**
 * Maximum number of chunks compressed per transaction, about 1 MiB. Compressing more would block
 * the event loop for longer than the saved bytes justify.
 */
const COMPRESSED_CHUNKS_MAX = 128;
/** Maximum number of lost connections tracked. Matches the transport's limit on targets. */
const LOST_MAX = 1_024;
/**
 * Pause after a store failure. It spares the disk and peers, and is short compared with a repair.
 */
const FAILED_PAUSE_MS = 1_000;
/** Longest timer delay: one day. Delays over 2^31 ms would overflow and fire immediately. */
const TIMER_MAX_MS = 86_400_000;
