/** Schema of the `[restricted_hosts]` section, which configures how a member serves restricted hosts. */
import { z } from "zod";

export const restrictedHostsSection = z.strictObject({
  accept: z
    .boolean()
    .default(true)
    .describe(
      "Accepts connections from restricted hosts on the TCP port of `gossip.addr`, if gossip uses" +
        " mutual TLS. With `false`, the hosts use other members.",
    ),
  machines_max: z
    .int()
    .min(100, "at least 100")
    .max(100_000, "at most 100000")
    .default(1_000)
    .describe(
      "Maximum number of machines of each restricted host. Their services and checks together are" +
        " limited to ten times this number. Use the same value on all members.",
    ),
  rows_per_second: z
    .int()
    .min(1, "at least 1")
    .max(100_000, "at most 100000")
    .default(20)
    .describe(
      "Write rate limit of each restricted host, with a burst of 15 seconds. Changes over the limit" +
        " are delayed, unless they take a machine out of service. New machines have a separate" +
        " allowance. Keep it below `replica.brake.rows_per_second_min`, which all hosts of a member share.",
    ),
});
