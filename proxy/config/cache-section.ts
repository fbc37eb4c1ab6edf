/** Schema of the `[cache]` section, which applies to the response caches of all apps. */
import { z } from "zod";
import { wholeNumber } from "#replica/config-fields.ts";
import { CACHE_DEFAULTS } from "./cache-defaults.ts";
import { share } from "./health-section.ts";
import { WITHIN_BUDGET } from "./memory-budget-key.ts";

export const cacheSection = z.strictObject({
  bytes_max: wholeNumber
    .max(2 ** 40, "at most 1 TiB")
    .default(CACHE_DEFAULTS.bytes_max)
    .describe(
      "Total memory for the responses of apps with the setting `cache`. All data-plane threads share" +
        " it, and its index uses a further 5%. 0 turns the cache off for all apps." +
        WITHIN_BUDGET,
    ),
  app_share: share
    .min(0.01, "at least 0.01")
    .default(CACHE_DEFAULTS.app_share)
    .describe(
      "The fraction of the cache that one app may use. When the cache is full, the apps that use the" +
        " most lose entries first. Set it to 1 on an edge that serves a single app.",
    ),
  response_bytes_max: wholeNumber
    .max(2 ** 30, "at most 1 GiB")
    .default(CACHE_DEFAULTS.response_bytes_max)
    .describe(
      "The largest response body that is stored. Larger ones stream through, as do those above a" +
        " quarter of an app's share.",
    ),
  purges_per_minute: wholeNumber
    .min(1, "at least 1")
    .default(CACHE_DEFAULTS.purges_per_minute)
    .describe(
      "Maximum number of purge requests that this host accepts for one app per minute. An app" +
        " can send them in one burst, and a request counts once for each KiB of its targets." +
        " Purges replicate ahead of other changes, so a higher value lets one app delay those.",
    ),
});
