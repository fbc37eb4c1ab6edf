/**
 * Schema of the complete config file, with its defaults. This file also defines the `[watchdog]`,
 * `[alerts]`, `[telemetry]`, `[log]` and `[fault]` sections. `[proxy]` is in `proxy-section.ts`.
 *
 * Each key has a description for users that covers what it does and the trade-off in changing it.
 * docs/reference/config.md is generated from these (`UPDATE=1 npm test -- tests/documents`).
 */
import { z } from "zod";
import { LEVELS } from "#base/logger.ts";
import {
  adminSection,
  apiSection,
  checkpointsSection,
  consulSection,
  dbSection,
  gossipSection,
  openApiSection,
  perfSection,
  replicaSection,
  type GossipConfig,
} from "../../replica/config.ts";
import { sourcesSection } from "./sources-section.ts";
import {
  hostPattern,
  hostPort,
  milliseconds,
  path,
  webhookUrl,
  wholeNumber,
} from "../../replica/config-fields.ts";
import { autostartSection } from "./autostart-section.ts";
import { dnsSection } from "./dns-section.ts";
import { checkEnrollment, renewalSection, signerSection } from "./enrollment-sections.ts";
import { uplinkSection } from "./uplink-section.ts";
import { type CertificatesConfig, certificatesSection } from "./certificates-section.ts";
import { type GlobalConfig, globalSection } from "./global-section.ts";
import { type ListeningConfig, portConflicts } from "./port-conflicts.ts";
import { proxySection } from "./proxy-section.ts";
import { cacheSection } from "./cache-section.ts";
import { usageSection } from "./usage-section.ts";
import { readinessSection } from "./readiness-section.ts";
import { restrictedHostsSection } from "./restricted-hosts-section.ts";
import { routingSection, type RoutingConfig } from "./routing-section.ts";
import { tracingSection } from "./tracing-section.ts";
import { type AcmeConfig, acmeSection } from "./acme-section.ts";

export { PROXY_GROUPS, proxySection } from "./proxy-section.ts";

const NO_EFFECT =
  "Has no effect. It is accepted with a warning so that config files from early builds of 0.1" +
  " still load.";

/**
 * Schema of `[watchdog]`: how long an event loop may be unresponsive in each phase before its
 * thread or process is restarted.
 */
