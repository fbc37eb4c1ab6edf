/**
 * Schema of the `[readiness]` section, which controls when a lagging or isolated edge returns 503
 * from `/readyz`.
 */
import { z } from "zod";
import { milliseconds, wholeNumber } from "#replica/config-fields.ts";

export const readinessSection = z.strictObject({
  budget_ms: milliseconds
    .min(1_000, "at least 1000 ms")
    .default(30_000)
    .describe(
      "How long an edge may lag before its routes are considered stale. An edge lags while it" +
        " is missing a change that it knows exists, or while a worker host does not respond to" +
        " its probes. It sends ten probes in this period. Keep it above ten round trips, and" +
        " above 15 s if the cluster has replicas that do not respond to probes, such as" +
        " Corrosion agents.",
    ),
  min_ready_percent: wholeNumber
    .max(100, "at most 100")
    .default(33)
    .describe(
      "Percentage of the cluster's edges that keep passing `/readyz` even when their routes" +
        " are out of date. It is rounded up to at least one edge. These edges may receive all" +
        " the traffic. With 100, outdated routes never take an edge out of service.",
    ),
  alone_limit_ms: wholeNumber
    .max(86_400_000, "at most 86400000 ms (one day)")
    .default(600_000)
    .describe(
      "How long an edge that is cut off from the cluster reports that it is not ready. After" +
        " that it becomes ready again, because the edges that it cannot reach may be down." +
        " With 0, an edge relies only on the edges that it can reach.",
    ),
});
