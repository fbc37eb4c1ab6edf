/** Schema of `proxy.warm_up`. */
import { z } from "zod";
import { WITHIN_BUDGET } from "./memory-budget-key.ts";

export const warmUpKey = z
  .enum(["busy", "always", "never"])
  .default("busy")
  .describe(
    "When the standby process and the new process of an upgrade compile their request path" +
      " before they serve. This costs each data-plane thread several seconds of CPU time. `busy`" +
      " does it if the edge has served 500 requests per second for 10 seconds within the last" +
      " minute. The other values are `always` and `never`." +
      WITHIN_BUDGET,
  );
