/**
 * Carries the data about finished requests from the data planes to other threads. Each data plane has
 * one `RecordRing` for each output that is enabled.
 */
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { isStandardOutput } from "#base/standard-output.ts";
import { waitAtExit } from "#watchdog/bounded-exit.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { PlaneOutputs } from "../data-plane/data-plane.ts";
import {
  type ExporterSettings,
  type TracingSettings,
  tracingSettingsOf,
} from "../tracing/tracing-settings.ts";
import { OutputThread } from "./output-thread.ts";

export interface StdoutThreadData {
  readonly rings: readonly SharedArrayBuffer[];
  /** Holds 1 while the thread is writing. */
  readonly isWriting: Int32Array;
}

export interface TraceThreadData {
  readonly rings: readonly SharedArrayBuffer[];
  readonly settings: ExporterSettings;
  /** The memory of the `LogLevelCell` that all threads share. */
  readonly logLevel: SharedArrayBuffer;
}

/** Each process has one instance, on the main thread. */
export class RequestOutputs {
  readonly #config: PatinaConfig;
  readonly #outputsByLoop: ReadonlyMap<string, PlaneOutputs>;
  readonly #tracing: TracingSettings | null;
  /** Warnings about `OTEL_*` variables, which `start` logs. */
  readonly #warnings: string[] = [];
  readonly #threads: OutputThread[] = [];

  /** `loops` are the names of the threads that have a data plane. */
  constructor(config: PatinaConfig, loops: readonly string[]) {
    this.#config = config;
    this.#tracing = tracingSettingsOf(config, process.env, (text) => this.#warnings.push(text));
    this.#outputsByLoop = new Map(loops.map((loop) => [loop, this.#allocate()]));
  }

  /** The rings of slow and failed requests, which the replica thread reads. An agent has none. */
  get requestRings(): readonly SharedArrayBuffer[] {
    return this.#ringsOf(({ requests }) => requests);
  }

  of(loop: string): PlaneOutputs {
    return this.#outputsByLoop.get(loop) ?? {};
  }

  /** Starts the threads of the outputs that are enabled. */
  start(metrics: MetricWriter, log: Logger, logLevel: SharedArrayBuffer): void {
    for (const text of this.#warnings) log.warn?.("otel-variable-ignored", text);
    if (this.#tracing !== null) {
      const rings = this.#ringsOf(({ traces }) => traces?.ring);
      const data: TraceThreadData = { rings, settings: this.#tracing.exporter, logLevel };
      const entry = new URL("./threads/trace-thread.ts", import.meta.url);
      this.#threads.push(new OutputThread({ name: "traces", entry, data, metrics, log }));
    }
    const stdout = this.#ringsOf((outputs) => outputs.stdout);
    if (stdout.length > 0) {
      const isWriting = new Int32Array(new SharedArrayBuffer(4));
      const data: StdoutThreadData = { rings: stdout, isWriting };
      const entry = new URL("./threads/stdout-thread.ts", import.meta.url);
      this.#threads.push(new OutputThread({ name: "access-log", entry, data, metrics, log }));
      waitAtExit(() => Atomics.wait(isWriting, 0, 1, LAST_WRITE_MS) !== "timed-out");
    }
  }

  /** Flushes the outputs. Call it after the data planes have drained. */
  async stop(): Promise<void> {
    await Promise.all(this.#threads.splice(0).map((thread) => thread.stop()));
  }

  #allocate(): PlaneOutputs {
    const isStdout = isStandardOutput(this.#config.proxy.access_log);
    const sampler = this.#tracing?.sampler;
    return {
      requests: RecordRing.allocate(REQUEST_RING_BYTES),
      stdout: isStdout ? RecordRing.allocate(STDOUT_RING_BYTES) : undefined,
      traces: sampler && { sampler, ring: RecordRing.allocate(SPAN_RING_BYTES) },
    };
  }

  #ringsOf(ringOf: (outputs: PlaneOutputs) => SharedArrayBuffer | undefined): SharedArrayBuffer[] {
    return [...this.#outputsByLoop.values()].flatMap((outputs) => ringOf(outputs) ?? []);
  }
}

/** Holds about 5,000 JSON lines. */
const STDOUT_RING_BYTES = 2 ** 21;
/** Holds about 2,000 spans. */
const SPAN_RING_BYTES = 2 ** 21;
/** Holds about 350 requests with one attempt each. */
const REQUEST_RING_BYTES = 2 ** 18;
const LAST_WRITE_MS = 500;
