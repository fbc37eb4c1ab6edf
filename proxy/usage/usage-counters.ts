/**
 * Defines the counters of an app. Their memory layout, metrics, saved totals, API fields and columns in
 * `patina usage` are all derived from `COUNTERS`. To add a counter, add an entry here and call
 * `UsageRecorder.add` in `request-meter.ts`.
 */
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";

interface Counter {
  /** Number of values in memory. The default is 1. */
  readonly length?: number;
  /** If the metric has a label or buckets, the counter has one value for each. */
  readonly metric?: Omit<CountedMetric, "offset">;
  readonly totals?: readonly Total[];
}

export interface CountedMetric extends MetricDeclaration {
  /** The offset of the metric's first value. */
  readonly offset: number;
  /** The number of counted units in one unit of the metric. The default is 1. */
  readonly scale?: number;
}

/** A sum that is saved across restarts, and that the API reports. */
interface Total {
  /** The field in the API's response. */
  readonly name: string;
  /**
   * The set of files that stores the total, and its position in their lines. Never change or extend a
   * released set, because earlier versions reject a line of another length. Use a new set instead.
   */
  readonly savedAt: readonly [set: string, column: number];
  /** Selects one of the counter's values. By default, the total is the sum of all of them. */
  readonly index?: number;
  /** The heading in `patina usage`. Without one, only `--json` prints the total. */
  readonly heading?: string;
}

/** `none` is for requests that ended before a response was sent. */
export const STATUS_CLASSES = ["1xx", "2xx", "3xx", "4xx", "5xx", "none"] as const;

/** Upper bounds of the latency histogram's buckets. A last bucket has no bound. */
export const DURATION_BOUNDS_MS = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/** The error codes of requests that a limit has rejected, by the `reason` label. */
export const REJECTIONS = {
  rate_limit: ["RATE_LIMITED"],
  queue_full: ["ROUTE_ALL_FULL", "ROUTE_WAKING"],
  queue_timeout: ["ROUTE_QUEUE_TIMEOUT", "ROUTE_WAKE_TIMEOUT"],
  connections: ["APP_CONNECTIONS"],
  body_size: ["REQUEST_BODY_TOO_LARGE"],
  overload: ["PROXY_OVERLOAD", "AUTH_BUSY"],
} as const;

/** The outcomes of a lookup in the response cache. */
export const CACHE_RESULTS = ["hit", "miss"] as const;

/** The counters in the order of their memory. Those that most requests change are adjacent. */
const COUNTERS = {
  inFlight: {
    metric: {
      name: "patina_app_requests_in_flight",
      help: "Client requests in progress, including queued requests and open tunnels.",
      type: "gauge",
    },
  },
  receivedBytes: {
    metric: {
      name: "patina_app_received_bytes_total",
      help: "Bytes received from clients, including headers and tunnels.",
      type: "counter",
    },
    totals: [{ name: "received_bytes", savedAt: ["traffic", 1], heading: "received bytes" }],
  },
  sentBytes: {
    metric: {
      name: "patina_app_sent_bytes_total",
      help: "Bytes sent to clients, including headers and tunnels.",
      type: "counter",
    },
    totals: [{ name: "sent_bytes", savedAt: ["traffic", 2], heading: "sent bytes" }],
  },
  /** The sum of the histogram in `buckets`. */
  durationMs: {},
  statuses: {
    length: STATUS_CLASSES.length,
    metric: {
      name: "patina_app_requests_total",
      help: "Finished requests and opened tunnels, by class of the response status.",
      type: "counter",
      labels: { status_class: STATUS_CLASSES },
    },
    totals: [{ name: "requests", savedAt: ["traffic", 0], heading: "requests" }],
  },
  /** The values are not cumulative. */
  buckets: {
    length: DURATION_BOUNDS_MS.length + 1,
    metric: {
      name: "patina_app_request_duration_seconds",
      help: "Time from the request head to the end of the response, or to the start of a tunnel.",
      type: "histogram",
      buckets: DURATION_BOUNDS_MS.map((ms) => ms / 1000),
    },
  },
  queueMs: {
    metric: {
      name: "patina_app_queue_seconds_total",
      help: "Time that finished requests waited in this edge's queue for a machine.",
      type: "counter",
      scale: 1000,
    },
  },
  tcpConnections: {
    metric: {
      name: "patina_app_tcp_connections_total",
      help: "Client connections to the app's TCP and TLS services.",
      type: "counter",
    },
    totals: [{ name: "tcp_connections", savedAt: ["traffic", 3], heading: "TCP connections" }],
  },
  rejections: {
    length: Object.keys(REJECTIONS).length,
    metric: {
      name: "patina_app_rejected_requests_total",
      help: "Requests that were rejected by a limit.",
      type: "counter",
      labels: { reason: Object.keys(REJECTIONS) },
    },
  },
  /** Subrequests and requests from other edges. They only help to find the busiest apps. */
  indirectRequests: {},
  /** Requests that were received over HTTP/3. They are also counted in `statuses`. */
  http3Requests: { totals: [{ name: "http3_requests", savedAt: ["details", 0] }] },
  cacheLookups: {
    length: CACHE_RESULTS.length,
    metric: {
      name: "patina_app_cache_requests_total",
      help: "Requests that were looked up in the cache. Stale responses are hits, and revalidations are misses.",
      type: "counter",
      labels: { result: CACHE_RESULTS },
    },
    totals: [
      { name: "cache_hits", savedAt: ["details", 1], index: 0, heading: "cache hits" },
      { name: "cache_misses", savedAt: ["details", 2], index: 1, heading: "cache misses" },
    ],
  },
} as const satisfies Record<string, Counter>;

