/**
 * Schemas of `[proxy.outliers]`, `[proxy.panic]` and `[proxy.overload]`. See
 * docs/concepts/failure-handling.md.
 */
import { z } from "zod";
import { milliseconds, wholeNumber } from "#replica/config-fields.ts";

/** A fraction from 0 to 1. */
export const share = z.number().min(0, "0 to 1").max(1, "0 to 1: write 0.5 for 50 %");

const outliers = z.strictObject({
  consecutive_failures: wholeNumber
    .max(1_000_000, "at most 1000000")
    .default(5)
    .describe(
      "Number of consecutive failed responses after which a machine is ejected (temporarily" +
        " removed from routing), if one of its peers is serving. 0 disables this check." +
        " With a higher value, more users see" +
        " errors. With a lower one, a few bad requests can eject a healthy machine.",
    ),
  failure_share: share
    .default(0.3)
    .describe(
      "A machine is ejected (temporarily removed from routing) if this fraction of 50" +
        " responses fail, beyond the failure rate of equally near machines, and its rate is more" +
        " than twice theirs. 0 disables this check.",
    ),
  latency_factor: z
    .number()
    .refine((factor) => factor === 0 || factor > 1, "0, or more than 1")
    .default(5)
    .describe(
      "Largest slowdown that counts against a machine. One that is this many times slower than its" +
        " peers, or more, gets a request only when they have up to the square of this value times its load." +
        " 0 makes load balancing ignore latency, so that queues cause no overflow to other regions.",
    ),
  ejection_ms: milliseconds
    .default(10_000)
    .describe(
      "How long a failing machine is ejected (removed from routing) the first time. Each" +
        " further ejection lasts twice as long. With a higher value, a recovered machine stays" +
        " out for longer. With a lower one, a broken machine is tried more often.",
    ),
  ejection_max_ms: milliseconds
    .default(300_000)
    .describe(
      "Maximum time for which a failing machine is ejected (removed from routing). After this" +
        " long without an ejection, the duration resets to `ejection_ms`.",
    ),
  slow_start_ms: wholeNumber
    .max(86_400_000, "at most a day")
    .default(10_000)
    .describe(
      "Period after an ejection during which a machine's traffic ramps up from 10% to its" +
        " full share. With a higher value, the other machines carry its load for longer. With" +
        " a lower one, the sudden load can make it fail again.",
    ),
  ejected_share_max: share
    .default(0.5)
    .describe(
      "Maximum fraction of an app's machines that can be ejected at the same time, rounded" +
        " down. 0 disables ejection. A higher value can overload the remaining machines. With" +
        " a lower one, small apps keep their broken machines in rotation.",
    ),
});

const panic = z.strictObject({
  healthy_share_min: share
    .default(0)
    .describe(
      "An app enters panic mode if the fraction of its machines that are healthy falls below" +
        " this value, or if none is healthy. By default, requests then go to unhealthy machines" +
        " too. A higher value protects the last healthy machines from receiving all the traffic," +
        " but more requests fail.",
    ),
  mode: z
    .enum(["use_all", "fail"])
    .default("use_all")
    .describe(
      "Behaviour in panic mode, when too few of an app's machines are healthy. `use_all` sends" +
        " requests to both healthy and unhealthy machines. `fail` responds immediately with 503" +
        " `ROUTE_UNHEALTHY`.",
    ),
});

const overload = z.strictObject({
  loop_delay_ms: wholeNumber
    .max(86_400_000, "at most a day")
    .default(100)
    .describe(
      "If a data-plane thread's event loop delay stays above this value for a second, the" +
        " thread rejects a fraction of new requests with 503 `PROXY_OVERLOAD`. 0 disables" +
        " load shedding. With a higher value, all requests slow down first. With a lower one," +
        " harmless bursts are rejected.",
    ),
  exempt_paths: z
    .array(z.string().regex(/^\/[^\s?]*$/, "a path without a query, such as /healthz"))
    .default([])
    .describe(
      "Paths that are exempt from load shedding, such as a load balancer's health checks" +
        " that pass through the proxy to an app.",
    ),
});

/** The health-related subsections of `[proxy]`. */
export const health = {
  outliers: outliers.prefault({}),
  panic: panic.prefault({}),
  overload: overload.prefault({}),
};
