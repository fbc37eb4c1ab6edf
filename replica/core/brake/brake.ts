/**
 * The write rate limit (`replica.brake`) for one origin (writing replica). It throttles the
 * broadcast of that origin's changed rows. While versions (transactions) are delayed, only the
 * newest value of each column is retained (see `delayed-rows.ts`).
 *
 * A token bucket allows `limit` rows per second with a ten-second burst, which is enough for a
 * host's startup or a transaction of a few hundred rows. Excess versions are queued in version
 * order and released about every 100 ms. A superseded version is broadcast as Empty (without
 * changes) once the versions that overwrote it have been released and are durable. Urgent changes
 * are never delayed. They also release any delayed versions of the same rows, so that peers never
 * see a partial row. A change to an app may be an access rule, so it is treated as urgent within a small
 * allowance.
 *
 * A runaway loop rewrites the same rows, whereas an import writes each row once. A version whose
 * rows were not written in the last few minutes (see `recent-rows.ts`) therefore uses a separate
 * bucket that is large enough for an entire import. A loop that keeps inserting new rows empties
 * that bucket and is then throttled like any other. Small versions overtake the large transactions of such an
 * import within their own allowance, so that a region's first publication does not delay its deploys.
 *
 * Sync also propagates changes, but it reads from the database, where each row has only its latest
 * value. While versions are delayed, the latest version advertised to sync advances only every ten
 * seconds, which limits how often a row in a write loop is sent that way. A version that has been
 * delayed for 40 s has already been sent by sync, and is dropped from the queue. The oldest
 * versions are also left to sync if the queue overflows.
 *
 * The limit adapts to four times the mean rate of the last ten minutes, excluding throttled
 * periods, within the configured bounds. None of this state survives a restart. Versions that were
 * delayed at that time propagate by sync.
 *
 * The limit delays broadcasts instead of rejecting writes, because a rejection makes a loop retry
 * and stops a healthy client from reporting a failed machine. It counts rows, because a byte limit
 * would not protect the other replicas' databases. Clients cannot declare an import, because a
 * runaway loop would declare one too.
 */
import type { Prng } from "#base/prng.ts";
import type { FullChangeset, VersionRange } from "../../types.ts";
import { countRows, DelayedRows, type DelayedVersion } from "./delayed-rows.ts";
import { RecentRows } from "./recent-rows.ts";

/** Bounds of the adaptive rate limit, in changed rows per second per writing replica. */
export interface BrakeConfig {
  readonly isEnabled: boolean;
  readonly rowsPerSecondMin: number;
  readonly rowsPerSecondMax: number;
}

/**
 * A version (transaction), or a range of overwritten versions, that the write rate limit releases
 * for broadcast. Items must be sent in the order returned.
 */
export type Released<Carried> =
  | {
      readonly kind: "version";
      readonly changesets: readonly FullChangeset[];
      readonly carried: Carried;
    }
  | { readonly kind: "empty"; readonly versions: VersionRange; readonly ts: bigint | null };

interface Offer<Carried> {
  readonly changesets: readonly FullChangeset[];
  readonly carried: Carried;
  /** True if the version must never be delayed. */
  readonly isUrgent: boolean;
  /** True if the version changes an app or the block list. */
  readonly changesApp?: boolean;
  /**
   * True if `changesets` contains all chunks of the version. An isolated chunk is never delayed.
   */
  readonly isComplete: boolean;
  /**
   * Total rows of a version too large to broadcast in full (see `LocalCommit`). While writes are
   * throttled, such a version is left to sync unless it is urgent.
   */
  readonly rowsInAll?: number | undefined;
}

/** Throttling counters since startup. */
export interface BrakeStats {
  /** Number of rows that were delayed. */
  rowsHeld: number;
  /** Number of delayed rows that were overwritten before they were released. */
  rowsCoalesced: number;
  /** Number of rows that were not broadcast and were left for sync to deliver. */
  rowsLeftToSync: number;
}

/** The defaults of `[replica.brake]`. */
export const BRAKE_DEFAULTS: BrakeConfig = {
  isEnabled: true,
  rowsPerSecondMin: 50,
  rowsPerSecondMax: 200,
};

interface BrakeOptions {
  readonly prng: Prng;
  /** Counters to update. Several rate limiters may share one object. */
  readonly stats: BrakeStats;
  /** Returns whether a version would survive a crash or power failure of its origin. */
  readonly isDurable: (version: number) => boolean;
}

