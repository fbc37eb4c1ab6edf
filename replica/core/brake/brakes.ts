/**
 * Manages a replica's write rate limits. One `Brake` throttles local writes. Each remote origin
 * (writing replica) also gets one for the changesets that this replica relays, in case that origin
 * does not throttle itself.
 *
 * The outputs are inputs for the broadcast state machine, and events when throttling of an origin
 * starts or ends.
 */
import type { Prng } from "#base/prng.ts";
import type { ActorId, Changeset, FullChangeset, LocalCommit } from "../../types.ts";
import type { BroadcastArrival, BroadcastInput, EncodedBodies } from "../broadcast/types.ts";
import { hasUrgentChange } from "../broadcast/urgency.ts";
import { Brake, type BrakeConfig, type BrakeStats } from "./brake.ts";

/** Reports that throttling of one replica's writes has started or ended. */
export interface BrakeEvent {
  readonly actorId: ActorId;
  readonly isOn: boolean;
  /** The current rate limit, in changed rows per second. */
  readonly rowsPerSecond: number;
}

interface BrakesOptions {
  readonly actorId: ActorId;
  readonly config: BrakeConfig;
  readonly urgentColumns: Readonly<Record<string, readonly string[]>>;
  readonly prng: Prng;
  /** Returns whether a version is stored on this replica's disk. */
  readonly has: (actorId: ActorId, version: number) => boolean;
}

export class Brakes {
  readonly stats: BrakeStats = { rowsHeld: 0, rowsCoalesced: 0, rowsLeftToSync: 0 };
  readonly #options: BrakesOptions;
  readonly #own: Brake<EncodedBodies | null>;
  readonly #relays = new Map<ActorId, Brake<BroadcastArrival>>();
  /** The rate limiters that are currently throttling, and therefore need ticks. */
  readonly #on = new Map<ActorId, Brake<unknown>>();
  /** Highest local version that is known to survive a power failure. */
  #durableHead = 0;
  /**
   * The latest local version at the time of the pending fsync request, or null if no request is
   * pending.
   */
  #requestedHead: number | null = null;
  #requestAgainMs = Number.NEGATIVE_INFINITY;
  #inputs: BroadcastInput[] = [];
  #events: BrakeEvent[] = [];

  constructor(options: BrakesOptions) {
    this.#options = options;
    this.#own = this.#create(options.config, (version) => version <= this.#durableHead);
  }

