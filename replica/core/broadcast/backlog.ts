/**
 * Stores the changesets (transactions, or chunks of them) that are being broadcast, and chooses
 * which to drop when there are too many.
 *
 * Each entry is one encoded changeset. It is sent in rounds, each to a few members that have not
 * received it yet, and waits until `dueMs` between rounds. Entries are grouped by the number of
 * rounds sent, in arrival order, so the next entry to drop or send is found without a search. The
 * most-sent entries are dropped first. Among unsent entries, the oldest local ones are dropped
 * first, then the oldest received ones, and urgent ones last.
 */
import type { ActorId, Address } from "../../types.ts";

/** An encoded changeset that is being broadcast. Only `broadcast.ts` modifies it. */
export interface BroadcastEntry {
  readonly payload: Uint8Array;
  readonly origin: ActorId;
  readonly version: number;
  readonly isLocal: boolean;
  /**
   * True if it arrived over a Plumtree tree, which means that the replica that wrote it did not
   * send it to every member.
   */
  readonly isFromTree: boolean;
  readonly bornMs: number;
  isUrgent: boolean;
  /** Number of gossip rounds sent so far. */
  rounds: number;
  roundsMax: number;
  /** Due time of the next gossip round, or `Infinity` if none is scheduled. */
  dueMs: number;
  /** Peers for which the entry is queued. */
  readonly queuedFor: Set<Address>;
  /** Number of sends that have not completed yet. */
  inFlight: number;
  /**
   * Peers to skip, because they already have the changeset, were just sent it, or do not need it.
   */
  readonly sentTo: Set<Address>;
}

export class Backlog {
  /** Unsent entries. The three sets are listed in drop order. */
  readonly #unsentOwn = new Set<BroadcastEntry>();
  readonly #unsentReceived = new Set<BroadcastEntry>();
  readonly #unsentUrgent = new Set<BroadcastEntry>();
  /** Sent entries, indexed by the number of rounds sent. Index 0 is unused. */
  readonly #sent: Set<BroadcastEntry>[] = [];
  /**
   * Entries waiting for their next round, indexed by rounds sent. Each set is roughly in `dueMs`
   * order.
   */
  readonly #waiting: Set<BroadcastEntry>[] = [];
  #size = 0;
  #bytes = 0;

  get size(): number {
    return this.#size;
  }

  /** Total payload size of the entries in the backlog. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Whether the entry is still in the backlog, meaning that it has neither finished nor been
   * dropped.
   */
  has(entry: BroadcastEntry): boolean {
    return this.#setOf(entry).has(entry);
  }

  add(entry: BroadcastEntry): void {
    this.#setOf(entry).add(entry);
    this.#size += 1;
    this.#bytes += entry.payload.length;
  }

  /** Removes an entry if it is present. */
  remove(entry: BroadcastEntry): void {
    this.#waitingSet(entry.rounds).delete(entry);
    if (!this.#setOf(entry).delete(entry)) return;
    this.#size -= 1;
    this.#bytes -= entry.payload.length;
  }

  countRound(entry: BroadcastEntry): void {
    this.#waitingSet(entry.rounds).delete(entry);
    this.#setOf(entry).delete(entry);
    entry.rounds += 1;
    this.#setOf(entry).add(entry);
  }

  promote(entry: BroadcastEntry): void {
    this.#setOf(entry).delete(entry);
    entry.isUrgent = true;
    this.#setOf(entry).add(entry);
  }

  wait(entry: BroadcastEntry, dueMs: number): void {
    entry.dueMs = dueMs;
    this.#waitingSet(entry.rounds).add(entry);
  }

  /** Cancels an entry's wait for its next round. Returns whether it was waiting. */
  wake(entry: BroadcastEntry): boolean {
    entry.dueMs = Number.POSITIVE_INFINITY;
    return this.#waitingSet(entry.rounds).delete(entry);
  }

  /** Returns the entries whose next round is due, and removes them from the waiting sets. */
  takeDue(nowMs: number): BroadcastEntry[] {
    const due: BroadcastEntry[] = [];
    for (const waiting of this.#waiting) {
      for (const entry of waiting) {
        if (entry.dueMs > nowMs) break;
        waiting.delete(entry);
        entry.dueMs = Number.POSITIVE_INFINITY;
        due.push(entry);
      }
    }
    return due;
  }

  /** Returns the due time of the next round, or `Infinity` if none is scheduled. O(rounds). */
  nextDueMs(): number {
    let least = Number.POSITIVE_INFINITY;
    for (const waiting of this.#waiting) {
      const first = firstOf(waiting);
      if (first !== undefined && first.dueMs < least) least = first.dueMs;
    }
    return least;
  }

  /** Returns the entry to drop first, or undefined if the backlog is empty. */
  victim(): BroadcastEntry | undefined {
    for (let rounds = this.#sent.length - 1; rounds > 0; rounds -= 1) {
      const entry = firstOf(this.#sent[rounds] ?? NONE);
      if (entry !== undefined) return entry;
    }
    return firstOf(this.#unsentOwn) ?? firstOf(this.#unsentReceived) ?? firstOf(this.#unsentUrgent);
  }

  /** Returns the payloads that are waiting to be sent to a peer. O(entries). */
  payloadsQueuedFor(address: Address): ReadonlySet<Uint8Array> {
    const payloads = new Set<Uint8Array>();
    for (const set of [this.#unsentOwn, this.#unsentReceived, this.#unsentUrgent, ...this.#sent]) {
      for (const { payload, queuedFor } of set) if (queuedFor.has(address)) payloads.add(payload);
    }
    return payloads;
  }

  /** Returns the entries of one version. O(entries). */
  ofVersion(origin: ActorId, version: number): BroadcastEntry[] {
    const found: BroadcastEntry[] = [];
    for (const set of [this.#unsentOwn, this.#unsentReceived, ...this.#sent]) {
      for (const entry of set) {
        if (entry.version === version && entry.origin === origin) found.push(entry);
      }
    }
    return found;
  }

  #setOf(entry: BroadcastEntry): Set<BroadcastEntry> {
    if (entry.rounds > 0) return setAt(this.#sent, entry.rounds);
    if (entry.isUrgent) return this.#unsentUrgent;
    return entry.isLocal ? this.#unsentOwn : this.#unsentReceived;
  }

  #waitingSet(rounds: number): Set<BroadcastEntry> {
    return setAt(this.#waiting, rounds);
  }
}

function setAt(sets: Set<BroadcastEntry>[], index: number): Set<BroadcastEntry> {
  for (let at = sets.length; at <= index; at += 1) sets.push(new Set());
  return sets[index] ?? new Set();
}

function firstOf(set: ReadonlySet<BroadcastEntry>): BroadcastEntry | undefined {
  for (const entry of set) return entry;
  return undefined;
}

const NONE: ReadonlySet<BroadcastEntry> = new Set();
