/**
 * Schemas for the replica's config sections. `[db]`, `[api]`, `[perf]` and `[gossip]` (in
 * `config-gossip.ts`) use Corrosion's key names where the meaning is the same. `[replica]` and
 * `[checkpoints]` are specific to Patina. docs/reference/config.md is generated from the
 * descriptions in these schemas.
 */
import { z } from "zod";
import { isLoopbackHost, splitHostPort } from "#base/net/host-port.ts";
import { isApiOpen } from "./api/api-access.ts";
import {
  domain,
  hostPattern,
  hostPort,
  milliseconds,
  nameOrNothing,
  path,
  pathOrUrl,
  required,
  secret,
  webUrl,
  wholeNumber,
} from "./config-fields.ts";

export { gossipSection, type GossipConfig } from "./config-gossip.ts";
import { BRAKE_DEFAULTS } from "./core/brake/brake.ts";

/** The `[db]` section: where and how the replica stores its state. */
export const dbSection = z.strictObject({
  path: path.default("./patina.db").describe("Path of the SQLite database file."),
  group: z
    .union([z.string().min(1, "a group"), wholeNumber], { error: "a group" })
    .optional()
    .describe(
      "Name or GID of a local group that may read the database file. The user that runs" +
        " Patina must be a member. See docs/reference/files.md#permissions.",
    ),
  synchronous: z
    .enum(["normal", "full"])
    .default("normal")
    .describe(
      "With `normal`, only API writes wait for an fsync, so a power failure can lose the latest" +
        " changes from peers and sources, which then arrive again. With `full`, every commit waits.",
    ),
  transaction_ms: milliseconds
    .optional()
    .describe(
      "Timeout for a transaction or a schema change. A higher value can block other writes" +
        " for that long, and a lower one rolls back large transactions. Defaults to 60000." +
        " See docs/reference/api.md#transaction-limits.",
    ),
  schema_paths: z
    .array(path)
    .default([])
    .describe(
      "Schema files that define additional tables, or directories of `.sql` files. Patina's" +
        " own tables are always created.",
    ),
  subscriptions_path: path
    .optional()
    .describe(
      "Directory in which the state of API subscriptions (live SQL queries) is stored." +
        " Defaults to `subscriptions` next to the database file.",
    ),
});

/** The `[api]` section of an agent, which may open the API on any address, as Corrosion does. */
export const openApiSection = z.strictObject({
  addr: z
    .union([hostPort, z.array(hostPort).min(1, "at least one address")], {
      error: "host:port, with an IPv6 host in brackets; or a list of these",
    })
    .default("127.0.0.1:8081")
    .describe(
      "TCP address of the HTTP API, or a list of addresses. With `api.authz.required = false`," +
        " an edge accepts only loopback addresses.",
    ),
  allowed_hosts: z
    .array(hostPattern)
    .optional()
    .describe(
      "Additional hosts that the API accepts in `Host` and `Origin` headers if it requires" +
        " no token. Each entry is `name`, `*.name`, or `*` for any host. See" +
        " docs/operations/security.md#without-a-token.",
    ),
  reserved_domains: z
    .array(domain)
    .optional()
    .describe(
      "Domains that this host's tokens with `--custom-domains` cannot publish, including all names" +
        " below them. See docs/guides/custom-domains.md.",
    ),
  endpoint_name: z
    .string()
    .min(1, "a name")
    .optional()
    .describe(
      "Name of this API endpoint, so that clients can check that they reached the right one. A" +
        " request with a different name in the header `x-corrosion-requested-endpoint-name` is" +
        " rejected with 421.",
    ),
  tls: z
    .strictObject({
      cert_file: required(
        path,
        "Certificate and chain for the API. Setting it switches the API from HTTP to HTTPS." +
          " Changed files are reloaded within 5 seconds once the certificate and key match." +
          " See docs/operations/security.md#the-api.",
      ),
      key_file: required(path, "Private key of the API certificate."),
      ca_file: path
        .optional()
        .describe(
          "CA certificate that `patina` commands use to verify the API. Defaults to the" +
            " system's trust store.",
        ),
    })
    .optional(),
  authz: z
    .strictObject({
      "bearer-token": secret("a token")
        .optional()
        .describe(
          "Admin token. Every request must send this token or a scoped one as" +
            " `Authorization: Bearer TOKEN`. If unset, Patina generates one, which" +
            " `patina tokens admin` prints.",
        ),
      required: z
        .boolean()
        .optional()
        .describe(
          "With `false`, the API ignores tokens, and every client that can connect has admin access." +
            " Use it only for Corrosion's clients that cannot send a token. If unset, it acts as `true`.",
        ),
    })
    .optional(),
});