export class Brake<Carried> {
  readonly #config: BrakeConfig;
  readonly #prng: Prng;
  readonly #stats: BrakeStats;
  readonly #held = new DelayedRows<Carried>();
  /** Tokens in the main bucket, measured in rows. A negative value is a debt. */
  #level: number;
  /** Tokens in the separate bucket for rows that were not written recently. */
  #levelOfNew: number;
  /** Tokens for changes to apps that overtake delayed versions. */
  #levelOfApps: number;
  /** Tokens for small versions that overtake an import, and the time until which they may. */
  #levelOfSmall: number;
  #importUntilMs = Number.NEGATIVE_INFINITY;
  /** Recently written rows. Null while the writing replica's write rate is low. */
  #recent: RecentRows | null = null;
  /** Mean rows per second over the last ten minutes, as of `#atMs`. */
  #mean: number;
  #atMs = Number.NEGATIVE_INFINITY;
  #nextReleaseMs = Number.POSITIVE_INFINITY;
  #lastHeldMs = Number.NEGATIVE_INFINITY;
  #isOn = false;
  #isFlushing = false;
  readonly #isDurable: (version: number) => boolean;
  /**
   * A released version that must become durable before the versions it superseded are broadcast as
   * having no changes. 0 if there is none.
   */
  #awaitsDurable = 0;
  /**
   * The latest version that is advertised to syncing peers while versions are delayed, and when it
   * last advanced.
   */
  #advertised = { head: 0, atMs: 0 };
  #released: Released<Carried>[] = [];

  constructor(config: BrakeConfig, of: BrakeOptions) {
    this.#config = config;
    this.#prng = of.prng;
    this.#stats = of.stats;
    this.#isDurable = of.isDurable;
    // Start at the upper bound, because there is no history yet.
    this.#mean = config.rowsPerSecondMax / MEAN_FACTOR;
    this.#level = config.rowsPerSecondMax * BURST_SECONDS;
    this.#levelOfNew = config.rowsPerSecondMax * NEW_BURST_SECONDS;
    this.#levelOfSmall = config.rowsPerSecondMin * BURST_SECONDS;
    this.#levelOfApps = config.rowsPerSecondMax * APPS_SHARE * BURST_SECONDS;
  }

  /** True while versions are delayed, and for `CALM_MS` after the last one was queued. */
  get isOn(): boolean {
    return this.#isOn;
  }

