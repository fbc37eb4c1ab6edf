/**
 * Broadcasts changesets (transactions, or chunks of them) by gossip. Delivery is not acknowledged,
 * and sync repairs any losses.
 *
 * This follows Corrosion's `gossip` method (see docs/internals/wire-protocol.md), with changes that
 * reduce latency:
 * - In a small cluster, local changes are sent directly to every member. In a large cluster, they
 *   are sent to all of ring 0 (the nearest members by RTT) and a few random members (see
 *   `targets.ts`). Later rounds target members that have not been sent the change yet.
 * - A stream to an idle peer is sent immediately. Only a burst is delayed to share streams, for 10
 *   ms instead of Corrosion's 500 ms.
 * - Urgent changesets (see `urgency.ts`) bypass the queues, are never delayed to share a stream,
 *   and may borrow from the byte budget.
 * - A peer that has restarted is resent the last few seconds of changes, which its previous process
 *   may have received and lost.
 *
 * Each changeset becomes a backlog entry, and is queued for the peers of its current round. After
 * each round, the entry waits 100 ms times the number of rounds sent. It is removed when no members
 * or rounds remain.
 *
 * Received changesets are relayed with their original bytes. In a small cluster the origin (the
 * writing replica) has already sent to every member, so a changeset is relayed only to the next
 * member, as a second path in case the direct one is broken. Ordinary changesets wait up to 500 ms
 * to share a stream on that path, and urgent ones are sent immediately. The caller determines
 * whether a changeset is new and whether it belongs to this cluster.
 */
import type { Prng } from "#base/prng.ts";
import type { Address, Changeset, FullChangeset } from "../../types.ts";
import { encodeBroadcast, frameBody } from "../wire/uni-payload.ts";
import { Backlog } from "./backlog.ts";
import type { BroadcastEntry } from "./backlog.ts";
import { RecentBroadcasts } from "./recent-broadcasts.ts";
import { SeenCache } from "./seen-cache.ts";
import { SendScheduler, type FramesOfPeer } from "./send-scheduler.ts";
import { maxTransmissions, Targets } from "./targets.ts";
import { TokenBucket } from "./token-bucket.ts";
import type {
  BroadcastConfig,
  Broadcaster,
  BroadcastInput,
  BroadcastMember,
  BroadcastOutput,
  BroadcastStats,
} from "./types.ts";
import { UrgentVersions, urgentVersionsOf } from "./urgency.ts";

export class Broadcast implements Broadcaster {
  readonly links = null;
  readonly #config: BroadcastConfig;
  readonly #backlog = new Backlog();
  readonly #seen: SeenCache;
  readonly #bucket: TokenBucket;
  readonly #targets: Targets;
  /**
   * Time at which the changesets waiting to be relayed to the next member, as a backup path, are
   * sent together.
   */
  #secondPathMs = Number.NEGATIVE_INFINITY;
  readonly #scheduler: SendScheduler<BroadcastEntry>;
  readonly #recent: RecentBroadcasts;
  readonly #urgentVersions: UrgentVersions;
  readonly #counters = { relayed: 0, duplicates: 0, replayed: 0 };

  /**
   * Pass `bucket` to share a byte budget with other senders. By default, a separate one is created.
   */
  constructor(config: BroadcastConfig, prng: Prng, bucket?: TokenBucket) {
    this.#config = config;
    this.#targets = new Targets(config, prng);
    this.#recent = new RecentBroadcasts(config);
    this.#seen = new SeenCache(config.seenMax);
    this.#urgentVersions = new UrgentVersions(config.urgentColumns);
    this.#bucket = bucket ?? new TokenBucket(config.budgetBytesPerSecond);
    // Disable the scheduler's backlog limit, which counts an entry once per peer. `#dropSurplus`
    // enforces the limit instead.
    const limits = { ...config, backlogBytesMax: Number.POSITIVE_INFINITY };
    this.#scheduler = new SendScheduler(limits, this.#bucket);
  }

