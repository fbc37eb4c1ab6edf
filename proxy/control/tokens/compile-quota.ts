/**
 * Limits the work that an app token causes by sending regular expressions. A few bytes can occupy the
 * replica's thread for tens of milliseconds, even if the API then rejects them, so the number and size of
 * the token's writes do not bound that work.
 */
import { PatinaError } from "#base/errors.ts";
import type { CompileMeter } from "../../../routing/rules/app-regexes.ts";
import { WORK_MAX } from "../../../routing/rules/regex/regex-set.ts";
import type { AppGrant } from "./token-documents.ts";

/** Returns a meter that throws `TOKEN_RATE` while the token is in debt. `nowMs` is monotonic. */
export function compileMeterOf(grant: AppGrant, nowMs: number): CompileMeter {
  return (compile) => {
    if (grant.writes_per_minute === undefined) return compile();
    const paidAtMs = Math.max(PAID_AT_MS.get(grant) ?? -Infinity, nowMs - BURST_MS);
    if (paidAtMs > nowMs) {
      const seconds = Math.ceil((paidAtMs - nowMs) / 1_000);
      const text = `the token has sent too many new regular expressions; retry in about ${seconds} s`;
      throw new PatinaError("TOKEN_RATE", text);
    }
    const cost = compile();
    PAID_AT_MS.set(grant, paidAtMs + Math.max((cost.work / WORK_MAX) * LARGEST_MS, SMALLEST_MS));
    return cost;
  };
}

/** The time in which a token earns the most expensive compilation. */
const LARGEST_MS = 10_000;
/** The minimum charge. Even a cheap compilation can evict an expensive result from the cache. */
const SMALLEST_MS = 100;
/** The most credit that an idle token saves. */
const BURST_MS = 20_000;
/** The time at which each token will have earned its past compilations. */
const PAID_AT_MS = new WeakMap<AppGrant, number>();
