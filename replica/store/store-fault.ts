/**
 * Tracks faults that prevent the store from writing: a full disk, a file system that became
 * read-only, or a corrupt database file.
 *
 * A fault is logged once when it starts and once when it clears, and is shown in the status. If it
 * persists, the `storeFault` event fires so that the process reports itself as not ready. Queries
 * and routing continue to work during a fault, but no write is acknowledged.
 */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { StoreFault } from "./store.ts";

export interface StoreFaultOptions {
  readonly db: { readonly path: string };
  readonly log: Logger;
  readonly events: {
    /**
     * Called with the reason once a fault has lasted `FAULT_GRACE_MS`, and with null when it
     * clears.
     */
    storeFault(reason: string | null): void;
  };
}

interface ActiveFault {
  readonly reason: string;
  readonly sinceMs: number;
  /** True once the `storeFault` event has fired for this fault. */
  isReported: boolean;
}

/** Logs and reports the faults that appear in the store's statistics. */
export class StoreFaultWatch {
  readonly #options: StoreFaultOptions;
  #fault: ActiveFault | null = null;

  constructor(options: StoreFaultOptions) {
    this.#options = options;
  }

  /** Human-readable reason why the store cannot write, or null if it can. */
  get reason(): string | null {
    return this.#fault?.reason ?? null;
  }

  /** Processes the store's current fault status. `nowMs` must come from a monotonic clock. */
  update(fault: StoreFault | null, nowMs: number): void {
    if (fault === null) return this.#end(nowMs);
    this.#fault ??= this.#begin(fault, nowMs);
    if (this.#fault.isReported || nowMs - this.#fault.sinceMs < FAULT_GRACE_MS) return;
    this.#fault.isReported = true;
    raiseCondition(this.#options.log, "store-cannot-write", this.#fault.reason);
    this.#options.events.storeFault(this.#fault.reason);
  }

  #begin({ code, message }: StoreFault, nowMs: number): ActiveFault {
    const { db, log } = this.#options;
    const remedy =
      code === "STORE_CORRUPT"
        ? "restore the database from a backup, or delete it and let the replica sync from its peers"
        : "free up disk space or make the file system writable";
    const reason = `${db.path} cannot be written: ${message}`;
    log.error("store-cannot-write", `${reason}; writes will fail until you ${remedy}`, { code });
    return { reason, sinceMs: nowMs, isReported: false };
  }

  #end(nowMs: number): void {
    if (this.#fault === null) return;
    const { sinceMs, isReported } = this.#fault;
    this.#fault = null;
    const { db, log, events } = this.#options;
    clearCondition(log, "store-cannot-write");
    log.info?.("store-writes-again", `${db.path} is writable again`, {
      afterMs: Math.round(nowMs - sinceMs),
    });
    if (isReported) events.storeFault(null);
  }
}

/**
 * How long a fault must last before it affects readiness. The delay keeps traffic from moving if
 * log rotation or a disk resize fixes the fault quickly.
 */
const FAULT_GRACE_MS = 3_000;
