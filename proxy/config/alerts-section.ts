/** Schema of the `[alerts]` section. */
import { z } from "zod";
import { milliseconds, webhookUrl } from "#replica/config-fields.ts";

/** Schema of `[alerts]`, which configures how alerts are posted to a webhook. */
export const alertsSection = z.strictObject({
  webhook: webhookUrl
    .optional()
    .describe(
      "URL to which alerts are posted as JSON. Credentials in the URL are sent with basic" +
        " authentication. If unset, alerts appear only in the log and the metrics.",
    ),
  timeout_ms: milliseconds
    .default(5_000)
    .describe(
      "Timeout for one webhook request. With a higher value, a hung receiver delays later" +
        " alerts for longer. With a lower one, a slow receiver gets duplicates.",
    ),
  attempts_max: z
    .int()
    .min(1, "at least 1")
    .max(100, "at most 100")
    .default(8)
    .describe(
      "Maximum number of attempts to post one alert. With the defaults, they span one to" +
        " two minutes. More attempts outlast a longer outage of the receiver, but delay later" +
        " alerts.",
    ),
  retry_first_ms: milliseconds
    .default(1_000)
    .describe(
      "Delay before the first retry. It doubles with each further retry, and random jitter" +
        " shortens it by up to half. A higher value delays alerts, and a lower one puts more" +
        " load on a failing receiver.",
    ),
  retry_max_ms: milliseconds
    .default(60_000)
    .describe("Maximum delay between two attempts to post an alert."),
  queued_max: z
    .int()
    .min(1, "at least 1")
    .max(1_000, "at most 1000")
    .default(16)
    .describe(
      "Maximum number of alerts waiting to be posted. When the queue is full, new alerts" +
        " are dropped and counted.",
    ),
  repeat_ms: milliseconds
    .default(3_600_000)
    .describe("Minimum interval between alerts of the same kind about the same subject."),
});
