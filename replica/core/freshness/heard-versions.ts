/**
 * Versions that other replicas have said they can give, and since when the oldest of them has been
 * missing here. The measure is time, not a count: a busy cluster always has versions under way, and one
 * missing version can be the machine that was stopped.
 */
import { RangeSet } from "#base/range-set.ts";
import type { ActorId } from "../../types.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { VersionName } from "../quarantine.ts";
import { computeNeeds } from "../sync/needs.ts";
import type { SyncState } from "../wire/types.ts";

/** What is no longer waited for. */
export interface Exemptions {
  /** What a replica offered may have gone down with it. */
  readonly members: ReadonlySet<ActorId>;
  /** Held back or refused here: waiting does not bring them. */
  readonly versions: readonly VersionName[];
}

interface Offer {
  readonly source: ActorId;
  readonly versions: RangeSet;
}

/** What was heard in one heartbeat period, by the actor that wrote it. */
interface Period {
  readonly sinceMs: number;
  readonly offers: Map<ActorId, Offer>;
}

export class HeardVersions {
  readonly #books: Bookkeeping;
  /** Oldest first. */
  readonly #periods: Period[] = [];
  #offers = new Map<ActorId, Offer>();

  constructor(books: Bookkeeping) {
    this.#books = books;
  }

  /** Infinity = nothing is missing. As of the last `endPeriod`. */
  get missingSinceMs(): number {
    return this.#periods[0]?.sinceMs ?? Infinity;
  }

  /** From the owner's heartbeat. It vouches for that version alone: it may have lost earlier ones. */
  addHead(owner: ActorId, head: number): void {
    if (head === 0) return;
    const versions = RangeSet.from([{ start: head, end: head }]);
    this.#offers.set(owner, { source: owner, versions });
  }

  /** From a sync server: all that it has whole and `self` has not. */
  addState(theirs: SyncState, self: ActorId): void {
    for (const [actorId, { full, partial }] of computeNeeds(this.#books.syncState(self), theirs)) {
      for (const start of partial.keys()) full.insert({ start, end: start });
      for (const start of theirs.partialNeed.get(actorId)?.keys() ?? []) {
        full.remove({ start, end: start });
      }
      if (!full.isEmpty) this.#offers.set(actorId, { source: theirs.actorId, versions: full });
    }
  }

  /** What was added since the last call counts as missing from `sinceMs`; what has come is dropped. */
  endPeriod(sinceMs: number, exempt: Exemptions): void {
    const periods = this.#periods;
    periods.push({ sinceMs, offers: this.#offers });
    this.#offers = new Map();
    if (periods.length > PERIODS_MAX) periods.shift();
    while (periods[0] !== undefined && this.#settle(periods[0], exempt)) periods.shift();
  }

  /** Returns whether nothing of the period is left. */
  #settle({ offers }: Period, exempt: Exemptions): boolean {
    for (const { actorId, version } of exempt.versions) {
      offers.get(actorId)?.versions.remove({ start: version, end: version });
    }
    for (const [actorId, { source, versions }] of offers) {
      const hasCome = versions.ranges.every((range) => this.#books.contains(actorId, range));
      if (hasCome || !exempt.members.has(source)) offers.delete(actorId);
    }
    return offers.size === 0;
  }
}

/** Ten budgets. What is still on offer has been heard again by then; a wrong offer ends here. */
const PERIODS_MAX = 100;
