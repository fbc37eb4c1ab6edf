/**
 * Declares the metrics that the watchdog thread writes. The `loop` label holds the declared loop
 * names.
 */
import { CONDITION_CODES } from "#model/conditions/declarations.ts";
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import { ALERT_KINDS } from "./core/alert-outbox.ts";
import { DISK_FAULTS } from "./disk-state.ts";

/** Declares the watchdog's metrics for the loops of one process. */
export function watchdogMetrics(loops: readonly string[]): readonly MetricDeclaration[] {
  const labels = { loop: loops };
  return [
    counter("patina_loop_stalls_total", "Confirmed stalls of an event loop.", labels),
    counter(
      "patina_loop_suspicions_total",
      "Times that an event loop was unresponsive for longer than its stall budget.",
      labels,
    ),
    gauge(
      "patina_loop_silence_seconds",
      "Time since the event loop was last seen running.",
      labels,
    ),
    gauge(
      "patina_loop_utilisation_ratio",
      "Utilization of the event loop over the last second.",
      labels,
    ),
    gauge("patina_loop_heap_used_bytes", "JavaScript heap in use by the loop's thread.", labels),
    counter(
      "patina_watchdog_oversleeps_total",
      "Watchdog checks that were ignored for stall detection because the watchdog itself ran" +
        " late.",
    ),
    counter("patina_watchdog_evidence_failures_total", "Stall reports that could not be written."),
    counter("patina_alerts_total", "Alerts raised on this host, by kind.", {
      kind: Object.keys(ALERT_KINDS),
    }),
    counter("patina_alert_posts_total", "Alerts sent to the webhook, by outcome.", {
      outcome: ["delivered", "failed", "dropped"],
    }),
    gauge("patina_conditions", "Apps, hosts or other objects that currently have this condition.", {
      code: CONDITION_CODES,
    }),
    gauge("patina_waiting_alerts", "Alerts queued for the webhook."),
    gauge(
      "patina_disk_fault",
      "1 while the disk of a database or of the state directory has this fault.",
      { kind: DISK_FAULTS },
    ),
    gauge(
      "patina_process_log_blocked_seconds",
      "Time for which the current write to standard error has been waiting.",
    ),
    counter(
      "patina_process_log_lines_dropped_total",
      "Lines of the process log that standard error did not accept.",
    ),
    gauge("patina_ready", "1 if /readyz returns 200, otherwise 0."),
    gauge("patina_process_resident_bytes", "Resident memory of the process."),
    gauge("patina_process_open_files", "Open file descriptors of the process."),
    gauge("patina_process_threads", "Threads of the process."),
    gauge(
      "patina_process_start_time_seconds",
      "Start time of the process, in seconds since the Unix epoch.",
    ),
    counter("patina_process_cpu_seconds_total", "User and system CPU time of the process."),
  ];
}

function counter(name: string, help: string, labels?: MetricDeclaration["labels"]) {
  return { name, help, type: "counter", ...(labels && { labels }) } as const;
}

function gauge(name: string, help: string, labels?: MetricDeclaration["labels"]) {
  return { name, help, type: "gauge", ...(labels && { labels }) } as const;
}
