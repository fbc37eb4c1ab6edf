/**
 * Throttles log messages about rejected peers. For each host and reason, the 1st, 10th, 100th and
 * so on rejection is logged. There is also an overall limit per minute, because junk traffic comes
 * from many addresses.
 */
import { setNewest } from "#base/bounded-map.ts";
import { isPowerOfTen } from "#base/repeats.ts";

/** Counts rejections and decides which to log. Times are on a monotonic clock. */
export class Rejections {
  /** Rejection counts by host and reason, most recent last. */
  readonly #times = new Map<string, number>();
  #minuteMs = Number.NEGATIVE_INFINITY;
  #linesLeft = LINES_PER_MINUTE;

  /**
   * Counts a rejection. Returns the total for this host and reason if it should be logged,
   * otherwise null.
   */
  note(host: string, reason: string, nowMs: number): number | null {
    const key = `${host}\n${reason}`;
    const times = (this.#times.get(key) ?? 0) + 1;
    if (nowMs - this.#minuteMs >= 60_000) {
      this.#minuteMs = nowMs;
      this.#linesLeft = LINES_PER_MINUTE;
    }
    const isDue = isPowerOfTen(times);
    // If this minute's limit is used up, leave the count unchanged so that a later rejection is
    // logged instead.
    setNewest(this.#times, key, isDue && this.#linesLeft === 0 ? times - 1 : times, KNOWN_MAX);
    if (!isDue || this.#linesLeft === 0) return null;
    this.#linesLeft -= 1;
    return times;
  }
}

const LINES_PER_MINUTE = 10;
const KNOWN_MAX = 256;
