/** Reads an app's running totals from the usage counters, for the dashboard's charts. */
import type { AppTraffic } from "../../../table-builder/views/dashboard-types.ts";
import {
  APP,
  DURATION_BOUNDS_MS,
  requestsAt,
  STATUS_CLASSES,
} from "../../../usage/usage-layout.ts";
import type { UsageReader } from "../../../usage/usage-reader.ts";

export function readTraffic(usage: UsageReader, app: string, nowMs: number): AppTraffic {
  usage.apps();
  const counters = usage.read(app);
  const countOf = (status: "4xx" | "5xx") =>
    counters[APP.statuses + STATUS_CLASSES.indexOf(status)] ?? 0;
  const buckets = counters.subarray(APP.buckets, APP.buckets + DURATION_BOUNDS_MS.length + 1);
  return {
    time: nowMs,
    requests: requestsAt(counters),
    client_errors: countOf("4xx"),
    errors: countOf("5xx"),
    bytes_in: counters[APP.receivedBytes] ?? 0,
    bytes_out: counters[APP.sentBytes] ?? 0,
    in_flight: counters[APP.inFlight] ?? 0,
    latency: { bounds_ms: DURATION_BOUNDS_MS, counts: [...buckets] },
  };
}