const watchdogSection = z.strictObject({
  steady_ms: milliseconds
    .default(1_000)
    .describe(
      "How long a thread may be unresponsive while serving before it is replaced or the" +
        " edge is restarted. With a higher value, clients wait longer on a hung thread. With" +
        " a lower one, a busy event loop can be mistaken for a stall.",
    ),
  apply_ms: milliseconds
    .default(2_000)
    .describe(
      "How long a thread may be unresponsive while applying changes to the routing table. A" +
        " higher value delays the detection of a change that stalls it. With a lower one, a" +
        " large batch can be mistaken for a stall.",
    ),
  boot_ms: milliseconds
    .default(15_000)
    .describe(
      "How long a thread may block without progress during startup, or while loading a routing" +
        " table or a module. A higher value delays the detection of a hung startup. With a" +
        " lower one, a slow disk can be mistaken for a stall.",
    ),
  store_ms: milliseconds
    .optional()
    .describe(
      "How long the store thread, which runs SQLite, may be unresponsive before it is treated" +
        " as stalled. While it runs a SQL statement, `db.transaction_ms` is added to this limit." +
        " A higher value delays the detection of a hung store. With a lower one, a slow disk can" +
        " be mistaken for a stall. Defaults to `watchdog.boot_ms`.",
    ),
  jitter_ms: wholeNumber
    .default(200)
    .describe(
      "Maximum random delay between detecting a stall and restarting. A higher value" +
        " spreads out the restarts of edges that stall together, but each takes longer to" +
        " recover.",
    ),
  replace_ms: milliseconds
    .default(1_000)
    .describe(
      "How long the replacement for a failed request-handling thread may take to start" +
        " accepting connections, excluding time spent waiting for a CPU. After that, the process" +
        " is restarted. With a higher value, new connections can wait longer. With a lower one," +
        " a slow host can restart the entire edge unnecessarily.",
    ),
  silence_ms: milliseconds
    .default(10_000)
    .describe(
      "The supervisor kills an edge process that has not reported to it for this long. A" +
        " higher value delays the detection of a frozen process. With a lower one, a brief" +
        " pause of the host can get a healthy process killed.",
    ),
  standby_ms: wholeNumber
    .max(86_400_000, "at most a day")
    .default(10_000)
    .describe(
      "Delay after an edge starts before it launches its standby, a spare process that takes" +
        " over if the edge fails. The standby uses about 50 MiB. 0 disables it, which makes" +
        " restarts slower. With a higher value, an early crash has no standby. With a lower one," +
        " the standby competes with startup for CPU. `patina agent` has no standby.",
    ),
  quarantine_ms: milliseconds
    .default(3_600_000)
    .describe(
      "How long a database change that stalled a thread stays quarantined (not applied); see" +
        " docs/operations/quarantine.md. With a higher value, a harmless change is withheld for" +
        " longer. With a lower one, a bad change is retried, and stalls the thread, more often.",
    ),
  canary_ms: wholeNumber.max(86_400_000, "at most a day").optional().describe(NO_EFFECT),
  notice_ms: wholeNumber.max(86_400_000, "at most a day").optional().describe(NO_EFFECT),
  fleet_bounces_max: wholeNumber.max(200, "at most 200").optional().describe(NO_EFFECT),
  fleet_window_ms: milliseconds.optional().describe(NO_EFFECT),
  allow_fault_injection: z
    .boolean()
    .default(false)
    .describe(
      "Allows injected faults that stall or crash an edge, which is everything in `[fault]`" +
        " except emulated latency. Intended for tests and drills.",
    ),
  state_folder: path
    .optional()
    .describe(
      "Directory for stall reports and runtime files; see" +
        " docs/reference/files.md#the-state-directory. Defaults to `state` next to the" +
        " database.",
    ),
});

/** Obsolete keys from early builds of 0.1, which are accepted with a warning. */
export const KEYS_WITHOUT_EFFECT = [
  "watchdog.canary_ms",
  "watchdog.notice_ms",
  "watchdog.fleet_bounces_max",
  "watchdog.fleet_window_ms",
] as const;

/** Schema of `[alerts]`, which configures how alerts are posted to a webhook. */
const alertsSection = z.strictObject({
  webhook: webhookUrl
    .optional()
    .describe(
      "URL to which alerts are posted as JSON. Credentials in the URL are sent with basic" +
        " authentication. If unset, alerts appear only in the log and the metrics.",
    ),
  timeout_ms: milliseconds
    .default(5_000)
    .describe(
      "Timeout for one webhook request. With a higher value, a hung receiver delays later" +
        " alerts for longer. With a lower one, a slow receiver gets duplicates.",
    ),
  attempts_max: z
    .int()
    .min(1, "at least 1")
    .max(100, "at most 100")
    .default(8)
    .describe(
      "Maximum number of attempts to post one alert. With the defaults, they span one to" +
        " two minutes. More attempts outlast a longer outage of the receiver, but delay later" +
        " alerts.",
    ),
  retry_first_ms: milliseconds
    .default(1_000)
    .describe(
      "Delay before the first retry. It doubles with each further retry, and random jitter" +
        " shortens it by up to half. A higher value delays alerts, and a lower one puts more" +
        " load on a failing receiver.",
    ),
  retry_max_ms: milliseconds
    .default(60_000)
    .describe("Maximum delay between two attempts to post an alert."),
  queued_max: z
    .int()
    .min(1, "at least 1")
    .max(1_000, "at most 1000")
    .default(16)
    .describe(
      "Maximum number of alerts waiting to be posted. When the queue is full, new alerts" +
        " are dropped and counted.",
    ),
  repeat_ms: milliseconds
    .default(3_600_000)
    .describe("Minimum interval between alerts of the same kind about the same subject."),
});

