/**
 * Batches spans and sends them to the collector, one batch at a time. The queue is bounded, so a slow
 * or missing collector only causes dropped spans.
 */
import { backoffMs } from "#base/backoff.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { redactUrl } from "#base/text/secrets.ts";
import { pause } from "#base/time-limit.ts";
import { OtlpClient } from "./otlp-client.ts";
import type { ExporterSettings } from "./tracing-settings.ts";

export type SpanFate = "exported" | "queue-full" | "export-failed" | "rejected";

interface SpanExporterOptions {
  readonly settings: ExporterSettings;
  readonly log: Logger;
  /** Called exactly once for every span, as part of a count. */
  readonly onSpans: (fate: SpanFate, count: number) => void;
  /** Replaces the wait before a retry in tests. */
  readonly wait?: (ms: number) => Promise<void>;
}

export class SpanExporter {
  readonly #options: SpanExporterOptions;
  readonly #client: OtlpClient;
  readonly #queue: Uint8Array[] = [];
  readonly #timer: NodeJS.Timeout;
  readonly #stopping = new AbortController();
  readonly #failures = new Repeats();
  /** Whether to send the queued spans even if they do not fill a batch. */
  #isDue = false;
  #sending: Promise<void> | null = null;

  constructor(options: SpanExporterOptions) {
    this.#options = options;
    this.#client = new OtlpClient(options.settings);
    const delayMs = Math.max(options.settings.batchDelayMs, BATCH_DELAY_MS_MIN);
    this.#timer = setInterval(() => void this.flush(), delayMs);
  }

  /** Queues copies of encoded spans, and drops those that do not fit. */
  add(spans: readonly Uint8Array[]): void {
    const { batchSpansMax, queuedSpansMax } = this.#options.settings;
    let dropped = 0;
    for (const span of spans) {
      if (this.#queue.length < queuedSpansMax) this.#queue.push(span.slice());
      else dropped += 1;
      if (this.#queue.length >= batchSpansMax) this.#sending ??= this.#sendQueued();
    }
    if (dropped > 0) this.#options.onSpans("queue-full", dropped);
  }

  /** Sends the queued spans. Resolves when the sending has paused. */
  async flush(): Promise<void> {
    this.#isDue = this.#queue.length > 0;
    if (this.#isDue) this.#sending ??= this.#sendQueued();
    await this.#sending;
  }

  /** Sends the remaining spans, with at most one more attempt for each batch. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    this.#stopping.abort();
    await this.flush();
    this.#client.close();
  }

  async #sendQueued(): Promise<void> {
    const { batchSpansMax } = this.#options.settings;
    do {
      const batch = this.#queue.splice(0, batchSpansMax);
      this.#isDue &&= this.#queue.length > 0;
      await this.#sendBatch(batch);
    } while (this.#isDue || this.#queue.length >= batchSpansMax);
    this.#sending = null;
  }

  async #sendBatch(spans: readonly Uint8Array[]): Promise<void> {
    const { timeoutMs, exportTimeoutMs } = this.#options.settings;
    const body = this.#client.bodyOf(spans);
    const deadlineMs = performance.now() + exportTimeoutMs;
    const leftMs = (): number => deadlineMs - performance.now();
    for (let retries = 0; ; retries += 1) {
      const result = await this.#client.send(body, Math.max(1, Math.min(timeoutMs, leftMs())));
      if (result.kind === "rejected") return this.#drop("rejected", spans.length, result.reason);
      if (result.kind === "accepted") {
        const rejected = Math.min(result.rejected, spans.length);
        if (rejected > 0) this.#drop("rejected", rejected, result.reason);
        return this.#options.onSpans("exported", spans.length - rejected);
      }
      const waitMs = Math.max(result.afterMs, backoffMs(retries, BACKOFF) * (0.5 + Math.random()));
      if (waitMs >= leftMs() || this.#stopping.signal.aborted) {
        this.#drop("export-failed", spans.length, result.reason);
        // The delay that the collector has asked for also applies to the next batch.
        return await this.#wait(result.afterMs);
      }
      await this.#wait(waitMs);
    }
  }

  /** Resolves early if the exporter is stopped. */
  async #wait(ms: number): Promise<void> {
    await (this.#options.wait?.(ms) ?? pause(ms, this.#stopping.signal));
  }

  #drop(fate: SpanFate, count: number, reason: string): void {
    const { settings, log, onSpans } = this.#options;
    onSpans(fate, count);
    const times = this.#failures.count(performance.now());
    if (times === 0) return;
    const text = `cannot export traces to ${redactUrl(settings.url)}, so spans were dropped: ${reason}`;
    log.warn?.("spans-dropped", text, { spans: count, times });
  }
}

/** Each wait is a random 50% to 150% of the backoff, so that edges do not retry together. */
const BACKOFF = { firstMs: 1_000, maxMs: 8_000 };
const BATCH_DELAY_MS_MIN = 10;