  /** The replicas whose writes this replica is currently throttling. */
  get origins(): readonly ActorId[] {
    return [...this.#on.keys()];
  }

  get rows(): number {
    return [...this.#on.values()].reduce((sum, { rows }) => sum + rows, 0);
  }

  /** Submits a local transaction for broadcast. */
  committed(commit: LocalCommit, bodies: EncodedBodies | undefined, nowMs: number): void {
    const { changesets, rowsInAll } = commit;
    const isUrgent = changesets.some((changeset) => this.#isUrgent(changeset));
    const isComplete = rowsInAll === undefined;
    const offer = { changesets, carried: bodies ?? null, isUrgent, isComplete, rowsInAll };
    this.#own.offer({ ...offer, changesApp: changesets.some(changesApp) }, nowMs);
    this.#takeOwn();
  }

  /** Submits a new changeset from another replica to be relayed. */
  received(arrival: BroadcastArrival, nowMs: number): void {
    const { changeset } = arrival;
    if (changeset.kind === "empty") {
      this.#inputs.push({ ...arrival, kind: "received", isNew: true });
      return;
    }
    const { actorId, seqs, lastSeq } = changeset;
    const isComplete = seqs.start === 0 && seqs.end === lastSeq;
    const isUrgent = this.#isUrgent(changeset);
    this.#relay(actorId).offer(
      {
        changesets: [changeset],
        carried: arrival,
        isUrgent,
        isComplete,
        changesApp: changesApp(changeset),
      },
      nowMs,
    );
    this.#takeRelayed(actorId);
  }

  /** Whether this changeset is currently delayed by the rate limit. */
  holds(changeset: Changeset): boolean {
    if (changeset.kind === "empty") return false;
    return this.#on.has(changeset.actorId) && this.#relay(changeset.actorId).has(changeset.version);
  }

  tick(nowMs: number): void {
    for (const [actorId, brake] of this.#on) {
      brake.tick(nowMs);
      this.#take(actorId);
    }
  }

  /** Releases all delayed local versions, before shutdown. */
  flush(): void {
    this.#own.flush();
    this.#takeOwn();
  }

  /**
   * Returns whether the caller must fsync local versions up to `head`, and then call `durable`. The
   * versions that they superseded are not broadcast as overwritten (Empty) until then. Returns true
   * at most once per second.
   */
  requestsFsync(head: number, nowMs: number): boolean {
    const isWanted = this.#own.awaitsDurable > 0 && this.#requestedHead === null;
    if (!isWanted || nowMs < this.#requestAgainMs) return false;
    this.#requestedHead = head;
    this.#requestAgainMs = nowMs + FSYNC_INTERVAL_MS;
    return true;
  }

  /**
   * Reports the result of the fsync that `requestsFsync` requested. `isStored` is false if it failed.
   */
  durable(isStored: boolean): void {
    if (isStored) this.#durableHead = Math.max(this.#durableHead, this.#requestedHead ?? 0);
    this.#requestedHead = null;
    this.#own.noteDurable();
    this.#takeOwn();
  }

  /** Removes and returns the pending inputs for the broadcast state machine. */
  drain(): BroadcastInput[] {
    const inputs = this.#inputs;
    if (inputs.length > 0) this.#inputs = [];
    return inputs;
  }

  drainEvents(): BrakeEvent[] {
    const events = this.#events;
    if (events.length > 0) this.#events = [];
    return events;
  }

  deadlineMs(): number {
    let deadlineMs = Number.POSITIVE_INFINITY;
    for (const brake of this.#on.values()) deadlineMs = Math.min(deadlineMs, brake.deadlineMs());
    return deadlineMs;
  }

  /** Returns the latest local version to advertise to sync peers. */
  headForSync(head: number, nowMs: number): number {
    return this.#own.headForSync(head, nowMs);
  }

  #create<Carried>(config: BrakeConfig, isDurable: (version: number) => boolean): Brake<Carried> {
    return new Brake<Carried>(config, { prng: this.#options.prng, stats: this.stats, isDurable });
  }

  /**
   * Returns the rate limiter for another replica's writes. It uses only the upper bound, because
   * that replica knows its own write history better.
   */
  #relay(actorId: ActorId): Brake<BroadcastArrival> {
    let brake = this.#relays.get(actorId);
    if (brake === undefined) {
      const { config, has } = this.#options;
      const bounds = { ...config, rowsPerSecondMin: config.rowsPerSecondMax };
      // A version that is stored here is durable: after a power failure, the origin can recover it
      // from this replica.
      brake = this.#create(bounds, (version) => has(actorId, version));
      this.#relays.set(actorId, brake);
    }
    return brake;
  }

  #isUrgent({ changes }: FullChangeset): boolean {
    return hasUrgentChange(changes, this.#options.urgentColumns);
  }

  #take(actorId: ActorId): void {
    if (actorId === this.#options.actorId) this.#takeOwn();
    else this.#takeRelayed(actorId);
  }

  #takeOwn(): void {
    const { actorId } = this.#options;
    const changesets: Changeset[] = [];
    const bodies: (Uint8Array | null)[] = [];
    for (const released of this.#own.drain()) {
      if (released.kind === "empty") {
        const { versions, ts } = released;
        changesets.push({ kind: "empty", actorId, versions, ts });
        bodies.push(null);
        continue;
      }
      for (const [at, changeset] of released.changesets.entries()) {
        changesets.push(changeset);
        bodies.push(released.carried?.[at] ?? null);
      }
    }
    if (changesets.length > 0) this.#inputs.push({ kind: "committed", changesets, bodies });
    this.#note(actorId, this.#own);
  }

  #takeRelayed(actorId: ActorId): void {
    const brake = this.#relay(actorId);
    for (const released of brake.drain()) {
      if (released.kind === "empty") {
        const { versions, ts } = released;
        const changeset: Changeset = { kind: "empty", actorId, versions, ts };
        this.#inputs.push({ kind: "received", changeset, payload: null, isNew: true });
        continue;
      }
      const { carried } = released;
      for (const changeset of released.changesets) {
        this.#inputs.push({ ...carried, changeset, kind: "received", isNew: true });
      }
    }
    this.#note(actorId, brake);
  }

  #note(actorId: ActorId, brake: Brake<unknown>): void {
    const { isOn } = brake;
    if (isOn === this.#on.has(actorId)) return;
    if (isOn) this.#on.set(actorId, brake);
    else this.#on.delete(actorId);
    this.#events.push({ actorId, isOn, rowsPerSecond: brake.limit });
  }
}

function changesApp({ changes }: FullChangeset): boolean {
  return changes.some(({ table }) => table === "apps");
}

/**
 * Minimum interval between fsync requests. An fsync takes a few milliseconds, or tens on a slow
 * disk.
 */
const FSYNC_INTERVAL_MS = 1_000;