const pathOfRequest = z.string().startsWith("/", "a path from /");

/** Schema of `[fault]`, which injects faults for demos and tests. It requires `enabled = true`. */
const faultSection = z.strictObject({
  enabled: z
    .boolean()
    .default(false)
    .describe(
      "Enables fault injection. The other keys in this section are rejected unless it is true.",
    ),
  udp_rtt_ms: z
    .record(hostPort, wholeNumber)
    .default({})
    .describe(
      "Emulated round-trip times to other replicas in milliseconds, keyed by gossip address.",
    ),
  tcp_rtt_ms: z
    .record(hostPort, wholeNumber)
    .default({})
    .describe("Emulated round-trip times to machines in milliseconds, keyed by `host:port`."),
  stall_row: z
    .strictObject({
      table: z
        .string()
        .min(1, "a table")
        .describe(
          "For fault injection, the SQL table of the row that stalls or crashes the thread" +
            " that builds the routing table.",
        ),
      column: z
        .string()
        .min(1, "a column")
        .describe("Column that identifies the row that triggers the injected fault."),
      value: z
        .string()
        .describe("Value of `fault.stall_row.column` in the row that triggers the injected fault."),
      at: z
        .enum(["apply", "rebuild", "throw", "deadlock", "slow", "memory"])
        .default("apply")
        .describe(
          "The test fault that the matching row triggers. `apply` hangs when the row is" +
            " applied, and `rebuild` when the routing table is rebuilt. `throw` raises an" +
            " exception, `deadlock` blocks forever, `slow` blocks twice as long each time, and" +
            " `memory` exhausts the heap.",
        ),
    })
    .optional(),
  stall_changes: z
    .array(
      z.strictObject({
        table: z.string().min(1, "a table"),
        column: z.string().min(1, "a column"),
        value: z.string(),
        loop: z.enum(["replica", "store"]).default("store"),
        at: z.enum(["loop", "native", "throw"]).default("loop"),
      }),
    )
    .default([])
    .describe(
      "For fault injection, changes from other replicas that stall or crash a thread. In each" +
        " entry, `table`, `column` and `value` match the change. `loop` selects the thread:" +
        " `store` (the default) or `replica`. `at` selects the fault: `loop` (an endless loop," +
        " the default), `native` (a hang in native code) or `throw`.",
    ),
  stall_path: pathOfRequest
    .optional()
    .describe(
      "For fault injection, a request path that blocks the event loop of the thread that" +
        " handles it forever.",
    ),
  livelock_path: pathOfRequest
    .optional()
    .describe(
      "For fault injection, a request path that livelocks the thread that handles it: its" +
        " event loop keeps running but makes no progress.",
    ),
  crash_path: pathOfRequest
    .optional()
    .describe(
      "For fault injection, a request path that crashes the thread that handles it with an" +
        " exception.",
    ),
  loop: z
    .string()
    .min(1, "the name of an event loop")
    .optional()
    .describe(
      "Restricts `stall_path`, `livelock_path` and `crash_path` to one thread, such as `main`" +
        " or `data-plane-1`. If unset, they apply to every thread that handles requests.",
    ),
});

