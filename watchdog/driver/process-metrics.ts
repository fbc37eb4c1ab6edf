/** Handles for the watchdog thread's own metrics, including process-wide resource usage. */
import { affectedCount } from "#model/conditions/condition-table.ts";
import { CONDITION_CODES } from "#model/conditions/declarations.ts";
import type { MetricCounter, MetricGauge, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { DISK_FAULTS, DiskState } from "../disk-state.ts";
import { sharedLogQueue } from "../log/shared-queue.ts";
import { resourcesOf } from "./proc-facts.ts";
import { processConditions } from "../process-conditions.ts";

/** Metric handles for one event loop. */
interface LoopMetrics {
  readonly stalls: MetricCounter;
  readonly suspicions: MetricCounter;
  readonly silence: MetricGauge;
  readonly utilisation: MetricGauge;
  readonly heapUsed: MetricGauge;
}

export class ProcessMetrics {
  /** One entry per loop, in declaration order. */
  readonly loops: readonly LoopMetrics[];
  readonly oversleeps: MetricCounter;
  readonly reportFailures: MetricCounter;
  readonly ready: MetricGauge;
  readonly #resident: MetricGauge;
  readonly #openFiles: MetricGauge;
  readonly #threads: MetricGauge;
  readonly #cpu: MetricCounter;
  /** CPU seconds already added to the counter. */
  #cpuSeconds = 0;
  /** Dropped log lines already added to their counter. */
  #droppedLines = 0;
  readonly #writer: MetricWriter;

  constructor(writer: MetricWriter, loops: readonly string[]) {
    this.#writer = writer;
    this.loops = loops.map((loop) => ({
      stalls: writer.counter("patina_loop_stalls_total", { loop }),
      suspicions: writer.counter("patina_loop_suspicions_total", { loop }),
      silence: writer.gauge("patina_loop_silence_seconds", { loop }),
      utilisation: writer.gauge("patina_loop_utilisation_ratio", { loop }),
      heapUsed: writer.gauge("patina_loop_heap_used_bytes", { loop }),
    }));
    this.oversleeps = writer.counter("patina_watchdog_oversleeps_total");
    this.reportFailures = writer.counter("patina_watchdog_evidence_failures_total");
    this.ready = writer.gauge("patina_ready");
    this.#resident = writer.gauge("patina_process_resident_bytes");
    this.#openFiles = writer.gauge("patina_process_open_files");
    this.#threads = writer.gauge("patina_process_threads");
    this.#cpu = writer.counter("patina_process_cpu_seconds_total");
    const startSeconds = Date.now() / 1000 - process.uptime();
    writer.gauge("patina_process_start_time_seconds").set(startSeconds);
  }

  /** Updates the process-wide metrics. Called on every scrape. */
  readProcess(): void {
    const resources = resourcesOf(process.pid);
    this.#resident.set(process.memoryUsage.rss());
    this.#openFiles.set(resources["openFiles"] ?? 0);
    this.#threads.set(resources["threads"] ?? 0);
    const { user, system } = process.cpuUsage();
    const cpuSeconds = (user + system) / 1e6;
    this.#cpu.add(cpuSeconds - this.#cpuSeconds);
    this.#cpuSeconds = cpuSeconds;
    this.#readOutputs();
    this.#readConditions();
  }

  #readConditions(): void {
    const byCode = Map.groupBy(processConditions(), ({ code }) => code);
    for (const code of CONDITION_CODES) {
      const count = (byCode.get(code) ?? []).reduce((sum, one) => sum + affectedCount(one), 0);
      this.#writer.gauge("patina_conditions", { code }).set(count);
    }
  }

  #readOutputs(): void {
    const writer = this.#writer;
    const fault = DiskState.ofProcess()?.fault;
    for (const kind of DISK_FAULTS)
      writer.gauge("patina_disk_fault", { kind }).set(kind === fault?.kind ? 1 : 0);
    const { dropped = 0, writingMs = 0 } = sharedLogQueue() ?? {};
    writer.gauge("patina_process_log_blocked_seconds").set(writingMs / 1000);
    writer
      .counter("patina_process_log_lines_dropped_total")
      .add((dropped - this.#droppedLines) >>> 0);
    this.#droppedLines = dropped;
  }
}
