/**
 * The memory that one stream has reserved to enlarge its receive window.
 *
 * Every stream may buffer its initial window. Anything beyond that counts against a limit for the whole
 * process, of which each app gets a share. A stream that cannot reserve more continues at a lower speed.
 */
import type { FairLimit } from "#base/shared-memory/fair-limit.ts";

/** The unit in which window memory is counted, in bytes. */
export const WINDOW_UNIT_BYTES = 65_536;

/** The initial window of an edge's connection through a relay. The memory budget counts one per client. */
export const RELAY_WINDOW_BYTES = 16_384;

export type WindowLimit = Pick<FairLimit, "take" | "give">;

export class WindowLease {
  readonly #limit: WindowLimit;
  readonly #appId: string;
  #units = 0;

  constructor(limit: WindowLimit, appId: string) {
    this.#limit = limit;
    this.#appId = appId;
  }

  /** Reserves more bytes. Returns false if they do not fit into the app's share. */
  extend(bytes: number, share?: number): boolean {
    const units = Math.ceil(bytes / WINDOW_UNIT_BYTES);
    if (!this.#limit.take(this.#appId, units, share)) return false;
    this.#units += units;
    return true;
  }

  /** Releases all reserved memory. Safe to call more than once. */
  release(): void {
    this.#limit.give(this.#appId, this.#units);
    this.#units = 0;
  }
}
