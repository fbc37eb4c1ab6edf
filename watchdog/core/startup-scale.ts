/**
 * The factor by which all startup timeouts are multiplied.
 *
 * A restart cannot repair a slow CPU, so a start that has timed out would time out again under the same
 * limit. Each timeout therefore doubles the factor, up to a bound. The factor falls again with time, so
 * that a hung startup is detected quickly once the host has recovered.
 */

export class StartupScale {
  #factor = 1;
  #raisedMs = 0;

  factorAt(nowMs: number): number {
    const halvings = Math.max(Math.floor((nowMs - this.#raisedMs) / HALVING_PERIOD_MS), 0);
    return Math.max(this.#factor / 2 ** halvings, 1);
  }

  /**
   * Records that a start has timed out with `usedFactor`, and returns true if that raised the factor.
   * Starts that fail with the same factor raise it only once.
   */
  recordTimeout(usedFactor: number, nowMs: number): boolean {
    const before = this.factorAt(nowMs);
    this.#factor = Math.max(before, Math.min(2 * usedFactor, STARTUP_SCALE_MAX));
    this.#raisedMs = nowMs;
    return this.#factor > before;
  }
}

/** Parses `PATINA_STARTUP_SCALE`, which is unset without a supervisor. */
export function parseStartupScale(text: string | undefined): number {
  const factor = Number(text);
  return factor >= 1 ? Math.min(factor, STARTUP_SCALE_MAX) : 1;
}

/** The limits are about 30 times a normal start, so this suits a CPU that is several hundred times slower. */
export const STARTUP_SCALE_MAX = 16;
/** A slow host usually stays slow, and a limit that is too short costs more than one that is too long. */
const HALVING_PERIOD_MS = 24 * 3_600_000;