/** All sections except `[api]`, which differs between edges and agents. */
const sections = {
  db: prefaulted(dbSection),
  gossip: gossipSection.prefault({ standalone: true }),
  admin: prefaulted(adminSection),
  perf: prefaulted(perfSection),
  replica: prefaulted(replicaSection),
  checkpoints: prefaulted(checkpointsSection),
  consul: prefaulted(consulSection),
  sources: prefaulted(sourcesSection),
  proxy: prefaulted(proxySection),
  certificates: prefaulted(certificatesSection),
  acme: acmeSection.optional(),
  dns: dnsSection.optional(),
  watchdog: prefaulted(watchdogSection),
  alerts: prefaulted(alertsSection),
  telemetry: prefaulted(
    z.strictObject({
      prometheus: prefaulted(
        z.strictObject({
          addr: hostPort
            .optional()
            .describe(
              "Address that serves `/metrics`, `/healthz` and `/readyz`. On a non-loopback" +
                " address, anyone who can reach the port can read them. Defaults to" +
                " `127.0.0.1:9090`. If that port is in use, Patina picks a free one and logs" +
                " it.",
            ),
          allowed_hosts: z
            .array(hostPattern)
            .optional()
            .describe(
              "Additional names accepted in the `Host` header when the address is a" +
                " loopback address, for use behind a local proxy. Each is `name`, `*.name`," +
                " or `*` for any name.",
            ),
        }),
      ),
    }),
  ),
  usage: prefaulted(usageSection),
  cache: prefaulted(cacheSection),
  tracing: prefaulted(tracingSection),
  log: prefaulted(
    z.strictObject({
      level: z
        .enum(LEVELS as [string, ...string[]])
        .default("info")
        .describe(
          "Minimum severity to log: `error`, `warn`, `info`, `debug` or `trace`. Use" +
            " `patina log set` to change it at runtime.",
        ),
    }),
  ),
  routing: prefaulted(routingSection),
  readiness: prefaulted(readinessSection),
  autostart: prefaulted(autostartSection),
  restricted_hosts: prefaulted(restrictedHostsSection),
  fault: prefaulted(faultSection),
  global: globalSection.optional(),
  signer: signerSection.optional(),
  renewal: renewalSection.optional(),
  uplink: uplinkSection.optional(),
};

/** Schema of an edge's config file. */
export const configFile = z
  .strictObject({ ...sections, api: prefaulted(apiSection) })
  .superRefine(checkCrossKeyRules)
  .superRefine(checkOwnerRule)
  .superRefine(checkEnrollment)
  .superRefine(checkPorts);

/** Schema of the config file of an agent, which runs a replica without a proxy. */
export const agentConfigFile = z
  .strictObject({ ...sections, api: prefaulted(openApiSection) })
  .superRefine(checkCrossKeyRules)
  .superRefine(checkOwnerRule)
  .superRefine(checkEnrollment);

/** A config file with all defaults filled in. */
export type PatinaConfig = z.infer<typeof configFile>;

interface ParsedSections {
  readonly certificates: CertificatesConfig;
  readonly acme?: AcmeConfig | undefined;
  readonly replica: z.infer<typeof replicaSection>;
  readonly gossip: GossipConfig;
  readonly routing: RoutingConfig;
  readonly proxy: z.infer<typeof proxySection>;
  readonly fault: z.infer<typeof faultSection>;
  readonly watchdog: z.infer<typeof watchdogSection>;
  readonly global?: GlobalConfig | undefined;
}

