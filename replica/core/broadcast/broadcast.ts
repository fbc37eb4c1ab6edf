/**
 * Pushes changesets to other replicas: gossip without acknowledgement, healed by sync.
 *
 * After Corrosion's gossip method (protocol reference, 3.6), made quicker where its waits buy nothing:
 *   - In a small cluster own changes go straight to every member; in a large one to all of ring 0 and
 *     some others at random (`targets.ts`). Later rounds go to members that have not had them yet.
 *   - A stream leaves at once when the peer's lane was quiet; only a burst waits (10 ms, not 500) to
 *     share streams.
 *   - Urgent changesets (`urgency.ts`) overtake all that is queued, never wait to share a stream, and
 *     may borrow from the byte budget.
 *   - A peer that begins anew gets the last seconds again, since the streams of those seconds may
 *     have ended in the process that died.
 *
 *   committed, received ─► entry ─► lanes of this round's peers ─► send ─► sent
 *                            ▲                                              │ members left and
 *                            └───── waits 100 ms x rounds ◄─────────────────┘ rounds left, else done
 *
 * Received changesets are passed on with their original bytes. In a small cluster, where the origin
 * has sent to all, the next member gets them: a second path around a broken one. Ordinary ones wait up
 * to 500 ms for it and share streams, urgent ones go at once. Whether something is news, and what
 * cluster it came from, is the caller's to know.
 */
import type { Prng } from "#base/prng.ts";
import type { Address, Changeset, FullChangeset } from "../../types.ts";
import { encodeBroadcast, frameBody } from "../wire/uni-payload.ts";
import { Backlog } from "./backlog.ts";
import type { BroadcastEntry } from "./backlog.ts";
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
  /** When the received changesets that wait for the second path leave, those of one time together. */
  #secondPathMs = Number.NEGATIVE_INFINITY;
  readonly #scheduler: SendScheduler<BroadcastEntry>;
  /** Sent of late, oldest first: what a renewed peer gets. */
  readonly #recent = new Set<BroadcastEntry>();
  #recentBytes = 0;
  readonly #urgentVersions: UrgentVersions;
  readonly #counters = { relayed: 0, duplicates: 0, replayed: 0 };

  /** `bucket`: the budget that is shared with others; by default one of its own. */
  constructor(config: BroadcastConfig, prng: Prng, bucket?: TokenBucket) {
    this.#config = config;
    this.#targets = new Targets(config, prng);
    this.#seen = new SeenCache(config.seenMax);
    this.#urgentVersions = new UrgentVersions(config.urgentColumns);
    this.#bucket = bucket ?? new TokenBucket(config.budgetBytesPerSecond);
    // An entry waits for many peers and counts once: `#dropSurplus` holds that limit.
    const limits = { ...config, backlogBytesMax: Number.POSITIVE_INFINITY };
    this.#scheduler = new SendScheduler(limits, this.#bucket);
  }

  handle(input: BroadcastInput, nowMs: number): void {
    switch (input.kind) {
      case "committed":
        this.#onCommitted(input, nowMs);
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
        for (const lost of this.#scheduler.expire(nowMs)) this.#onAnswer(lost, false, nowMs);
        this.#forgetOld(nowMs);
        break;
      case "plumtree":
      case "leave":
        // Nobody here keeps links that could be grafted, pruned or given up.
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

  /** Whether this changeset came by broadcast before: a copy, to be dropped without another look. */
  hasSeen(changeset: Changeset): boolean {
    return this.#seen.has(changeset);
  }

  /** Makes the next copy of this changeset count as new; for one that could not be applied. */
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
    const { changeset, isNews } = input;
    if (changeset.actorId === this.#config.actorId || !this.#seen.add(changeset)) {
      this.#counters.duplicates += 1;
      return;
    }
    // In a small cluster the origin tells all of an Empty by itself; what got lost is sync's.
    if (!isNews || (changeset.kind === "empty" && this.#targets.isSmall)) return;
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

  /** Judges a chunk with those of its version that came before, and takes these along. */
  #isReceivedUrgent(changeset: FullChangeset, nowMs: number): boolean {
    const verdict = this.#urgentVersions.judge(changeset);
    if (verdict !== "turned") return verdict === "yes";
    const { actorId, version } = changeset;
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
    const { replayMs } = this.#config;
    const recent = [...this.#recent].filter((entry) => entry.bornMs >= nowMs - replayMs);
    const urgentFirst = [
      ...recent.filter((entry) => entry.isUrgent),
      ...recent.filter((entry) => !entry.isUrgent),
    ];
    for (const entry of urgentFirst) {
      if (entry.queuedFor.has(address)) continue;
      this.#counters.replayed += 1;
      // Its rounds are over, so it is the first to go when there is too much.
      const rounds = maxTransmissions(this.#targets.count);
      const sentTo = new Set<Address>();
      const queuedFor = new Set<Address>();
      const replay = { ...entry, isUrgent: true, rounds, roundsMax: rounds, sentTo, queuedFor };
      replay.inFlight = 0;
      replay.dueMs = Number.POSITIVE_INFINITY;
      this.#backlog.add(replay);
      this.#queue(replay, address, nowMs);
    }
    this.#dropSurplus();
  }

  #onSent({ id, ok }: Extract<BroadcastInput, { kind: "sent" }>, nowMs: number): void {
    const sent = this.#scheduler.finish(id, ok);
    if (sent !== null) this.#onAnswer(sent, ok, nowMs);
  }

  #onAnswer({ target, frames }: FramesOfPeer<BroadcastEntry>, ok: boolean, nowMs: number): void {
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
    this.#remember(entry, nowMs);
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

  /** All of this round is on its way: decides between another round, waiting for answers, the end. */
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

  #remember(entry: BroadcastEntry, nowMs: number): void {
    this.#recent.add(entry);
    this.#recentBytes += entry.payload.length;
    this.#forgetOld(nowMs);
  }

  #forgetOld(nowMs: number): void {
    for (const oldest of this.#recent) {
      const isStale = oldest.bornMs < nowMs - this.#config.replayMs;
      if (!isStale && this.#recentBytes <= this.#config.replayBytesMax) break;
      this.#recent.delete(oldest);
      this.#recentBytes -= oldest.payload.length;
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

  /** One peer does not get these in this round. */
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
/** In a small cluster the first round reaches all, so further ones only repeat failed streams. */
const SMALL_CLUSTER_ROUNDS = 3;
/** The longest that a second path takes to begin; under load a stream of it carries all since then. */
const SECOND_PATH_MS = 500;
/** Wait between rounds, times the rounds sent (Corrosion's). */
const ROUND_STEP_MS = 100;
/** The same while the byte budget is used up (Corrosion's). */
const RATE_LIMITED_STEP_MS = 500;