/** The values of `addr` that an edge allows, for its error messages. */
export const PROTECTED_ADDRESS = "a loopback address, because authz.required is false";

/** The `[api]` section: the replica's HTTP API. */
export const apiSection = openApiSection.refine((api) => unprotectedAddresses(api).length === 0, {
  path: ["addr"],
  message: PROTECTED_ADDRESS,
});

/** The `[admin]` section: the Unix socket for operator commands. */
export const adminSection = z.strictObject({
  path: path
    .optional()
    .describe(
      "Unix socket through which commands reach a running replica. Defaults to `admin.sock`" +
        " in the state directory.",
    ),
});

/** The `[perf]` section: sync intervals and the apply timeout, in seconds as in Corrosion. */
export const perfSection = z
  .strictObject({
    min_sync_backoff: z
      .number()
      .positive("more than 0")
      .default(1)
      .describe(
        "Seconds between sync rounds (requests to peers for missed changes) while those rounds" +
          " find new changes. Applies only to the `wan` preset. A higher value recovers lost" +
          " broadcasts later, and a lower one sends more requests to peers.",
      ),
    max_sync_backoff: z
      .number()
      .positive("more than 0")
      .default(15)
      .describe(
        "Maximum seconds between sync rounds (requests to peers for missed changes). The" +
          " interval doubles after each round that returns nothing. Applies only to the `wan`" +
          " preset. A higher value reduces traffic in a quiet cluster, and a lower one detects a" +
          " lost change sooner.",
      ),
    apply_limit_secs: z
      .number()
      .positive("more than 0")
      .default(30)
      .describe(
        "Seconds after which the `replica-stuck` alert is raised if received changes are" +
          " waiting and none has been applied to the database. The alert does not restart" +
          " anything. A higher value reports a stuck replica later, and a lower one may report a" +
          " replica that is only busy.",
      ),
  })
  .refine((perf) => perf.min_sync_backoff <= perf.max_sync_backoff, {
    path: ["max_sync_backoff"],
    message: "at least min_sync_backoff",
  });

const sqlText = z.string().regex(/^\s*(?:select|with)\b/i, "a SELECT");

/**
 * The external Corrosion used as the data source, and the queries that map its rows to Patina's.
 */
const corrosion = z.strictObject({
  api: required(webUrl, "URL of Corrosion's HTTP API."),
  token: secret("a token").optional().describe("Bearer token for Corrosion's API."),
  poll_secs: z
    .number()
    .min(0.1, "0.1 or more")
    .max(3_600, "at most 3600")
    .default(5)
    .describe(
      "Polling interval in seconds for queries that Corrosion cannot subscribe to. A higher" +
        " value delays changes, and a lower one puts more load on Corrosion.",
    ),
  sql: z.strictObject({
    machines: sqlText.describe(
      "SQL query that reads the machines from Corrosion. See docs/guides/corrosion-source.md" +
        " for the column names.",
    ),
    services: sqlText.describe("SQL query that reads the machines' services from Corrosion."),
    hostnames: sqlText.describe(
      "SQL query that reads the hostnames and their apps from Corrosion.",
    ),
    checks: sqlText.optional().describe("SQL query that reads the health checks from Corrosion."),
    apps: sqlText.optional().describe("SQL query that reads the apps from Corrosion."),
    nodes: sqlText.optional().describe("SQL query that reads the hosts from Corrosion."),
  }),
});

const brake = z
  .strictObject({
    enabled: z
      .boolean()
      .default(BRAKE_DEFAULTS.isEnabled)
      .describe(
        "Enables the write rate limit, which caps how many changed rows per second are" +
          " broadcast for each replica that writes. It applies both to this replica's changes" +
          " and to those that it forwards. Rows over the limit are delayed, and only their" +
          " latest values are sent. See docs/operations/write-storms.md.",
      ),
    rows_per_second_min: z
      .number()
      .min(0.1, "0.1 or more")
      .default(BRAKE_DEFAULTS.rowsPerSecondMin)
      .describe(
        "Lower bound of the write rate limit, in rows per second. The limit adapts to four" +
          " times a replica's average write rate over the last ten minutes. A higher value lets" +
          " a write loop load the cluster more, and a lower one slows a burst from a normally" +
          " quiet host.",
      ),
    rows_per_second_max: z
      .number()
      .min(0.1, "0.1 or more")
      .default(BRAKE_DEFAULTS.rowsPerSecondMax)
      .describe(
        "Upper bound of the write rate limit. Raise it on a host that regularly updates" +
          " thousands of machines.",
      ),
  })
  .refine((brake) => brake.rows_per_second_min <= brake.rows_per_second_max, {
    path: ["rows_per_second_min"],
    message: "at most rows_per_second_max",
  });

