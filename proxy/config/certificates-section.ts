/** Schema of the `[certificates]` section, which enables certificates in the replicated database. */
import { z } from "zod";
import { domain, path, wholeNumber } from "#replica/config-fields.ts";

export const certificatesSection = z.strictObject({
  edge_key_file: path
    .optional()
    .describe(
      "The edge key, which encrypts the private keys of stored certificates. Edges need the" +
        " private file and worker hosts the `.pub` file. If unset, this host neither adds nor" +
        " serves stored certificates.",
    ),
  directory: path
    .optional()
    .describe(
      "A directory whose certificates this host adds to the cluster. It is checked for new and" +
        " changed files every 5 seconds. Requires `edge_key_file`.",
    ),
  internal_zones: z
    .array(domain)
    .default([])
    .describe(
      "Domains whose names the internal CA may certify, in addition to private ones such as `.lan`" +
        " and `.internal`. Use the same list on all edges.",
    ),
  expired_upload_days: wholeNumber
    .default(0)
    .describe(
      "Number of days after its expiry at which an edge removes an uploaded certificate, unless its" +
        " name is still a published hostname. With 0, uploaded certificates are kept forever.",
    ),
});

export type CertificatesConfig = z.infer<typeof certificatesSection>;
