/** The `[gossip]` config section: replica addresses, broadcast settings and authentication. */
import { z } from "zod";
import { bootstrapEntry, ipPort, path, required, wholeNumber } from "./config-fields.ts";

const broadcast = z.strictObject({
  method: z
    .enum(["gossip", "plumtree"])
    .default("gossip")
    .describe(
      "How database changes are broadcast to other replicas. `gossip` sends each change to all" +
        " members or to random ones. `plumtree` sends it along spanning trees, which delivers" +
        ' about one copy per replica in large clusters. `broadcast = "plumtree"` is a shorthand.' +
        " A replica can receive by both methods, but you should configure the same one on every" +
        " replica.",
    ),
  prune_threshold: wholeNumber
    .default(1)
    .describe(
      "With the `plumtree` broadcast method, the number of copies of one message that a" +
        " replica tolerates. Beyond that, it may ask the senders to stop forwarding to it. A" +
        " higher value uses more traffic, but fewer changes are missed when a link fails.",
    ),
  optimization_threshold: wholeNumber
    .default(0)
    .describe(
      "With the `plumtree` broadcast method, the number of hops that an alternative path must" +
        " save before the broadcast tree switches to it. 0 disables switching. A higher value" +
        " keeps the tree more stable, and a lower one gives shorter paths.",
    ),
  prune_throttle_secs: z
    .number()
    .min(0, "0 or more")
    .default(1)
    .describe(
      "With the `plumtree` broadcast method, the minimum number of seconds between requests to" +
        " the same replica to stop sending duplicates. A higher value lets duplicates continue" +
        " for longer, and a lower one can make the broadcast tree change constantly.",
    ),
  batch_gossip: z
    .boolean()
    .default(true)
    .describe(
      "With the `plumtree` broadcast method, batches changes: while a send to a replica is in" +
        " progress, further changes wait 3 ms and are sent together. High-priority changes (see" +
        " `replica.urgent`) do not wait.",
    ),
});

const uplink = z.strictObject({
  bytes_per_second: z
    .int()
    .min(65_536, "at least 65536")
    .default(10_485_760)
    .describe(
      "Limit on this replica's total outgoing replication and cluster membership traffic. A" +
        " higher value lets a burst of writes saturate the host's uplink, and a lower one slows" +
        " large changes and catch-up. Membership messages are never delayed, and high-priority" +
        " changes (see `replica.urgent`) may exceed the limit by one second's worth of bytes." +
        " See docs/operations/write-storms.md.",
    ),
  sync_share: z
    .number()
    .min(0.05, "0.05 to 1")
    .max(1, "0.05 to 1")
    .default(0.75)
    .describe(
      "Fraction of `bytes_per_second` that may be used for sync, in which peers fetch the" +
        " changes that they missed. A higher value lets peers catch up faster, but delays new" +
        " changes while they do.",
    ),
});

const snapshots = z.strictObject({
  fetch: z
    .boolean()
    .default(true)
    .describe(
      "Lets a host with an empty database copy the database of a nearby peer, which is much" +
        " faster than fetching every transaction. See docs/operations/snapshots.md.",
    ),
  sends_max: z
    .int()
    .min(0, "0 to 16")
    .max(16, "0 to 16")
    .default(2)
    .describe(
      "Maximum number of new hosts to which this host sends a snapshot at the same time. Other" +
        " hosts wait or use another peer. With 0, this host sends none.",
    ),
  min_database_bytes: z
    .int()
    .min(0, "at least 0")
    .default(16_777_216)
    .describe(
      "Size of its database from which this host offers snapshots. A smaller database is" +
        " fetched faster by ordinary sync.",
    ),
});

const compression = z.strictObject({
  enabled: z
    .boolean()
    .default(false)
    .describe(
      "Compresses the changes sent to other replicas with zstd. A broadcast is sent compressed" +
        " only if that saves bytes, and sync traffic only if the peer also enables compression." +
        " High-priority changes (see `replica.urgent`) are never compressed. A replica accepts" +
        " compressed data regardless of this setting.",
    ),
  level: z
    .int()
    .min(1, "1 to 22")
    .max(22, "1 to 22")
    .default(3)
    .describe("zstd compression level. A higher level sends fewer bytes and uses more CPU."),
  dict_dir: path
    .optional()
    .describe(
      "Directory of trained zstd dictionaries for incoming changes. `patina reload-dicts`" +
        " reloads it. A broadcast that needs a missing dictionary is dropped, and the replica" +
        " fetches its changes from a peer later.",
    ),
  dict_file: path
    .optional()
    .describe(
      "Trained zstd dictionary for outgoing changes. A bare file name is looked up in" +
        " `dict_dir`, if that is set. Every other replica needs this dictionary in its" +
        " `dict_dir`.",
    ),
});

