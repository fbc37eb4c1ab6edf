/** The JSON form of a grant in the API. */
import { z } from "zod";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { readNetwork } from "#base/net/network-set.ts";

const appId = z.string().regex(OBJECT_ID, "an app ID of 1 to 128 letters, digits, . _ : -");
const network = z
  .string()
  .refine((text) => readNetwork(text) !== null, "an IP address or a CIDR range");

/** Unknown fields are errors, because a misspelled one would change what the host may do. */
export const grantDocument = z.strictObject({
  // With these limits, the largest grant is shorter than the settings that a routing table stores.
  apps: z
    .array(appId)
    .min(1, "at least one app")
    .max(1_000, "at most 1000 apps")
    .describe("The apps whose machines the hosts may publish."),
  networks: z
    .array(network)
    .max(256, "at most 256 networks")
    .default([])
    .describe("The addresses that those machines may have. By default, only the host's own."),
});
