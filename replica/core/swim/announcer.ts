/**
 * Schedules a replica's announcements to its bootstrap addresses (see
 * docs/internals/wire-protocol.md). It announces at startup, then with exponential backoff, and
 * then indefinitely at a fixed interval.
 *
 * Announcements continue after joining, because they are the only way for two halves of a cluster
 * to merge once they do not know each other. That can happen when both seed hosts were down
 * together, or when a partition outlasts the retention of down members.
 */
import { backoffMs } from "#base/backoff.ts";
import type { Prng } from "#base/prng.ts";
import type { Address } from "../../types.ts";
import { canonicalAddress } from "./address.ts";
import type { AnnouncerConfig } from "./config.ts";

export class Announcer {
  readonly #config: AnnouncerConfig;
  readonly #prng: Prng;
  /** The canonical bootstrap addresses, excluding our own. */
  #bootstrap: readonly Address[] = [];
  /** Number of rounds since the schedule was started or restarted. */
  #rounds = 0;

  constructor(config: AnnouncerConfig, prng: Prng) {
    this.#config = config;
    this.#prng = prng;
  }

  /**
   * Replaces the bootstrap addresses, excluding our own. Returns the addresses that are new, and
   * the number of invalid entries.
   */
  setBootstrap(texts: readonly string[], own: Address): { added: Address[]; refused: number } {
    const known = new Set(this.#bootstrap);
    const usable = new Set<Address>();
    let refused = 0;
    for (const text of texts) {
      const address = canonicalAddress(text);
      if (!address.ok) refused += 1;
      else if (address.value !== own) usable.add(address.value);
    }
    this.#bootstrap = [...usable];
    return { added: this.#bootstrap.filter((address) => !known.has(address)), refused };
  }

  /**
   * Resets the backoff between announcements to the bootstrap addresses. Call this when the replica
   * has lost contact with all members.
   */
  restart(): void {
    this.#rounds = 0;
  }

  /** Counts a round and returns the delay until the next one, in milliseconds. */
  nextDelayMs(): number {
    const { firstDelayMs, maxDelayMs, backoffRounds, steadyDelayMs, jitter } = this.#config;
    const round = this.#rounds;
    this.#rounds += 1;
    if (round >= backoffRounds) return steadyDelayMs;
    const delayMs = backoffMs(round, { firstMs: firstDelayMs, maxMs: maxDelayMs });
    return delayMs * (1 + jitter * (2 * this.#prng.next() - 1));
  }

  /**
   * Returns the addresses to announce to in this round. `fallback` supplies them if there are no
   * bootstrap addresses.
   */
  targets(fallback: () => readonly Address[]): Address[] {
    const candidates = this.#bootstrap.length > 0 ? this.#bootstrap : fallback();
    return this.#prng.sample(candidates, this.#config.targetsMax);
  }
}
