/** Tracks the failures of one CA that block the orders of more than one hostname. */
import { outageDelayMs, requestedWaitMs } from "./delays.ts";
import type { OrderFailure, OrderResult } from "./types.ts";

/** A failure that prevents orders until a time. */
export interface Block {
  readonly failure: OrderFailure;
  readonly untilMs: number;
}

interface SharedBlock extends Block {
  /** Time of the first failure in this series, on which the backoff depends. */
  readonly sinceMs: number;
}

export class CaBlocks {
  readonly #retryMs: number;
  readonly #blocks: Record<"ca" | "new-orders", SharedBlock | null> = {
    ca: null,
    "new-orders": null,
  };

  constructor(retryMs: number) {
    this.#retryMs = retryMs;
  }

  /** Returns the active block. `isNewOrder` is false for a renewal and for a resumed order. */
  find(isNewOrder: boolean, nowMs: number): Block | null {
    const { ca, "new-orders": newOrders } = this.#blocks;
    if (ca !== null && ca.untilMs > nowMs) return ca;
    return isNewOrder && newOrders !== null && newOrders.untilMs > nowMs ? newOrders : null;
  }

  record(result: OrderResult, nowMs: number): void {
    const failure = result.kind === "failed" ? result : null;
    for (const scope of ["ca", "new-orders"] as const) {
      const before = this.#blocks[scope];
      // An order that was already in progress does not end a wait that the CA has requested.
      const requestedUntilMs = before?.failure.retryAfterMs ? before.untilMs : 0;
      if (failure?.scope === scope) {
        const sinceMs = before?.sinceMs ?? nowMs;
        const backoffMs = outageDelayMs(nowMs - sinceMs, this.#retryMs);
        const untilMs = nowMs + Math.max(requestedWaitMs(failure), backoffMs);
        if (untilMs >= requestedUntilMs) this.#blocks[scope] = { failure, sinceMs, untilMs };
      } else if (before !== null && (scope === "ca" ? requestedUntilMs : before.untilMs) <= nowMs) {
        this.#blocks[scope] = null;
      }
    }
  }
}
