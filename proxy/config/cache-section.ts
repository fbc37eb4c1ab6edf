/** Schema of the `[cache]` section, which applies to the response caches of all apps. */
import { z } from "zod";
import { wholeNumber } from "../../replica/config-fields.ts";

export const cacheSection = z.strictObject({
  purges_per_minute: wholeNumber
    .min(1, "at least 1")
    .default(300)
    .describe(
      "Maximum number of purge requests that this host accepts for one app per minute. An app" +
        " can send them in one burst, and a request counts once for each KiB of its targets." +
        " Purges replicate ahead of other changes, so a higher value lets one app delay those.",
    ),
});
