/** Raises `edge-stalled` while this host has recent stall reports, including those of earlier processes. */
import { setCondition } from "#model/conditions/conditions.ts";
import { RECENT_MS } from "#model/conditions/declarations.ts";
import type { Logger } from "#base/logger.ts";

export class RecentStalls {
  readonly #log: Logger;
  readonly #ids = new Set<string>();

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Adds the IDs of stall reports, each of which starts with its time. */
  add(ids: readonly string[]): void {
    for (const id of ids) {
      const leftMs = Date.parse(id.replace(ID_FORM, "$1-$2-$3T$4:$5:$6Z")) + RECENT_MS - Date.now();
      // A report that is dated far in the future was written before the clock was set back.
      if (!(leftMs > 0 && leftMs < 2 * RECENT_MS)) continue;
      this.#ids.add(id);
      const expire = (): void => {
        this.#ids.delete(id);
        this.#report();
      };
      setTimeout(expire, Math.min(leftMs, RECENT_MS)).unref();
    }
    this.#report();
  }

  #report(): void {
    const count = this.#ids.size;
    const text = `a thread has stalled or crashed ${count === 1 ? "once" : `${count} times`} in the last 15 minutes`;
    setCondition(this.#log, "edge-stalled", count === 0 ? null : text, { count });
  }
}

const ID_FORM = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d).*/;
