/** Schema of the `[usage]` section, which controls per-app metrics and usage totals. */
import { z } from "zod";
import { milliseconds, wholeNumber } from "#replica/config-fields.ts";

export const usageSection = z.strictObject({
  enabled: z
    .boolean()
    .default(true)
    .describe("Counts the traffic of each app and machine, for per-app metrics and usage totals."),
  bytes_max: wholeNumber
    .min(2 ** 16, "at least 65536")
    .max(2 ** 31, "at most 2 GiB")
    .default(2 ** 28)
    .describe(
      "Maximum memory for the counters of apps, which all threads share. Each app that has" +
        " received traffic since the edge started needs about 350 bytes, so 256 MiB holds" +
        " 750,000. Memory is only used as needed. When it is full, the traffic of further apps" +
        " is reported as unattributed.",
    ),
  metrics_apps_max: wholeNumber
    .max(10_000, "at most 10000")
    .default(100)
    .describe(
      "Number of apps that have their own series in `/v1/metrics/apps`. The busiest apps are" +
        " chosen, and the rest are summed as `other`. Each app has about 30 series, and three" +
        " more for each machine.",
    ),
  deleted_app_days: wholeNumber
    .default(0)
    .describe(
      "Number of days of running time after which the edge discards the usage totals of a deleted" +
        " app. With 0, they are kept forever.",
    ),
  save_interval_ms: milliseconds
    .min(100, "at least 100 ms")
    .default(10_000)
    .describe(
      "How often usage totals are saved to disk. A crash or a power failure loses the usage" +
        " since the last save. A lower value causes more disk writes.",
    ),
});
