/** Limits the rate at which an app token writes. */
import { PatinaError } from "#base/errors.ts";
import type { ObjectBackend } from "../objects/object-backend.ts";
import type { AppGrant } from "../../token-info.ts";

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
  const seconds = Math.max(Math.ceil(Math.round(((1 - left) * MINUTE_MS) / perMinute) / 1_000), 1);
  const text = `the token's quota is ${perMinute} writes per minute; retry in about ${seconds} s`;
  throw new PatinaError("TOKEN_RATE", text, { details: { retryAfterSeconds: seconds } });
}

/** Adds to the cost of a write that `countWrite` has admitted. The token's next writes wait for the debt. */
export function chargeForSize(grant: AppGrant, characters: number): void {
  const budget = BUDGETS.get(grant);
  const extra = Math.floor(characters / CHARACTERS_PER_WRITE);
  if (budget !== undefined) BUDGETS.set(grant, { ...budget, left: budget.left - extra });
}

/**
 * Returns a backend that charges a change of the app's settings by their size, because every data-plane
 * thread compiles them again. The charge follows the write, so settings of any size can be written once.
 * A patch is charged even if it changes nothing, because the replica's thread parses the stored settings.
 */
export function chargeForSettings(backend: ObjectBackend, grant: AppGrant): ObjectBackend {
  if (grant.writes_per_minute === undefined) return backend;
  const column = async (): Promise<string> =>
    (await backend.get("apps", grant.app))?.settings ?? "";
  const charged = async <Result>(
    write: () => Promise<Result>,
    isPatch = false,
  ): Promise<Result> => {
    const before = await column();
    const result = await write();
    const after = await column();
    if (after !== before || isPatch) chargeForSize(grant, after.length);
    return result;
  };
  return {
    ...backend,
    put: (kind, document, conditions) => {
      const write = () => backend.put(kind, document, conditions);
      return kind === "apps" ? charged(write) : write();
    },
    patchApp: (...patch) => charged(() => backend.patchApp(...patch), true),
  };
}

/** With the default quota, the largest settings can change about every five seconds. */
const CHARACTERS_PER_WRITE = 512;
/** The remaining writes of each token. `ApiTokens` returns the same object for all its requests. */
const BUDGETS = new WeakMap<AppGrant, { readonly left: number; readonly atMs: number }>();
const MINUTE_MS = 60_000;
