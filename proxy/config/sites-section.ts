/** Schema of the `[sites]` section, which has the defaults of the sites that this host publishes. */
import { z } from "zod";

export const sitesSection = z.strictObject({
  limit_profile: z
    .enum(["standard", "relaxed"])
    .default("relaxed")
    .describe(
      "Default of the app setting `limit_profile` for sites. `relaxed` removes the limit on uploads and" +
        " allows ten minutes for slow responses. A limit that an edge sets in `[proxy]` still applies," +
        " unless that edge also sets this key to `relaxed`. Use the same value on all hosts.",
    ),
});
