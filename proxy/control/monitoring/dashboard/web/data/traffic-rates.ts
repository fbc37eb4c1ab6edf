/** Turns successive samples of an app's running totals into rates and latency percentiles. */
import type { AppTraffic } from "../../api-schemas.ts";

/** The traffic between two samples. All values are null if they cannot be computed. */
export interface TrafficPoint {
  readonly time: number;
  readonly requestsPerSecond: number | null;
  readonly errorsPerSecond: number | null;
  readonly bytesInPerSecond: number | null;
  readonly bytesOutPerSecond: number | null;
  readonly cacheHitsPerSecond: number | null;
  readonly cacheMissesPerSecond: number | null;
  readonly p50Ms: number | null;
  readonly p99Ms: number | null;
}

export function trafficBetween(before: AppTraffic, after: AppTraffic): TrafficPoint {
  const seconds = (after.time - before.time) / 1000;
  const counts = after.latency.counts.map((count, at) => count - (before.latency.counts[at] ?? 0));
  // The totals start again from zero when the edge restarts.
  const isValid =
    seconds > 0 &&
    TOTALS.every((name) => after[name] >= before[name]) &&
    counts.every((count) => count >= 0);
  const rate = (name: (typeof TOTALS)[number]): number | null =>
    isValid ? (after[name] - before[name]) / seconds : null;
  return {
    time: after.time,
    requestsPerSecond: rate("requests"),
    errorsPerSecond: rate("errors"),
    bytesInPerSecond: rate("bytes_in"),
    bytesOutPerSecond: rate("bytes_out"),
    cacheHitsPerSecond: rate("cache_hits"),
    cacheMissesPerSecond: rate("cache_misses"),
    p50Ms: isValid ? quantile(0.5, after.latency.bounds_ms, counts) : null,
    p99Ms: isValid ? quantile(0.99, after.latency.bounds_ms, counts) : null,
  };
}

/** Interpolates within a bucket, as `histogram_quantile` in Prometheus does. */
function quantile(
  share: number,
  bounds: readonly number[],
  counts: readonly number[],
): number | null {
  let rank = share * counts.reduce((sum, count) => sum + count, 0);
  for (const [at, count] of counts.entries()) {
    if (count > 0 && rank <= count) {
      const lower = bounds[at - 1] ?? 0;
      return lower + ((bounds[at] ?? lower) - lower) * (rank / count);
    }
    rank -= count;
  }
  return null;
}

const TOTALS = [
  "requests",
  "errors",
  "bytes_in",
  "bytes_out",
  "cache_hits",
  "cache_misses",
] as const;
