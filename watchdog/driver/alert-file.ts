/**
 * The file in which the supervisor persists its alerts. The edge's watchdog thread reads it to
 * export alert metrics, because the supervisor has no metrics endpoint.
 */
import { join } from "node:path";
import type { Logger } from "#base/logger.ts";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { MetricCounter, MetricGauge, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { readStateFile } from "#base/state-file.ts";
import {
  ALERT_KINDS,
  type AlertState,
  type AlertTotals,
  NO_ALERTS,
  readAlertState,
} from "../core/alert-outbox.ts";
import type { AlertKind } from "../types.ts";

/** Returns the path of the alert file. */
export function alertFile(stateFolder: string): string {
  return join(stateFolder, "alerts.json");
}

/**
 * Exports the supervisor's alert counters as metrics. They count from the creation of the alert
 * file.
 */
export class AlertMetrics {
  readonly #file: string;
  readonly #log: Logger;
  readonly #raised: Readonly<Record<string, MetricCounter>>;
  readonly #posts: Readonly<Record<"delivered" | "failed" | "dropped", MetricCounter>>;
  readonly #waiting: MetricGauge;
  #counted: AlertTotals = NO_ALERTS.totals;
  #isReading = false;
  /** The first read returns the totals of earlier processes. */
  #isFirstRead = true;

  constructor(writer: MetricWriter, stateFolder: string, log: Logger) {
    this.#log = log;
    this.#file = alertFile(stateFolder);
    this.#raised = Object.fromEntries(
      Object.keys(ALERT_KINDS).map((kind) => [
        kind,
        writer.counter("patina_alerts_total", { kind }),
      ]),
    );
    const posts = (outcome: string) => writer.counter("patina_alert_posts_total", { outcome });
    this.#posts = {
      delivered: posts("delivered"),
      failed: posts("failed"),
      dropped: posts("dropped"),
    };
    this.#waiting = writer.gauge("patina_waiting_alerts");
  }

  /**
   * Updates the metrics from the file. The read is asynchronous, so a hung disk only leaves the
   * metrics stale.
   */
  async read(): Promise<void> {
    if (this.#isReading) return;
    this.#isReading = true;
    // The supervisor logs any problem with the file.
    const policy = { onDamage: "ignore", onReadError: "ignore" } as const;
    const state = await readStateFile(this.#file, readAlertState, policy);
    if (state !== null) this.#count(state);
    this.#isReading = false;
    this.#isFirstRead = false;
  }

  /**
   * Returns whether a metric may be exported. Before the first read, the counters are 0, so Prometheus would
   * mistake the saved totals for new alerts.
   */
  isKnown(name: string): boolean {
    return !this.#isFirstRead || !SAVED_COUNTERS.has(name);
  }

  #count({ totals, waiting }: AlertState): void {
    const before = this.#counted;
    for (const kind of Object.keys(ALERT_KINDS) as AlertKind[]) {
      const added = (totals.raised[kind] ?? 0) - (before.raised[kind] ?? 0);
      this.#raised[kind]?.add(Math.max(added, 0));
    }
    for (const outcome of ["delivered", "failed", "dropped"] as const) {
      this.#posts[outcome].add(Math.max(totals[outcome] - before[outcome], 0));
    }
    if (totals.delivered > before.delivered) clearCondition(this.#log, "webhook-failed");
    else if (totals.failed > before.failed && !this.#isFirstRead)
      raiseCondition(this.#log, "webhook-failed", "the latest alert could not be delivered");
    this.#waiting.set(waiting.length);
    this.#counted = totals;
  }
}

const SAVED_COUNTERS = new Set(["patina_alerts_total", "patina_alert_posts_total"]);
