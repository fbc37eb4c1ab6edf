/** Aborts the open requests of a token when it is revoked or expires. */

export class OpenRequests {
  /** The callbacks that abort each token's requests, by a key that identifies the token. */
  readonly #abortsByKey = new Map<string, Set<() => void>>();

  /** Calls `abort` at `expiresAt`, or when the key's requests are aborted. Returns a function that cancels this. */
  watch(key: string, expiresAt: number | null, abort: () => void): () => void {
    const aborts = this.#abortsByKey.getOrInsert(key, new Set()).add(abort);
    const leftMs = expiresAt === null ? null : Math.min(expiresAt - Date.now(), TIMER_MS_MAX);
    const timer = leftMs === null ? undefined : setTimeout(abort, Math.max(leftMs, 0));
    return () => {
      clearTimeout(timer);
      aborts.delete(abort);
    };
  }

  abort(key: string): void {
    for (const abort of this.#abortsByKey.get(key) ?? []) abort();
    this.#abortsByKey.delete(key);
  }
}

/** The longest delay that `setTimeout` supports, about 25 days. */
const TIMER_MS_MAX = 2 ** 31 - 1;