  handle(input: BroadcastInput, nowMs: number): void {
    switch (input.kind) {
      case "committed":
        this.#onCommitted(input, nowMs);
        if (input.isBatch === true) this.#scheduler.skipCoalescing();
        break;
      case "received":
        this.#onReceived(input, nowMs);
        break;
      case "members":
        this.#onMembers(input.members, nowMs);
        break;
      case "peerRenewed":
        this.#onPeerRenewed(input.address, nowMs);
        break;
      case "sent":
        this.#onSent(input, nowMs);
        break;
      case "tick":
        for (const lost of this.#scheduler.expire(nowMs)) this.#onSendResult(lost, false, nowMs);
        this.#recent.expire(nowMs);
        break;
      case "plumtree":
      case "leave":
        // These inputs only concern Plumtree links, which the gossip method does not have.
        break;
    }
    for (const entry of this.#backlog.takeDue(nowMs)) this.#startRound(entry, nowMs);
    this.#scheduler.flush(nowMs, (sent) => this.#onSend(sent, nowMs));
  }

  drain(): BroadcastOutput[] {
    return this.#scheduler.drain();
  }

  deadlineMs(): number {
    return Math.min(this.#backlog.nextDueMs(), this.#scheduler.deadlineMs());
  }

  /**
   * Whether this changeset was already received by broadcast, so that it can be dropped as a
   * duplicate.
   */
  hasSeen(changeset: Changeset): boolean {
    return this.#seen.has(changeset);
  }

  /** Forgets a changeset that could not be applied, so that its next copy is treated as new. */
  forget(changeset: Changeset): void {
    this.#seen.delete(changeset);
  }

  get stats(): BroadcastStats {
    return {
      ...this.#scheduler.stats,
      ...this.#counters,
      backlogEntries: this.#backlog.size,
      backlogBytes: this.#backlog.bytes,
      inFlight: this.#scheduler.inFlight,
    };
  }

  #onCommitted({ changesets, bodies }: CommittedInput, nowMs: number): void {
    const urgentVersions = urgentVersionsOf(changesets, this.#config.urgentColumns);
    for (const [at, changeset] of changesets.entries()) {
      const payload = this.#frame(changeset, bodies?.[at]);
      const isUrgent = urgentVersions.has(firstVersionOf(changeset));
      this.#enter(this.#createEntry(changeset, payload, { ...LOCAL, isUrgent, nowMs }), nowMs);
    }
  }

  #onReceived(input: ReceivedInput, nowMs: number): void {
    const { changeset, isNew } = input;
    if (changeset.actorId === this.#config.actorId || !this.#seen.add(changeset)) {
      this.#counters.duplicates += 1;
      return;
    }
    // In a small cluster, the writing replica sends a report of overwritten versions to every
    // member itself, and sync repairs any loss.
    if (!isNew || (changeset.kind === "empty" && this.#targets.isSmall)) return;
    this.#counters.relayed += 1;
    const payload = input.payload ?? this.#frame(changeset, input.body);
    const isUrgent = changeset.kind === "full" && this.#isReceivedUrgent(changeset, nowMs);
    const isFromTree = (input.gossip ?? null) !== null;
    const traits = { isLocal: false, isFromTree, isUrgent, nowMs };
    const entry = this.#createEntry(changeset, payload, traits);
    const origin = this.#targets.addressOf(changeset.actorId);
    if (origin !== undefined) entry.sentTo.add(origin);
    this.#enter(entry, nowMs);
  }

  #frame(changeset: Changeset, body: Uint8Array | null | undefined): Uint8Array {
    const { clusterId } = this.#config;
    return body ? frameBody(body, clusterId) : encodeBroadcast(changeset, clusterId);
  }

  /**
   * Returns whether a received chunk belongs to an urgent version. If this chunk is the first
   * urgent one, the version's queued chunks are promoted too.
   */
  #isReceivedUrgent(changeset: FullChangeset, nowMs: number): boolean {
    const verdict = this.#urgentVersions.classify(changeset);
    if (verdict !== "turned") return verdict === "yes";
    const { actorId, version } = changeset;
    this.#recent.promote(actorId, version);
    for (const entry of this.#backlog.ofVersion(actorId, version)) {
      const targets = [...entry.queuedFor];
      this.#unqueue(entry);
      this.#backlog.promote(entry);
      for (const target of targets) this.#queue(entry, target, nowMs);
      if (this.#backlog.wake(entry)) this.#startRound(entry, nowMs);
    }
    return true;
  }

  #onMembers(members: readonly BroadcastMember[], nowMs: number): void {
    const addresses = this.#targets.update(members);
    for (const gone of this.#scheduler.retain(addresses)) this.#onDropped(gone, nowMs);
  }

  #onPeerRenewed(address: Address, nowMs: number): void {
    const queued = this.#backlog.payloadsQueuedFor(address);
    for (const recent of this.#recent.list(nowMs)) {
      if (queued.has(recent.payload)) continue;
      this.#counters.replayed += 1;
      // Mark all rounds as sent, so that this entry is dropped first if the backlog overflows.
      const rounds = maxTransmissions(this.#targets.count);
      const replay: BroadcastEntry = {
        ...recent,
        isUrgent: true,
        rounds,
        roundsMax: rounds,
        dueMs: Number.POSITIVE_INFINITY,
        queuedFor: new Set(),
        inFlight: 0,
        sentTo: new Set(),
      };
      this.#backlog.add(replay);
      this.#queue(replay, address, nowMs);
    }
    this.#dropSurplus();
  }

  #onSent({ id, ok }: Extract<BroadcastInput, { kind: "sent" }>, nowMs: number): void {
    const sent = this.#scheduler.finish(id, ok);
    if (sent !== null) this.#onSendResult(sent, ok, nowMs);
  }

  #onSendResult(
    { target, frames }: FramesOfPeer<BroadcastEntry>,
    ok: boolean,
    nowMs: number,
  ): void {
    for (const entry of frames) {
      entry.inFlight -= 1;
      if (!ok) entry.sentTo.delete(target);
      const isBetweenRounds = entry.queuedFor.size === 0 && !Number.isFinite(entry.dueMs);
      if (isBetweenRounds && this.#backlog.has(entry)) this.#settle(entry, nowMs);
    }
  }

  // -------------------------------------------------------------- rounds

  #createEntry(changeset: Changeset, payload: Uint8Array, traits: EntryTraits): BroadcastEntry {
    const isSecondPath = this.#targets.isSecondPath(traits);
    const rounds = maxTransmissions(this.#targets.count);
    const roundsEager = this.#targets.isSmall ? Math.max(SMALL_CLUSTER_ROUNDS, rounds) : rounds;
    return {
      payload,
      origin: changeset.actorId,
      version: firstVersionOf(changeset),
      isLocal: traits.isLocal,
      isFromTree: traits.isFromTree,
      isUrgent: traits.isUrgent,
      bornMs: traits.nowMs,
      rounds: 0,
      roundsMax: isSecondPath ? 1 : roundsEager,
      dueMs: Number.POSITIVE_INFINITY,
      queuedFor: new Set(),
      inFlight: 0,
      sentTo: new Set(),
    };
  }

  #enter(entry: BroadcastEntry, nowMs: number): void {
    this.#backlog.add(entry);
    this.#recent.add(entry);
    if (this.#targets.isSecondPath(entry) && !entry.isUrgent) {
      if (this.#secondPathMs <= nowMs) this.#secondPathMs = nowMs + SECOND_PATH_MS;
      this.#backlog.wait(entry, this.#secondPathMs);
    } else {
      this.#startRound(entry, nowMs);
    }
    this.#dropSurplus();
  }

  #startRound(entry: BroadcastEntry, nowMs: number): void {
    const targets = this.#targets.pick(entry, this.#isHeldBack(entry, nowMs));
    for (const { address } of targets) this.#queue(entry, address, nowMs);
    if (entry.queuedFor.size === 0) this.#settle(entry, nowMs);
  }

  #isHeldBack(entry: BroadcastEntry, nowMs: number): boolean {
    return !entry.isUrgent && !this.#bucket.isOpen(nowMs);
  }

