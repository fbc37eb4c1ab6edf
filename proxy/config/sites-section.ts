/** Schema of the `[sites]` section, which has the defaults of the sites that this host publishes. */
import { z } from "zod";

export const sitesSection = z.strictObject({
  limit_profile: z
    .enum(["standard", "relaxed"])
    .optional()
    .describe(
      "Default of the app setting `limit_profile` for sites. `relaxed`, which new clusters have, removes the" +
        " limit on uploads and allows ten minutes for slow responses. Use the same value on all hosts.",
    ),
});