/** The `[replica]` section: this replica's identity and behaviour. */
export const replicaSection = z.strictObject({
  node: nameOrNothing
    .default("")
    .describe(
      "Name of this host. It identifies the host in the `nodes` table and marks it as the" +
        " owner of the rows that it writes. Must be unique in the cluster. If empty, the" +
        " name that the host last ran with is used, and on a new host its hostname.",
    ),
  publish_node: z
    .union([z.boolean(), z.literal("auto")])
    .optional()
    .describe(
      "Whether this host adds itself to `nodes`, the replicated table of hosts. Set it to" +
        " false in a cluster with Corrosion nodes that lack this table, because they would" +
        " request the row forever. `auto` adds the row unless the table is empty and the cluster has" +
        " had a Corrosion node. The default is true if `replica.node` is set. Otherwise it is false" +
        " with `gossip.plaintext`, and `auto` with TLS.",
    ),
  gone_after_secs: z
    .int()
    .min(1, "at least 1")
    .default(300)
    .describe(
      "Time after which this host treats a host that is down as gone. `patina status` lists such" +
        " hosts, and autostop and purges do not wait for them. Panic mode stops using their machines," +
        " unless those have kept responding. It does not make a host expire.",
    ),
  region: nameOrNothing
    .default("")
    .describe("Region code of this host, such as `ams`. Case-insensitive."),
  latitude: z
    .number()
    .min(-90, "-90 to 90")
    .max(90, "-90 to 90")
    .optional()
    .describe(
      "Latitude of this host in degrees. Together with `replica.longitude`, it is used to" +
        " estimate distances until they have been measured.",
    ),
  longitude: z
    .number()
    .min(-180, "-180 to 180")
    .max(180, "-180 to 180")
    .optional()
    .describe("Longitude of this host in degrees. See `replica.latitude`."),
  tombstone_retention_secs: z
    .int()
    .refine((seconds) => seconds === 0 || seconds >= 8, "0, or at least 8")
    .default(604_800)
    .describe(
      "How long the record of a deleted row is kept before it is collected, counted in the" +
        " running time of hosts. A host that is offline for longer compares its rows with a peer" +
        " when it returns. Use the same value on all hosts. With 0, this host keeps collection" +
        " from starting in its cluster. A cluster that has had a host of 0.1 or a Corrosion node" +
        " also needs `patina collect enable`.",
    ),
  actors_max: z
    .int()
    .min(1_000, "at least 1000")
    .max(1_000_000, "at most 1000000")
    .default(20_000)
    .describe(
      "Maximum number of actors (past and present replicas) whose changes are accepted. At the" +
        " limit, changes from a new actor are rejected and logged as `actor-refused`, unless it" +
        " is a current cluster member. A higher value lets a faulty peer that keeps writing" +
        " under new IDs use more memory and traffic. With a lower one, a cluster that has" +
        " replaced many hosts may reach the limit.",
    ),
  urgent: z
    .record(z.string(), z.array(z.string()))
    .default({ machines: ["state"], checks: ["status"] })
    .describe(
      "Columns, by table, whose updates are urgent: they are sent to other replicas ahead of" +
        " all queued changes. Deleting a row is always urgent.",
    ),
  engine: z
    .enum(["patina", "corrosion"])
    .default("patina")
    .describe(
      "Source of the routing data (apps, hostnames and machines). With `corrosion`, it is read" +
        " from the API of an existing Corrosion agent, and this replica does not join a cluster." +
        " See docs/guides/corrosion-source.md.",
    ),
  corrosion: corrosion.optional(),
  brake: brake.prefault({}),
});

const s3 = z
  .strictObject({
    endpoint: webUrl.optional().describe("URL of an S3-compatible object store. Defaults to AWS."),
    region: z
      .string()
      .min(1, "a region")
      .optional()
      .describe(
        "Region of the bucket. Defaults to `AWS_REGION`, then the AWS profile's region unless `access_key_id` is set, then `us-east-1`.",
      ),
    access_key_id: secret("a key's id")
      .optional()
      .describe(
        "Access key ID, set together with `secret_access_key`. By default, credentials come" +
          " from the `AWS_*` environment variables, AWS profiles or the instance role.",
      ),
    secret_access_key: secret("a key")
      .optional()
      .describe("Secret access key. See `access_key_id`."),
    session_token: secret("a token")
      .optional()
      .describe("Session token for temporary credentials."),
    path_style: z
      .boolean()
      .optional()
      .describe(
        "Whether to put the bucket name in the URL path instead of the hostname. Defaults" +
          " to true if `endpoint` is set.",
      ),
  })
  .refine((s3) => (s3.access_key_id === undefined) === (s3.secret_access_key === undefined), {
    path: ["secret_access_key"],
    message: "together with access_key_id, or neither",
  });