/** Validates constraints that involve more than one key. */
function checkCrossKeyRules(
  { acme, certificates, gossip, replica, proxy, fault, watchdog, global }: ParsedSections,
  context: z.RefinementCtx,
): void {
  if (global !== undefined && replica.region === "") {
    context.addIssue({
      code: "custom",
      path: ["replica", "region"],
      input: replica.region,
      message: "the region of this edge, which [global] requires",
    });
  }
  const { ca_file, client } = global?.gossip.tls ?? {};
  if (global !== undefined && (ca_file === undefined || client === undefined)) {
    context.addIssue({
      code: "custom",
      path: ["global", "gossip", "tls"],
      input: undefined,
      message:
        "certificates with ca_file and client, which authenticate the edges of other regions",
    });
  }
  if (replica.engine === "corrosion" && replica.corrosion === undefined) {
    context.addIssue({
      code: "custom",
      path: ["replica", "corrosion"],
      input: undefined,
      message:
        'the api and sql addresses of the Corrosion agent, because replica.engine = "corrosion"',
    });
  }
  if (global?.gossip.standalone === true) {
    context.addIssue({
      code: "custom",
      path: ["global", "gossip", "standalone"],
      input: true,
      message: "false; to leave the global cluster, remove [global]",
    });
  }
  const needsCertificates = replica.engine === "patina" && !gossip.standalone && !gossip.plaintext;
  if (needsCertificates && gossip.tls === undefined) {
    context.addIssue({
      code: "custom",
      path: ["gossip", "tls"],
      input: undefined,
      message:
        "certificates from patina init, patina join or patina tls; or gossip.plaintext = true;" +
        " or remove [gossip] to run without a cluster",
    });
  }
  const hasEdgeKey = certificates.edge_key_file !== undefined;
  if ((certificates.directory ?? acme) !== undefined && !hasEdgeKey) {
    context.addIssue({
      code: "custom",
      path: ["certificates", "edge_key_file"],
      input: undefined,
      message: `the edge key, which ${acme ? "[acme]" : "certificates.directory"} requires`,
    });
  }
  const { tls } = proxy;
  if (tls.addr !== undefined && tls.certificates.length === 0 && !hasEdgeKey) {
    context.addIssue({
      code: "custom",
      path: ["proxy", "tls", "certificates"],
      input: undefined,
      message: "at least one certificate for proxy.tls.addr, or certificates.edge_key_file",
    });
  }
  const needsTls =
    tls.redirect_http || proxy.http3 || proxy.tcp.sni || proxy.tcp.postgres_addr !== undefined;
  if (tls.addr === undefined && (tls.certificates.length > 0 || needsTls)) {
    context.addIssue({
      code: "custom",
      path: ["proxy", "tls", "addr"],
      input: undefined,
      message: "the address to serve HTTPS on",
    });
  }
  const { enabled, ...faults } = fault;
  const { stall_changes, ...singly } = faults;
  const ending = { ...singly, stall_changes: stall_changes.length > 0 ? stall_changes : undefined };
  for (const key of FATAL_FAULTS) {
    if (ending[key] === undefined || watchdog.allow_fault_injection) continue;
    context.addIssue({
      code: "custom",
      path: ["fault", key],
      input: faults[key],
      message:
        "refused unless watchdog.allow_fault_injection = true, because it stalls or crashes" +
        " the edge",
    });
  }
  const asked =
    faults.stall_row !== undefined ||
    faults.stall_changes.length > 0 ||
    faults.stall_path !== undefined ||
    faults.livelock_path !== undefined ||
    faults.crash_path !== undefined ||
    hasKeys(faults.udp_rtt_ms, faults.tcp_rtt_ms);
  if (asked && !enabled) {
    context.addIssue({
      code: "custom",
      path: ["fault", "enabled"],
      input: false,
      message: "true, because this section configures faults",
    });
  }
}

function checkOwnerRule({ routing, replica }: ParsedSections, context: z.RefinementCtx): void {
  if (!routing.owner_writes_only || replica.engine !== "corrosion") return;
  context.addIssue({
    code: "custom",
    path: ["routing", "owner_writes_only"],
    input: true,
    message: 'false with replica.engine = "corrosion", whose API does not report who wrote a row',
  });
}

function checkPorts(config: ListeningConfig, context: z.RefinementCtx): void {
  // Zod also runs refinements after other errors, when an address may still be malformed.
  if (context.issues.length > 0) return;
  for (const { key, otherKey, otherAddr } of portConflicts(config)) {
    context.addIssue({
      code: "custom",
      path: key.split("."),
      input: undefined,
      message: `a port of its own; ${otherKey} is ${otherAddr}, so move one of the two`,
    });
  }
}

const FATAL_FAULTS = [
  "stall_row",
  "stall_changes",
  "stall_path",
  "livelock_path",
  "crash_path",
] as const;

/**
 * Makes a section optional. An omitted section is parsed as empty, so its defaults and validation
 * still apply.
 */
function prefaulted<Schema extends z.ZodType>(schema: Schema): z.ZodPrefault<Schema> {
  return schema.prefault({} as z.input<Schema>);
}

function hasKeys(...records: readonly object[]): boolean {
  return records.some((record) => Object.keys(record).length > 0);
}
