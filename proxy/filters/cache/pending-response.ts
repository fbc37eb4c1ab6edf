/** Lets concurrent misses wait for one fetch, and remembers the keys for which waiting is useless. */
import type { CacheRequest } from "./cache-request.ts";
import { entryHashOf } from "./entry-directory.ts";

/**
 * Waiters never receive a response from the fetch. They repeat their lookup, so every rule for hits applies
 * to them. After `retry`, they may wait again. After the other two, all of them go to the upstream at once.
 */
export type FetchOutcome = "retry" | "failed" | "uncacheable";

export class PendingResponse {
  /** The app's purge serial when the fetch began. A request that arrives after a purge does not wait. */
  readonly purgeSerial: number;
  #result: PromiseWithResolvers<FetchOutcome> | null = null;
  #timer: NodeJS.Timeout | undefined;
  readonly #onTimeout: () => void;

  constructor(purgeSerial: number, onTimeout: () => void) {
    this.purgeSerial = purgeSerial;
    this.#onTimeout = onTimeout;
  }

  get hasWaiters(): boolean {
    return this.#result !== null;
  }

  join(): Promise<FetchOutcome> {
    this.#timer ??= setTimeout(this.#onTimeout, WAIT_MS_MAX).unref();
    return (this.#result ??= Promise.withResolvers()).promise;
  }

  settle(outcome: FetchOutcome): void {
    clearTimeout(this.#timer);
    this.#result?.resolve(outcome);
  }
}

/** Holds hashes, because a collision only makes concurrent misses go to the upstream separately. */
export class UncacheableKeys {
  /** Oldest first. */
  readonly #expiryByHash = new Map<number, number>();

  static hashOf({ app, url }: CacheRequest, pendingKey: string): number {
    return entryHashOf({ app, url, key: pendingKey });
  }

  has(hash: number, nowMs: number): boolean {
    return (this.#expiryByHash.get(hash) ?? 0) > nowMs;
  }

  add(hash: number, nowMs: number): void {
    const expiries = this.#expiryByHash;
    expiries.delete(hash);
    expiries.set(hash, nowMs + UNCACHEABLE_MS);
    if (expiries.size > KEYS_MAX) expiries.delete(expiries.keys().next().value as number);
  }

  delete(hash: number): void {
    this.#expiryByHash.delete(hash);
  }
}

/** Long enough for most machines to start. A response that takes longer may be a long poll or a stream. */
export const WAIT_MS_MAX = 10_000;
/** A cacheable response ends this period early. */
const UNCACHEABLE_MS = 120_000;
const KEYS_MAX = 16_384;