const tls = z
  .strictObject({
    cert_file: required(
      path,
      "Server certificate and chain, presented to replicas that connect to this one.",
    ),
    key_file: required(path, "Private key of the server certificate."),
    ca_file: path
      .optional()
      .describe(
        "CA certificate that must have issued every other replica's certificate. It can be" +
          " omitted only if `insecure` is true and no client certificate (`client`) is" +
          " configured.",
      ),
    insecure: z
      .boolean()
      .default(false)
      .describe(
        "Disables certificate verification on outgoing connections, so any host at a" +
          " replica's address is trusted. Patina logs a warning at every startup.",
      ),
    verify_actor: z
      .boolean()
      .default(false)
      .describe(
        "Requires each certificate to contain the actor ID (unique ID) of the replica that" +
          " presents it, which prevents impersonation. Needs `ca_file` and `client`. Corrosion's" +
          " certificates do not contain an actor ID. See" +
          " docs/operations/certificates.md#bind-certificates-to-actors.",
      ),
    client: z
      .strictObject({
        cert_file: required(
          path,
          "Client certificate, presented when this replica connects to others. With a" +
            " `client` table, incoming connections must also present a certificate. Without" +
            " one, any host that can reach the port can join, and Patina logs a warning at" +
            " every startup.",
        ),
        key_file: required(path, "Private key of the client certificate."),
      })
      .optional(),
  })
  .refine((tls) => tls.ca_file !== undefined || (tls.insecure && !tls.client), {
    path: ["ca_file"],
    message: "a CA certificate, unless insecure = true and there is no client table",
  })
  .refine((tls) => !tls.verify_actor || (tls.ca_file && tls.client && !tls.insecure), {
    path: ["verify_actor"],
    message: "true only if ca_file and client are set and insecure is not",
  });

/** Schema of the `[gossip]` section. */
export const gossipSection = z.strictObject({
  standalone: z
    .boolean()
    .default(false)
    .describe(
      "Runs the replica without a cluster. It opens no gossip port and ignores the other keys" +
        " in this section. A config without a `[gossip]` section is standalone.",
    ),
  addr: ipPort
    .default("[::]:8787")
    .describe("UDP address that the replica listens on. Port 0 selects a free port."),
  external_addr: ipPort
    .refine((text) => !text.endsWith(":0"), "a port from 1")
    .optional()
    .describe(
      "Address that other replicas use to connect to this one. Defaults to `gossip.addr`." +
        " If that is a wildcard, Patina picks one of the host's addresses and logs it.",
    ),
  bootstrap: z
    .array(bootstrapEntry)
    .default([])
    .describe(
      "Replicas to join the cluster through. Each entry is `host:port`, or" +
        " `host:port@server` to resolve the name with the DNS server at that IP address." +
        " Names are resolved again every minute. The list may include this replica.",
    ),
  cluster_id: wholeNumber
    .max(65_535, "at most 65535")
    .default(0)
    .describe(
      "ID of the cluster. Replicas with different IDs ignore each other. An ID stored in" +
        " the database by `patina cluster set-id` overrides this key.",
    ),
  member_id: wholeNumber
    .max(65_535, "at most 65535")
    .optional()
    .describe(
      "Splits a cluster into separate groups. A replica exchanges changes only with replicas" +
        " that have the same member ID. Replicas without one form their own group.",
    ),
  preset: z
    .enum(["wan", "lan", "corrosion"])
    .default("wan")
    .describe(
      "Timing preset for failure detection and sync. Use `wan` across regions and `lan` within" +
        " one site or host. `wan` tolerates a host pausing for 4 s, and detects a dead host" +
        " within 10 s. `corrosion` is like `wan` but sends no heartbeats, so it tolerates pauses" +
        " of 30 s and takes about a minute to detect a dead host.",
    ),
  quic_backend: z
    .enum(["auto", "quiche", "ngtcp2"])
    .default("auto")
    .describe(
      "QUIC library for gossip with TLS. `auto` uses quiche, and ngtcp2 for Corrosion nodes or if" +
        " quiche is not available on this platform. `ngtcp2` never loads quiche. `quiche` cannot" +
        " connect to Corrosion. Hosts with different values work in one cluster.",
    ),
  max_mtu: z
    .int()
    .min(1200, "1200 or more")
    .max(16_000, "at most 16000")
    .default(1350)
    .describe(
      "Maximum UDP payload size in bytes. A higher value sends fewer packets, but they are" +
        " all lost on a path with a smaller MTU. 1200 works on every path.",
    ),
  idle_timeout_secs: z
    .int()
    .min(1, "at least 1")
    .max(600, "at most 600")
    .default(30)
    .describe(
      "Seconds without a packet after which a connection to another replica is closed. A" +
        " higher value keeps connections to dead replicas open for longer, and a lower one" +
        " reconnects to quiet replicas more often.",
    ),
  broadcast: broadcast.prefault({}),
  uplink: uplink.prefault({}),
  snapshots: snapshots.prefault({}),
  compression: compression.prefault({}),
  plaintext: z
    .boolean()
    .default(false)
    .describe(
      "Disables TLS, as in Corrosion's plaintext mode. Any host that can reach the port can" +
        " read, join and write, so use it only on private networks. Plaintext replicas" +
        " cannot connect to replicas that use `gossip.tls`. See" +
        " docs/operations/migrating-from-corrosion.md.",
    ),
  tls: tls.optional(),
});

/** The parsed `[gossip]` section. */
export type GossipConfig = z.infer<typeof gossipSection>;