type CounterName = keyof typeof COUNTERS;
export type TotalName = Extract<
  (typeof COUNTERS)[CounterName],
  { totals: unknown }
>["totals"][number]["name"];

/** An app's totals by name. */
export type Totals = Record<TotalName, number>;

/** A total with the range of values that it sums. */
export interface PlacedTotal extends Total {
  readonly name: TotalName;
  readonly offset: number;
  readonly length: number;
}

let fields = 0;
const PLACED = Object.entries<Counter>(COUNTERS).map(([name, { length = 1, ...counter }]) => {
  const offset = fields;
  fields += length;
  return { ...counter, name, offset, length };
});

/** The offset of each counter's first value. `fields` is the number of values of an app. */
export const APP = {
  ...(Object.fromEntries(PLACED.map(({ name, offset }) => [name, offset])) as Record<
    CounterName,
    number
  >),
  fields,
} as const;

/** These metrics also have the label `app`. */
export const APP_METRICS: readonly CountedMetric[] = PLACED.flatMap(({ metric, offset }) =>
  metric === undefined ? [] : { ...metric, offset },
);

/** The totals of each set of files, in the order of their columns. */
export const TOTALS_BY_SET: ReadonlyMap<string, readonly PlacedTotal[]> = new Map(
  [...Map.groupBy(PLACED.flatMap(placeTotals), ({ savedAt }) => savedAt[0])].map(
    ([set, totals]) => [set, totals.toSorted((left, right) => left.savedAt[1] - right.savedAt[1])],
  ),
);

/** All totals, in the order in which the API and `patina usage` report them. */
export const TOTALS: readonly PlacedTotal[] = [...TOTALS_BY_SET.values()].flat();

/** Computes one total from an app's values. */
export function totalOf(
  values: Float64Array,
  { offset, length }: Pick<PlacedTotal, "offset" | "length">,
): number {
  let sum = 0;
  for (let at = offset; at < offset + length; at++) sum += values[at] as number;
  return sum;
}

/** Subtracts earlier values from an app's values. The gauge of requests in flight is unchanged. */
export function countersSince(values: Float64Array, earlier: readonly number[] = []): Float64Array {
  return values.map((value, at) => (at === APP.inFlight ? value : value - (earlier[at] ?? 0)));
}

/** Returns the number of requests in an app's values. */
export function requestsOf(values: Float64Array): number {
  return totalOf(values, { offset: APP.statuses, length: STATUS_CLASSES.length });
}

function placeTotals({ totals = [], offset, length }: (typeof PLACED)[number]): PlacedTotal[] {
  return totals.map((total) => ({
    ...total,
    name: total.name as TotalName,
    offset: offset + (total.index ?? 0),
    length: total.index === undefined ? length : 1,
  }));
}
