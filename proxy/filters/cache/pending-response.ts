/** Lets concurrent misses on one thread wait for one fetch. */
import type { FetchTicket } from "./store/shared-store.ts";
import type { VaryRule } from "./variants.ts";

/**
 * Waiters never receive a response from the fetch. They repeat their lookup, so every rule for hits applies
 * to them. After `retry`, they may wait again. After the others, all of them go to the upstream at once.
 */
export type FetchOutcome = "retry" | "failed" | "timed-out" | "uncacheable";

export class PendingResponse {
  /** A request that arrives after a purge does not wait for a fetch that began before it. */
  readonly ticket: FetchTicket;
  /** The variant that is being received, once a head with `Vary` has arrived. */
  variant: { readonly rule: VaryRule; readonly key: string } | null = null;
  #result: PromiseWithResolvers<FetchOutcome | "varies"> | null = null;
  #timer: NodeJS.Timeout | undefined;
  #waitMs = WAIT_MS_MAX;
  readonly #onTimeout: () => void;

  constructor(ticket: FetchTicket, onTimeout: () => void) {
    this.ticket = ticket;
    this.#onTimeout = onTimeout;
  }

  /** Resolves to `varies` if the waiter must compare its request with `variant`. */
  join(): Promise<FetchOutcome | "varies"> {
    this.#timer ??= setTimeout(this.#onTimeout, this.#waitMs).unref();
    return (this.#result ??= Promise.withResolvers()).promise;
  }

  /** Lets requests wait only this much longer, if that is less than the usual limit. */
  limitWait(ms: number): void {
    if (ms >= this.#waitMs) return;
    this.#waitMs = ms;
    if (this.#timer === undefined) return;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#onTimeout, ms).unref();
  }

  announce(rule: VaryRule, key: string): void {
    if (rule.id === "") return;
    this.variant = { rule, key };
    this.#result?.resolve("varies");
    this.#result = null;
  }

  settle(outcome: FetchOutcome): void {
    clearTimeout(this.#timer);
    this.#result?.resolve(outcome);
  }
}

/** Long enough for most machines to start. A response that takes longer may be a long poll or a stream. */
export const WAIT_MS_MAX = 10_000;