/** The `[checkpoints]` section: database backups from which a new replica can start. */
export const checkpointsSection = z.strictObject({
  target: pathOrUrl
    .optional()
    .describe(
      "Where checkpoints (database backups) are stored: a directory or `s3://bucket/prefix`." +
        " If unset, checkpoints are disabled.",
    ),
  every_secs: wholeNumber
    .max(1_209_600, "at most 1209600 (two weeks)")
    .default(3_600)
    .describe(
      "Seconds between checkpoints (backups). This replica creates one when the newest in" +
        " `checkpoints.target` reaches this age. With 0 it creates none. A higher value leaves a" +
        " new replica more to fetch from its peers, and a lower one uses more CPU, disk and" +
        " bandwidth.",
    ),
  keep: z
    .int()
    .min(1, "at least 1")
    .default(24)
    .describe(
      "Number of this cluster's checkpoints (backups) to retain in `checkpoints.target`. A" +
        " higher value uses more storage and lets you restore from further back.",
    ),
  boot: z
    .boolean()
    .default(true)
    .describe(
      "Whether a replica without a database starts from the newest checkpoint (backup) in" +
        " `checkpoints.target`.",
    ),
  boot_timeout_secs: z
    .int()
    .min(1, "at least 1")
    .max(3_600, "at most 3600")
    .default(300)
    .describe(
      "Seconds allowed for restoring a checkpoint at startup. After that, the replica" +
        " starts empty and fetches everything from its peers. A higher value lets a slow" +
        " target delay startup, and a lower one may abandon a large checkpoint.",
    ),
  timeout_secs: z
    .int()
    .min(1, "at least 1")
    .max(3_600, "at most 3600")
    .default(30)
    .describe(
      "Seconds without data from the object store after which a request is aborted. A" +
        " higher value detects a hung store later, and a lower one makes a slow store fail.",
    ),
  s3: s3.prefault({}),
});

/** The `[consul]` section: the Consul agent that the Consul source and `consul sync` read. */
export const consulSection = z.strictObject({
  client: z
    .strictObject({
      address: hostPort
        .default("127.0.0.1:8501")
        .describe("Address of the local Consul agent's HTTP API."),
      tls: z
        .strictObject({
          ca_file: path
            .optional()
            .describe(
              "CA certificate used to verify the Consul agent. If unset, public CAs are trusted." +
                " The section `[consul.client.tls]` enables HTTPS.",
            ),
          cert_file: path
            .optional()
            .describe("Client certificate, for a Consul agent that requires one."),
          key_file: path.optional().describe("Private key of the client certificate."),
        })
        .superRefine(({ cert_file: certificate, key_file: key }, context) => {
          if ((certificate === undefined) === (key === undefined)) return;
          const missing = key === undefined ? "key_file" : "cert_file";
          const message = "a path, because cert_file and key_file must be set together";
          context.addIssue({ code: "custom", path: [missing], message, input: undefined });
        })
        .optional(),
    })
    .prefault({}),
  token: secret("a token").optional().describe("ACL token for the Consul agent."),
  pull_secs: z
    .number()
    .min(0.1, "0.1 or more")
    .max(3_600, "at most 3600")
    .default(1)
    .describe(
      "Seconds between polls of the Consul agent. A higher value delays changes, and a" +
        " lower one puts more load on the agent.",
    ),
  metrics_addr: hostPort
    .optional()
    .describe(
      "Address on which `patina consul sync` serves metrics. If unset, metrics are not served.",
    ),
});

export type ConsulConfig = z.infer<typeof consulSection>;
export type DbConfig = z.infer<typeof dbSection>;
export type ApiConfig = z.infer<typeof openApiSection>;
export type PerfConfig = z.infer<typeof perfSection>;
export type CheckpointsConfig = z.infer<typeof checkpointsSection>;
export type CorrosionConfig = NonNullable<ReplicaIdentityConfig["corrosion"]>;
export type ReplicaIdentityConfig = z.infer<typeof replicaSection>;

/** Returns the API addresses that are neither loopback nor protected by a token. */
export function unprotectedAddresses(api: ApiConfig): readonly string[] {
  if (!isApiOpen(api)) return [];
  return [api.addr].flat().filter((addr) => !isLoopbackHost(splitHostPort(addr).host));
}
