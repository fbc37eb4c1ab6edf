/**
 * Enforces a time limit on SQL whose duration depends on user input: transactions and schema
 * changes.
 *
 * SQLite reports no progress while it runs a statement, but it is interrupted at the deadline. The
 * `limited` hook therefore signals when a deadline is active, so that the watchdog treats an
 * unresponsive store thread as busy until the deadline. After the deadline, or without one, an
 * unresponsive thread is treated as stalled.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { ApplyHooks } from "../merge/apply.ts";
import { storeError } from "../errors.ts";
import type { SqlDeadline } from "../sql/sql-deadline.ts";

export class TimeLimit {
  readonly #deadline: SqlDeadline;
  readonly #limitMs: number;
  readonly #hooks: ApplyHooks;

  /** A `limitMs` of 0 means no limit. */
  constructor(deadline: SqlDeadline, limitMs: number, hooks: ApplyHooks) {
    this.#deadline = deadline;
    this.#limitMs = limitMs;
    this.#hooks = hooks;
  }

  /**
   * Runs `work` within the client's `timeoutMs` or the store's limit, whichever is shorter. A
   * `timeoutMs` of 0 means that the client set none. Throws `STORE_TIMEOUT`.
   */
  run<Value>(what: string, timeoutMs: number, work: () => Value): Value {
    const isClients = timeoutMs > 0 && (this.#limitMs === 0 || timeoutMs <= this.#limitMs);
    const limitMs = isClients ? timeoutMs : this.#limitMs;
    if (limitMs === 0) return work();
    this.#hooks.limited?.(true);
    try {
      return this.#deadline.limit(what, limitMs, work);
    } catch (thrown) {
      const isTimeout = thrown instanceof PatinaError && thrown.code === "STORE_TIMEOUT";
      if (isClients || !isTimeout) throw thrown;
      const text =
        `${errorText(thrown)} and was blocking other writes; split it into smaller parts or` +
        " raise db.transaction_ms";
      throw storeError("STORE_TIMEOUT", text, { cause: thrown });
    } finally {
      this.#hooks.limited?.(false);
    }
  }
}
