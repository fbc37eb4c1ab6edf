/**
 * Decides which requests of one data plane are traced, and queues their spans for the exporter thread.
 *
 * A public client must not be able to have all its requests traced. Its sampled flag is therefore not
 * enough, and the decision is random instead of derived from the trace ID, which the client can choose.
 * An unsampled request keeps its headers, so the app's own tracing is not affected.
 */
import type { MetricCounter, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import type { ExchangeClient } from "../exchange/exchange-client.ts";
import type { RequestView } from "../exchange/filter.ts";
import { TraceIds } from "../exchange/generated-headers.ts";
import type { RequestRecord } from "../exchange/request/request-record.ts";
import type { RequestTracer } from "../exchange/request/request-sinks.ts";
import { RequestTrace } from "../exchange/request/request-trace.ts";
import { bitOf, NAME } from "../http/core/header-names.ts";
import {
  readTraceparent,
  readTracestate,
  SAMPLED_HEADER,
  type TraceParent,
} from "../http/core/trace-context.ts";
import { addressTest } from "../sockets/address-list.ts";
import { encodeSpans } from "./otlp-spans.ts";
import type { SamplerSettings } from "./tracing-settings.ts";

export interface TracerOptions {
  readonly sampler: SamplerSettings;
  /** The `RecordRing` that the exporter thread reads. Each record is one span in OTLP JSON. */
  readonly ring: SharedArrayBuffer;
  readonly metrics: MetricWriter;
  /** Returns the app of a hostname, or "". */
  readonly appOf: (host: string) => string;
}

export class Tracer implements RequestTracer {
  readonly #options: TracerOptions;
  readonly #ring: RecordRing;
  readonly #dropped: MetricCounter;
  readonly #isTrusted: ((address: string) => boolean) | null;
  readonly #ids = new TraceIds();
  readonly #newSpanId = (): string => this.#newIds().spanId;
  /** The Unix time at which `performance.now()` was 0. */
  #originMs = performance.timeOrigin;

  constructor(options: TracerOptions) {
    this.#options = options;
    this.#ring = new RecordRing(options.ring);
    this.#isTrusted = addressTest(options.sampler.trustedClients) ?? null;
    const labels = { reason: "queue-full" };
    this.#dropped = options.metrics.counter("patina_trace_spans_dropped_total", labels);
  }

  start(request: RequestView, client: ExchangeClient, names: number): RequestTrace | null {
    // A TCP connection is not an HTTP request, and cannot carry a trace to the machine.
    if (client.tcp !== undefined) return null;
    if (client.subrequest !== undefined) {
      const parent = client.subrequest.parentTrace?.start;
      return parent === undefined ? null : this.#create(request, parent, parent.state, true);
    }
    const hasParent = (names & TRACEPARENT_BIT) !== 0;
    const { ratio, isParentBased } = this.#options.sampler;
    const isEdge = client.peer.isEdge === true;
    // The first edge decides for all regions.
    const isChosen = isEdge
      ? hasParent && request.headerValues(SAMPLED_HEADER).length > 0
      : Math.random() < ratio;
    const mayChoose =
      hasParent && isParentBased && !isEdge && this.#isTrusted?.(client.address) === true;
    if (!isChosen && !mayChoose) return null;
    const parent = hasParent ? readTraceparent(request.headerValues("traceparent")) : null;
    if (parent === null) return isChosen ? this.#create(request, null, "", false) : null;
    if (isParentBased && !parent.isSampled) return null;
    return this.#create(request, parent, readTracestate(request.headerValues("tracestate")), false);
  }

  finish(record: RequestRecord, { start }: RequestTrace): void {
    // The monotonic clock is more precise, but does not follow when the system's time is set.
    const originMs = Date.now() - performance.now();
    if (Math.abs(originMs - this.#originMs) > CLOCK_TOLERANCE_MS) this.#originMs = originMs;
    const appId = this.#options.appOf(record.hostRoute);
    const spans = encodeSpans(record, start, {
      appId,
      unixMs: this.#originMs + record.startedAtMs,
    });
    for (const span of spans) if (!this.#ring.push(Buffer.from(span))) this.#dropped.add();
  }

  #create(
    request: RequestView,
    parent: Omit<TraceParent, "isSampled"> | null,
    state: string,
    isInternal: boolean,
  ): RequestTrace {
    const { traceId, spanId } = this.#newIds();
    const start = {
      traceId: parent?.traceId ?? traceId,
      spanId,
      parentSpanId: parent?.spanId ?? "",
      isRandom: parent?.isRandom ?? false,
      state,
      isInternal,
      scheme: request.scheme,
      clientAddress: request.clientAddress,
      userAgent: request.headerValues("user-agent")[0] ?? "",
    };
    return new RequestTrace(start, this.#newSpanId);
  }

  #newIds(): { readonly traceId: string; readonly spanId: string } {
    const value = this.#ids.next();
    return { traceId: value.toString("latin1", 3, 35), spanId: value.toString("latin1", 36, 52) };
  }
}

const TRACEPARENT_BIT = bitOf(NAME.traceparent);
/** `Date.now()` has a resolution of 1 ms. */
const CLOCK_TOLERANCE_MS = 2;
