/**
 * Counts and logs the rows that `routing.machine_networks` or `routing.owner_writes_only` rejects.
 */
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { rowId } from "#routing/quarantine/deny-set.ts";
import type { RowChange } from "#routing/types.ts";

interface RefusalLogOptions {
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

export class RefusalLog {
  readonly #options: RefusalLogOptions;
  #periodEndMs = 0;
  #linesLeft = 0;

  constructor(options: RefusalLogOptions) {
    this.#options = options;
  }

  report(change: RowChange, guard: "network" | "owner", reason: string): void {
    const { metrics, log } = this.#options;
    metrics.counter("patina_route_refused_rows_total", { guard }).add(1);
    const nowMs = performance.now();
    if (nowMs >= this.#periodEndMs) {
      this.#periodEndMs = nowMs + PERIOD_MS;
      this.#linesLeft = LINES_PER_PERIOD;
    }
    if (this.#linesLeft === 0) return;
    this.#linesLeft -= 1;
    log.warn?.("row-refused", reason, { row: rowId(change), guard });
  }
}

/** Limits log output, because one statement can change a million rows. */
const LINES_PER_PERIOD = 20;
const PERIOD_MS = 60_000;