  /**
   * Called when an entry's round has been sent. Schedules the next round, or removes the entry once
   * no sends are in flight.
   */
  #settle(entry: BroadcastEntry, nowMs: number): void {
    const isHeldBack = this.#isHeldBack(entry, nowMs);
    const roundsMax = isHeldBack ? Math.ceil(entry.roundsMax / 2) : entry.roundsMax;
    if (entry.rounds < roundsMax && this.#targets.hasAny(entry)) {
      const stepMs = isHeldBack ? RATE_LIMITED_STEP_MS : ROUND_STEP_MS;
      this.#backlog.wait(entry, nowMs + stepMs * Math.max(1, entry.rounds));
    } else if (entry.inFlight === 0) {
      this.#backlog.remove(entry);
    }
  }

  // -------------------------------------------------------------- sending

  #queue(entry: BroadcastEntry, target: Address, nowMs: number): void {
    if (entry.queuedFor.has(target)) return;
    entry.queuedFor.add(target);
    const frames = this.#scheduler.push(target, entry, entry.isUrgent ? 0 : 1);
    this.#onDropped({ target, frames }, nowMs);
  }

  #unqueue(entry: BroadcastEntry): void {
    for (const target of entry.queuedFor) this.#scheduler.remove(target, entry);
    entry.queuedFor.clear();
  }

  #onSend({ target, frames }: FramesOfPeer<BroadcastEntry>, nowMs: number): void {
    for (const entry of frames) {
      entry.inFlight += 1;
      entry.sentTo.add(target);
      this.#leaveLane(entry, target, nowMs);
    }
  }

  /**
   * Handles frames that were dropped from a peer's queue. That peer does not receive them in this
   * round.
   */
  #onDropped({ target, frames }: FramesOfPeer<BroadcastEntry>, nowMs: number): void {
    for (const entry of frames) this.#leaveLane(entry, target, nowMs);
  }

  #leaveLane(entry: BroadcastEntry, target: Address, nowMs: number): void {
    entry.queuedFor.delete(target);
    if (entry.queuedFor.size > 0) return;
    this.#backlog.countRound(entry);
    this.#settle(entry, nowMs);
  }

  #dropSurplus(): void {
    const { backlogEntriesMax, backlogBytesMax } = this.#config;
    while (this.#backlog.size > backlogEntriesMax || this.#backlog.bytes > backlogBytesMax) {
      const victim = this.#backlog.victim();
      if (victim === undefined) return;
      this.#backlog.remove(victim);
      this.#unqueue(victim);
      this.#scheduler.countDrop("backlog-full");
    }
  }
}

function firstVersionOf(changeset: Changeset): number {
  return changeset.kind === "full" ? changeset.version : changeset.versions.start;
}

type CommittedInput = Extract<BroadcastInput, { kind: "committed" }>;
type ReceivedInput = Extract<BroadcastInput, { kind: "received" }>;

interface EntryTraits {
  readonly isLocal: boolean;
  readonly isFromTree: boolean;
  readonly isUrgent: boolean;
  readonly nowMs: number;
}

const LOCAL = { isLocal: true, isFromTree: false };
/**
 * Minimum limit on gossip rounds in a small cluster. The first round reaches every member, so later
 * rounds only retry failed streams.
 */
const SMALL_CLUSTER_ROUNDS = 3;
/**
 * Maximum delay before relaying a changeset to the next member as a backup path. Changesets
 * received in the meantime share one stream.
 */
const SECOND_PATH_MS = 500;
/**
 * Delay between a changeset's gossip rounds, multiplied by the number of rounds sent. The value is
 * Corrosion's.
 */
const ROUND_STEP_MS = 100;
/** Replaces `ROUND_STEP_MS` while the byte budget is exhausted. The value is Corrosion's. */
const RATE_LIMITED_STEP_MS = 500;
