/**
 * Schema of the `[global]` section, which joins an edge to the cluster of all regions' edges in
 * addition to its regional cluster.
 */
import { z } from "zod";
import { checkpointsSection, dbSection, gossipSection, openApiSection } from "#replica/config.ts";
import { hostPort, ipPort, path } from "#replica/config-fields.ts";

const gateway = z.strictObject({
  addr: hostPort
    .default("[::]:8443")
    .describe(
      "Address on which this edge accepts requests from edges in other regions, using the" +
        " certificates in `global.gossip.tls`. It must not share a port with another" +
        " listener, such as `proxy.tls.addr`.",
    ),
  external_addr: ipPort
    .refine((text) => !text.endsWith(":0"), "a port from 1")
    .optional()
    .describe(
      "Address to which edges in other regions forward requests for this edge. The edge's" +
        " certificate must include it. Defaults to the IP address that this edge uses in the" +
        " global cluster, with the port of `global.gateway.addr`.",
    ),
});

/**
 * Schema of `[global]`. Without this section, the platform is a single cluster. Its subsections
 * have the same keys as the regional ones.
 */
export const globalSection = z.strictObject({
  db: dbSection
    .extend({
      path: path
        .default("./patina-global.db")
        .describe(
          "Path of the global cluster's SQLite database. By default it is in the same" +
            " directory as `db.path`, unless the config file's directory already has a" +
            " database with this name.",
        ),
    })
    .prefault({}),
  gossip: gossipSection
    .extend({
      addr: gossipSection.shape.addr
        .unwrap()
        .default("[::]:8788")
        .describe(
          "UDP address on which this edge replicates with the global cluster, which connects" +
            " the edges of all regions.",
        ),
    })
    .prefault({}),
  api: openApiSection
    .extend({
      addr: openApiSection.shape.addr
        .unwrap()
        .default("127.0.0.1:8082")
        .describe(
          "TCP address, or list of addresses, of the global replica's HTTP API; see `api.addr`." +
            " Unless `global.api.authz` is set, `api.authz` applies to it.",
        ),
    })
    .prefault({}),
  checkpoints: checkpointsSection.optional(),
  gateway: gateway.prefault({}),
});

export type GlobalConfig = z.infer<typeof globalSection>;
