/**
 * Implements `EngineObserver`. It updates the metrics in shared memory, records the current request
 * for the watchdog's stall reports and feeds the access log. Metric handles are resolved once, so
 * each request costs only a few additions.
 */
import type {
  MetricCounter,
  MetricGauge,
  MetricHistogram,
  MetricWriter,
} from "#base/shared-memory/metric-slots.ts";
import { REFUSAL_CODES, type RefusalCode } from "../http/core/refusal.ts";
import { ATTEMPT_RESULTS, PICK_REASONS, STATUS_CLASSES } from "./metrics.ts";
import type { AttemptResult, EngineObserver, RequestSummary } from "../exchange/types.ts";
import type { Window } from "../http/types.ts";
import type { Upstream } from "../upstream/types.ts";
import { REQUEST_ERRORS } from "../filters/settings.ts";

/** The observer's outputs other than metrics. All are called on the hot path. */
interface EngineMetricsSinks {
  readonly turnStarted: (turn: Window) => void;
  readonly turnEnded: () => void;
  /** Called when bytes were relayed, a connection opened or closed, or a request finished. */
  readonly progressed: () => void;
  /** Called after a TLS handshake with an upstream. */
  readonly finishedHandshake?: () => void;
  /** Called with the region of a finished request's last upstream, unless another edge has counted it. */
  readonly sentTo?: (region: string) => void;
  /** Undefined if the access log is disabled. */
  readonly accessLog?: ((summary: RequestSummary) => void) | undefined;
}

/** Records the metrics of one data-plane thread's engine. */
export class EngineMetrics implements EngineObserver {
  readonly #sinks: EngineMetricsSinks;
  readonly #requestsByClass: readonly MetricCounter[];
  readonly #errorsByCode: ReadonlyMap<string, MetricCounter>;
  readonly #attemptsByResult: ReadonlyMap<AttemptResult, MetricCounter>;
  readonly #picksByReason: ReadonlyMap<string, MetricCounter>;
  readonly #refusalsBySide: Readonly<
    Record<"client" | "upstream", ReadonlyMap<RefusalCode, MetricCounter>>
  >;
  readonly #duration: MetricHistogram;
  readonly #bytesIn: MetricCounter;
  readonly #bytesOut: MetricCounter;
  readonly #replays: MetricCounter;
  readonly #cachedReplays: MetricCounter;
  readonly #retries: MetricCounter;
  readonly #connections: MetricGauge;
  readonly #queued: MetricGauge;
  #openConnections = 0;

  constructor(metrics: MetricWriter, sinks: EngineMetricsSinks) {
    this.#sinks = sinks;
    this.#requestsByClass = STATUS_CLASSES.map((code_class) =>
      metrics.counter("patina_http_requests_total", { code_class }),
    );
    const counters = <Key extends string>(
      name: string,
      label: string,
      values: readonly Key[],
      others: Readonly<Record<string, string>> = {},
    ): ReadonlyMap<Key, MetricCounter> =>
      new Map(values.map((value) => [value, metrics.counter(name, { ...others, [label]: value })]));
    this.#errorsByCode = counters("patina_http_errors_total", "code", Object.keys(REQUEST_ERRORS));
    this.#attemptsByResult = counters("patina_upstream_attempts_total", "result", ATTEMPT_RESULTS);
    this.#picksByReason = counters<string>("patina_route_picks_total", "reason", PICK_REASONS);
    const refusals = (side: "client" | "upstream") =>
      counters("patina_http_refusals_total", "code", REFUSAL_CODES, { side });
    this.#refusalsBySide = { client: refusals("client"), upstream: refusals("upstream") };
    this.#duration = metrics.histogram("patina_http_request_duration_seconds");
    this.#bytesIn = metrics.counter("patina_http_received_bytes_total");
    this.#bytesOut = metrics.counter("patina_http_sent_bytes_total");
    this.#replays = metrics.counter("patina_http_replays_total");
    this.#cachedReplays = metrics.counter("patina_http_replay_cache_hits_total");
    this.#retries = metrics.counter("patina_retries_total");
    this.#queued = metrics.gauge("patina_http_queued_requests");
    this.#connections = metrics.gauge("patina_http_connections");
  }

  turnStarted(turn: Window): void {
    this.#sinks.turnStarted(turn);
  }

  turnEnded(): void {
    this.#sinks.turnEnded();
  }

  requestFinished(summary: RequestSummary): void {
    // `TcpMetrics` counts TCP connections, whose durations would distort those of requests.
    if (!summary.isTcp) this.#countRequest(summary);
    this.#sinks.progressed();
    this.#sinks.accessLog?.(summary);
  }

  #countRequest(summary: RequestSummary): void {
    const { status, attempts, reroutes: replays, errorCode } = summary;
    // Invalid statuses above 599 are treated as server errors (RFC 9110 section 15).
    const statusClass = status === 0 ? NO_STATUS : Math.min(Math.floor(status / 100), 5) - 1;
    this.#requestsByClass[statusClass]?.add();
    this.#duration.observe(summary.durationMs / 1000);
    this.#bytesIn.add(summary.bytesIn);
    this.#bytesOut.add(summary.bytesOut);
    this.#picksByReason.get(summary.pickReason === "" ? "none" : summary.pickReason)?.add();
    if (attempts > replays + 1) this.#retries.add(attempts - replays - 1);
    if (replays > 0) this.#replays.add(replays);
    if (summary.isRouteCached) this.#cachedReplays.add();
    if (errorCode !== "") this.#errorsByCode.get(errorCode)?.add();
    const { upstream } = summary;
    if (upstream !== null && summary.isLocal !== true) this.#sinks.sentTo?.(upstream.region);
  }

  upstreamAttempt(_upstream: Upstream, result: AttemptResult): void {
    this.#attemptsByResult.get(result)?.add();
  }

  parseRefused(side: "client" | "upstream", code: RefusalCode): void {
    this.#refusalsBySide[side].get(code)?.add();
  }

  upstreamSecured(): void {
    this.#sinks.finishedHandshake?.();
  }

  connectionOpened(): void {
    this.#sinks.progressed();
    this.#connections.set(++this.#openConnections);
  }

  connectionClosed(): void {
    this.#sinks.progressed();
    this.#connections.set(--this.#openConnections);
  }

  queueChanged(count: number): void {
    this.#queued.set(count);
  }

  progressed(_bytes: number): void {
    this.#sinks.progressed();
  }
}

const NO_STATUS = STATUS_CLASSES.indexOf("none");