  /** The current rate limit, in rows per second. */
  get limit(): number {
    const { rowsPerSecondMin, rowsPerSecondMax } = this.#config;
    return Math.max(rowsPerSecondMin, Math.min(rowsPerSecondMax, MEAN_FACTOR * this.#mean));
  }

  get rows(): number {
    return this.#held.rows;
  }

  has(version: number): boolean {
    return this.#held.has(version);
  }

  /**
   * The version that must become durable before more ranges of overwritten versions can be
   * released, or 0. See `noteDurable`.
   */
  get awaitsDurable(): number {
    return this.#awaitsDurable;
  }

  /**
   * Releases the ranges of overwritten versions that were waiting for durability. Call this when
   * more versions have become durable.
   */
  noteDurable(): void {
    this.#releaseEmpties([]);
  }

  /** Submits a version for broadcast. Call `drain` to get the versions that can be sent. */
  offer(offer: Offer<Carried>, nowMs: number): void {
    if (!this.#config.isEnabled) return this.#pass(offer);
    this.#advance(nowMs);
    const rows = offer.rowsInAll ?? countRows(offer.changesets);
    const isNew = this.#takeNew(offer.changesets, rows);
    // `RecentRows` can fill up and end an import's exemption before the bucket is empty.
    const isHalfUsed = this.#levelOfNew < (NEW_BURST_SECONDS * this.#config.rowsPerSecondMax) / 2;
    if (!isNew && isHalfUsed && rows >= BULK_ROWS) this.#importUntilMs = nowMs + HELD_MS_MAX;
    this.#stats.rowsCoalesced += this.#held.supersede(offer.changesets);
    const isWaiting = !isNew && (this.#held.size > 0 || this.#level <= 0);
    if (offer.rowsInAll !== undefined && isWaiting && !offer.isUrgent) {
      // Leave the version for a later sync round to deliver.
      this.#stats.rowsLeftToSync += rows;
      return;
    }
    const isAppFirst = isWaiting && offer.changesApp === true && this.#levelOfApps >= rows;
    if (isAppFirst) this.#levelOfApps -= rows;
    if (
      offer.isUrgent ||
      isAppFirst ||
      !offer.isComplete ||
      (isWaiting && this.#takeSmall(rows, nowMs))
    ) {
      for (const held of this.#held.touchedBy(offer.changesets)) this.#release(held);
    } else if (isWaiting) {
      return this.#hold(offer, rows, nowMs);
    }
    if (!isNew) this.#take(rows);
    this.#startTrackingRows(offer.changesets, nowMs);
    this.#releaseEmpties(offer.changesets);
    this.#pass(offer);
  }

  tick(nowMs: number): void {
    if (nowMs < this.deadlineMs()) return;
    this.#advance(nowMs);
    if (nowMs >= this.#nextReleaseMs) this.#releaseSome(nowMs);
    if (this.#held.size > 0) return;
    this.#releaseEmpties([]);
    if (this.#held.superseded > 0) return;
    this.#nextReleaseMs = Number.POSITIVE_INFINITY;
    if (nowMs >= this.#lastHeldMs + CALM_MS) this.#isOn = false;
  }

  /**
   * Releases everything, including ranges of overwritten versions that are waiting for durability.
   * This is safe because the store is closed next, which makes all versions durable.
   */
  flush(): void {
    this.#isFlushing = true;
    for (let held = this.#held.first(); held !== undefined; held = this.#held.first()) {
      this.#release(held);
    }
    this.#releaseEmpties([]);
    this.#isFlushing = false;
  }

  drain(): Released<Carried>[] {
    const released = this.#released;
    if (released.length > 0) this.#released = [];
    return released;
  }

  deadlineMs(): number {
    if (!this.#isOn) return Number.POSITIVE_INFINITY;
    const isWaiting = this.#held.size > 0 || this.#held.superseded > 0;
    return isWaiting ? this.#nextReleaseMs : this.#lastHeldMs + CALM_MS;
  }

  /** Returns the latest version to advertise to sync peers, given the actual `head`. */
  headForSync(head: number, nowMs: number): number {
    if (this.#held.size === 0) return head;
    if (nowMs >= this.#advertised.atMs + SYNC_HEAD_INTERVAL_MS)
      this.#advertised = { head, atMs: nowMs };
    return Math.min(head, this.#advertised.head);
  }

  #pass({ changesets, carried }: Offer<Carried>): void {
    this.#released.push({ kind: "version", changesets, carried });
  }

  #hold({ changesets, carried }: Offer<Carried>, rows: number, nowMs: number): void {
    const version = changesets[0]?.version ?? 0;
    if (this.#held.size === 0) {
      if (!this.#isOn) this.#advertised = { head: version - 1, atMs: nowMs };
      this.#planRelease(nowMs);
    }
    this.#isOn = true;
    this.#lastHeldMs = nowMs;
    this.#stats.rowsHeld += rows;
    this.#held.add({ changesets, carried, bornMs: nowMs });
    while (this.#held.rows > HELD_ROWS_MAX && this.#held.size > 1) this.#leaveToSync();
  }

  /**
   * Schedules the next release with jitter, so that a periodic write loop cannot starve some of its
   * rows.
   */
  #planRelease(nowMs: number): void {
    this.#nextReleaseMs = nowMs + RELEASE_MS * (0.5 + this.#prng.next());
  }

  #releaseSome(nowMs: number): void {
    this.#held.forgetSuperseded(nowMs - HELD_MS_MAX);
    for (let held = this.#held.first(); held !== undefined; held = this.#held.first()) {
      if (held.bornMs < nowMs - HELD_MS_MAX) {
        this.#leaveToSync();
        continue;
      }
      if (this.#level <= 0) break;
      this.#take(held.cells.size);
      this.#release(held);
    }
    this.#planRelease(nowMs);
  }

  /**
   * Releases a version. Empty ranges are queued before it, because receivers process the last frame
   * of a stream first and accept an Empty range only below a version they already know.
   */
  #release(held: DelayedVersion<Carried>): void {
    const { changesets, carried } = held;
    this.#held.remove(held);
    this.#releaseEmpties(changesets);
    this.#released.push({ kind: "version", changesets, carried });
  }

  /**
   * Releases superseded versions as Empty ranges. `before` is the version that is released next,
   * and supplies their timestamp.
   */
  #releaseEmpties(before: readonly FullChangeset[]): void {
    const ts = before[0]?.ts ?? null;
    const { ranges, awaitsDurable } = this.#held.takeSuperseded(
      (version) => this.#isFlushing || this.#isDurable(version),
    );
    this.#awaitsDurable = awaitsDurable;
    for (const { start, end } of ranges) {
      for (let at = start; at <= end; at += EMPTY_VERSIONS_MAX) {
        const versions = { start: at, end: Math.min(end, at + EMPTY_VERSIONS_MAX - 1) };
        this.#released.push({ kind: "empty", versions, ts });
      }
    }
  }

  #leaveToSync(): void {
    const held = this.#held.first();
    if (held === undefined) return;
    this.#stats.rowsLeftToSync += held.cells.size;
    this.#held.remove(held);
  }

  /**
   * Charges a version to the new-rows bucket if none of its rows was written recently and tokens
   * remain. Returns whether it did.
   */
  #takeNew(changesets: readonly FullChangeset[], rows: number): boolean {
    if (this.#recent === null || changesets.length === 0) return false;
    // An update must not be released before the delayed version that creates its row.
    const isNew =
      this.#levelOfNew > 0 &&
      this.#recent.areMostlyNew(changesets) &&
      this.#held.touchedBy(changesets).length === 0;
    if (isNew) this.#levelOfNew -= rows;
    this.#recent.add(changesets);
    return isNew;
  }

  /** Charges a small version to the allowance for overtaking an import. Returns whether it did. */
  #takeSmall(rows: number, nowMs: number): boolean {
    if (nowMs >= this.#importUntilMs || rows >= BULK_ROWS || rows > this.#levelOfSmall)
      return false;
    this.#levelOfSmall -= rows;
    return true;
  }

  /**
   * Starts tracking recently written rows once half of the rate limit's burst allowance has been
   * used.
   */
  #startTrackingRows(changesets: readonly FullChangeset[], nowMs: number): void {
    if (this.#recent !== null || this.#level >= (BURST_SECONDS * this.limit) / 2) return;
    this.#recent = new RecentRows(nowMs);
    this.#recent.add(changesets);
  }

  #take(rows: number): void {
    // Cap the debt, so that one huge transaction cannot delay the origin's next write by minutes.
    this.#level = Math.max(-BURST_SECONDS * this.limit, this.#level - rows);
    if (this.#held.size === 0 && !this.#isOn) this.#mean += rows / MEAN_SECONDS;
  }

  #advance(nowMs: number): void {
    if (nowMs <= this.#atMs) return;
    const seconds = (nowMs - this.#atMs) / 1000;
    this.#atMs = nowMs;
    if (!Number.isFinite(seconds)) return;
    if (!this.#isOn) this.#mean *= Math.exp(-seconds / MEAN_SECONDS);
    const burst = BURST_SECONDS * this.limit;
    this.#level = Math.min(burst, this.#level + seconds * this.limit);
    if (this.#recent?.advance(nowMs) === false) this.#recent = null;
    const { rowsPerSecondMin, rowsPerSecondMax } = this.#config;
    this.#levelOfSmall = Math.min(
      BURST_SECONDS * rowsPerSecondMin,
      this.#levelOfSmall + seconds * rowsPerSecondMin,
    );
    const burstOfNew = NEW_BURST_SECONDS * rowsPerSecondMax;
    this.#levelOfNew = Math.min(burstOfNew, this.#levelOfNew + seconds * rowsPerSecondMax);
    const appRate = APPS_SHARE * rowsPerSecondMax;
    this.#levelOfApps = Math.min(BURST_SECONDS * appRate, this.#levelOfApps + seconds * appRate);
  }
}

/**
 * Burst size in seconds of the limit. It covers the startup of a host and its machines, but not a
 * write loop.
 */
const BURST_SECONDS = 10;
/**
 * Burst size for new rows, in seconds of the maximum rate. With the defaults this is 100,000 rows,
 * which a replica merges in about ten seconds, in slices that urgent changes can preempt.
 */
const NEW_BURST_SECONDS = 500;
/** A transaction with this many rows is treated as part of an import rather than a deploy. */
const BULK_ROWS = 50;
/** Share of the maximum rate at which changes to apps overtake delayed versions. */
const APPS_SHARE = 0.05;
/** Time constant of the moving average of the write rate. */
const MEAN_SECONDS = 600;
/** Multiple of the mean write rate that is allowed before throttling starts. */
const MEAN_FACTOR = 4;
/** Mean interval between releases of delayed writes, so that several rows share one QUIC stream. */
const RELEASE_MS = 100;
/** Throttling is reported as ended after this long without a newly delayed version. */
const CALM_MS = 10_000;
const SYNC_HEAD_INTERVAL_MS = 10_000;
/**
 * Maximum delay of a version. By then, it has been advertised to sync for twice the longest
 * interval between sync rounds.
 */
const HELD_MS_MAX = SYNC_HEAD_INTERVAL_MS + 2 * 15_000;
/** Maximum number of delayed rows. They use a few tens of MB at worst. */
const HELD_ROWS_MAX = 20_000;
/**
 * Maximum number of versions in one Empty changeset (a report of overwritten versions), because
 * receivers iterate over every version in the range.
 */
const EMPTY_VERSIONS_MAX = 1_000;
