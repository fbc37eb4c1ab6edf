/**
 * Tracks versions (replicated transactions) that were received but cannot be applied, because the
 * store rejected them or they contain a value that cannot be represented. Every server probably has
 * the same data, so each retry would transfer the same bytes in vain.
 *
 * The first retries are immediate, in case only one server is at fault. After that, the backoff
 * doubles up to about an hour. The version remains a gap in our sync state meanwhile, so that peers
 * do not request it from us.
 */
import { backoffMs } from "#base/backoff.ts";
import { setNewest } from "#base/bounded-map.ts";
import type { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { VersionName } from "../quarantine.ts";

/** Tracks when each rejected version may be requested again. */
export class RejectedVersions {
  readonly #bookkeeping: Bookkeeping;
  /** Entries ordered by their last rejection, oldest first. */
  readonly #entries = new Map<string, Entry>();

  constructor(bookkeeping: Bookkeeping) {
    this.#bookkeeping = bookkeeping;
  }

  /** Number of versions that were rejected and have not been applied since. */
  get size(): number {
    return this.#entries.size;
  }

  /** Records a rejection, and returns how many times that version has been rejected. */
  add({ actorId, version }: VersionName, nowMs: number): number {
    const key = `${actorId} ${version}`;
    const times = (this.#entries.get(key)?.times ?? 0) + 1;
    const delayMs = times < FREE_RETRIES ? 0 : backoffMs(times - FREE_RETRIES, BACKOFF);
    const entry = { actorId, version, times, retryMs: nowMs + delayMs };
    setNewest(this.#entries, key, entry, ENTRIES_MAX);
    return times;
  }

  /** Returns the versions that must not be requested at `nowMs`. O(rejected versions). */
  backingOff(nowMs: number): VersionName[] {
    const waiting: VersionName[] = [];
    for (const [key, entry] of this.#entries) {
      const versions = { start: entry.version, end: entry.version };
      if (this.#bookkeeping.contains(entry.actorId, versions)) this.#entries.delete(key);
      else if (entry.retryMs > nowMs) waiting.push(entry);
    }
    return waiting;
  }
}

interface Entry extends VersionName {
  readonly times: number;
  readonly retryMs: number;
}

/**
 * Number of rejections at which backoff starts. This lets each of a round's three servers be tried
 * once.
 */
const FREE_RETRIES = 3;
const BACKOFF = { firstMs: 30_000, maxMs: 64 * 60_000 };
/**
 * Maximum number of entries, about 0.5 MB. Above it, the oldest are dropped and their versions are
 * requested again.
 */
const ENTRIES_MAX = 4_096;
