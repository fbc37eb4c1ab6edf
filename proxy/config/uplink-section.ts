/** The `[uplink]` section, which `patina join` writes for a restricted host. */
import { z } from "zod";
import { hostPort, path, required, webUrl } from "#replica/config-fields.ts";

/** Maximum number of member addresses that a restricted host receives from a signer. */
export const MEMBERS_MAX = 16;

export const uplinkSection = z.strictObject({
  members: z
    .array(hostPort)
    .min(1, "at least one address")
    .max(MEMBERS_MAX, `at most ${MEMBERS_MAX} addresses`)
    .describe(
      "Gossip addresses of the members to which this restricted host can send its machines, over" +
        " TCP. A DNS name stands for all of its addresses. The host also uses the members that it learns about later.",
    ),
  outbound_only: z
    .boolean()
    .optional()
    .describe(
      "Whether this host dials the edges instead of accepting their connections, and follows" +
        " `HTTPS_PROXY`. The join token decides this, and `patina join` sets it.",
    ),
  proxy: webUrl
    .optional()
    .describe(
      "Forward proxy of an outbound-only host while `HTTPS_PROXY` is not set. `patina join` records" +
        " the proxy that it has used.",
    ),
  ca_file: required(path, "CA certificates with which this restricted host verifies members."),
  cert_file: required(path, "Certificate of this restricted host."),
  key_file: required(path, "Private key of `uplink.cert_file`."),
});

export type UplinkConfig = z.infer<typeof uplinkSection>;
