/**
 * Tracks the versions (transactions) that sync servers have offered and that are not stored yet, and
 * decides whether a round has fetched everything that its servers could supply.
 *
 * A version that no peer can supply must not be awaited forever. An offer therefore lapses when the
 * request for it has been completed, whatever the result, or when its server is no longer a member.
 */
import { evictOldest } from "#base/bounded-map.ts";
import type { RangeSet } from "#base/range-set.ts";
import type { ActorId } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { ClientSession } from "./client-session.ts";
import type { SessionEnd } from "./client-types.ts";
import type { ActorNeeds } from "./needs.ts";
import type { SyncPeer } from "./peer-choice.ts";

export class SyncOffers {
  readonly #bookkeeping: Bookkeeping;
  /** The latest offer of each server, oldest first. */
  readonly #offers = new Map<ActorId, Offer>();
  /** The sessions that have ended in the current round. */
  #ended: { readonly session: ClientSession; readonly end: SessionEnd }[] = [];
  #hasStoreFailed = false;
  #retries = 0;

  constructor(bookkeeping: Bookkeeping) {
    this.#bookkeeping = bookkeeping;
  }

  /** Counts the offered versions that are above the bookkeeping's heads, and so are not gaps. */
  countAboveHeads(): number {
    const highest = new Map<ActorId, number>();
    for (const { versions } of this.#offers.values()) {
      for (const [actorId, { ranges }] of versions) {
        highest.set(actorId, Math.max(highest.get(actorId) ?? 0, ranges.at(-1)?.end ?? 0));
      }
    }
    let count = 0;
    for (const [actorId, version] of highest) {
      count += Math.max(0, version - this.#bookkeeping.head(actorId));
    }
    return count;
  }

  /** Records what a server has and this replica lacks, replacing that server's previous offer. */
  offered(server: ActorId, needs: ReadonlyMap<ActorId, ActorNeeds>, nowMs: number): void {
    this.#offers.delete(server);
    if (needs.size === 0) return;
    const versions = new Map<ActorId, RangeSet>();
    for (const [actorId, { full, partial }] of needs) {
      const all = full.clone();
      for (const version of partial.keys()) all.insert({ start: version, end: version });
      versions.set(actorId, all);
    }
    this.#offers.set(server, { versions, expiresMs: nowMs + OFFER_LIFETIME_MS });
    evictOldest(this.#offers, OFFERS_MAX);
  }

  sessionEnded(session: ClientSession, end: SessionEnd): void {
    this.#ended.push({ session, end });
  }

  /** Records that a received batch was lost, for example because the disk is full. */
  storeFailed(): void {
    this.#hasStoreFailed = true;
  }

  /**
   * Call this when all sessions of a round have ended and the store has processed their responses. Returns
   * whether nothing is left to fetch, and the servers whose sessions have succeeded.
   */
  roundFinished(round: {
    applied: number;
    peers: readonly SyncPeer[];
    isJoining: boolean;
    nowMs: number;
  }) {
    const isIncomplete = this.#offers.values().some(({ versions }) => {
      return versions.entries().some(([actorId, offered]) => this.#lacksAny(actorId, offered));
    });
    if (isIncomplete) this.#dropSettledOffers(round.peers, round.nowMs);
    else this.#offers.clear();
    const isExhaustive = this.#isExhaustive(round, isIncomplete);
    const synced = this.#ended.flatMap(({ session, end }) => (isSuccess(end) ? session.peer : []));
    this.#ended = [];
    this.#hasStoreFailed = false;
    return { isExhaustive, synced };
  }

  #dropSettledOffers(peers: readonly SyncPeer[], nowMs: number): void {
    const members = new Set(peers.map(({ actorId }) => actorId));
    // A server sends its FIN only after all its responses.
    const finished = this.#hasStoreFailed ? [] : this.#ended.filter(({ end }) => end === "done");
    for (const [server, { versions, expiresMs }] of this.#offers) {
      for (const [actorId, offered] of versions) {
        for (const { session } of finished) {
          for (const range of session.requestedOf(actorId)) offered.remove(range);
        }
        if (!this.#lacksAny(actorId, offered)) versions.delete(actorId);
      }
      if (versions.size === 0 || !members.has(server) || nowMs >= expiresMs) {
        this.#offers.delete(server);
      }
    }
  }

  #lacksAny(actorId: ActorId, { ranges }: RangeSet): boolean {
    return ranges.some((range) => !this.#bookkeeping.contains(actorId, range));
  }

  #isExhaustive(
    { applied, isJoining }: { applied: number; isJoining: boolean },
    isIncomplete: boolean,
  ): boolean {
    const failed = this.#ended.filter(({ end }) => !isSuccess(end));
    if (failed.length === this.#ended.length || this.#offers.size > 0) return false;
    if (failed.some(({ end }) => end === "snapshot")) return false;
    const hasGaps = this.#bookkeeping.isLacking();
    // While rounds make progress, the next one may fetch the rest.
    if (this.#hasStoreFailed || (applied > 0 && (hasGaps || isIncomplete))) return false;
    const isBusy = failed.some(({ end }) => end === "rejected: maxConcurrencyReached");
    if (isBusy && (hasGaps || isJoining)) return false;
    // Every Patina host writes a row when it joins, so a peer with the data would have sent it.
    const mayHaveMore = failed.some(
      ({ session }) => hasGaps || this.#bookkeeping.head(session.peer.actorId) === 0,
    );
    if (!mayHaveMore) return true;
    this.#retries += 1;
    return this.#retries > RETRIES_MAX;
  }
}

function isSuccess(end: SessionEnd): boolean {
  return end === "done" || end === "nothing needed";
}

interface Offer {
  readonly versions: Map<ActorId, RangeSet>;
  readonly expiresMs: number;
}

/** Number of further rounds for servers that failed. Unlike a busy server, they may never respond. */
const RETRIES_MAX = 3;
/** Twice the longest session. It limits the effect of a member that never sends what it offers. */
const OFFER_LIFETIME_MS = 600_000;
/** Maximum number of stored offers. It exceeds the number of concurrent sessions. */
const OFFERS_MAX = 16;
