/** Limits the rate at which an app token writes. */
import { PatinaError } from "#base/errors.ts";
import type { AppGrant } from "./token-documents.ts";

/**
 * Counts one write, or throws `TOKEN_RATE`. A token can use a whole minute's writes in one burst, and
 * regains them evenly. `nowMs` is monotonic.
 */
export function countWrite(grant: AppGrant, nowMs: number): void {
  const { writes_per_minute: perMinute = null } = grant;
  if (perMinute === null) return;
  const { left: before, atMs } = BUDGETS.get(grant) ?? { left: perMinute, atMs: nowMs };
  const left = Math.min(perMinute, before + ((nowMs - atMs) * perMinute) / MINUTE_MS);
  if (left >= 1) return void BUDGETS.set(grant, { left: left - 1, atMs: nowMs });
  const seconds = Math.max(Math.round(((1 - left) * MINUTE_MS) / perMinute / 1_000), 1);
  const text = `the token's quota is ${perMinute} writes per minute; retry in about ${seconds} s`;
  throw new PatinaError("TOKEN_RATE", text);
}

/** The remaining writes of each token. `ApiTokens` returns the same object for all its requests. */
const BUDGETS = new WeakMap<AppGrant, { readonly left: number; readonly atMs: number }>();
const MINUTE_MS = 60_000;
