/**
 * Schema of the complete config file, with its defaults and the rules that involve several sections. This
 * file also defines the small `[telemetry]` and `[log]` sections.
 *
 * Each key has a description for users that covers what it does and the trade-off in changing it.
 * docs/reference/config.md is generated from these (`UPDATE=1 npm test -- tests/repository/documents`).
 */
import { z } from "zod";
import { LEVELS } from "#base/logger.ts";
import { globalApiOf } from "#replica/api/api-access.ts";
import {
  adminSection,
  apiSection,
  checkpointsSection,
  consulSection,
  dbSection,
  gossipSection,
  openApiSection,
  PROTECTED_ADDRESS,
  unprotectedAddresses,
  perfSection,
  replicaSection,
  type GossipConfig,
} from "#replica/config.ts";
import { sitesSection } from "./sites-section.ts";
import { sourcesSection } from "./sources-section.ts";
import { hostPattern, hostPort } from "#replica/config-fields.ts";
import { alertsSection } from "./alerts-section.ts";
import { faultSection } from "./fault-section.ts";
import { watchdogSection } from "./watchdog-section.ts";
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
import { localServicesSection } from "./local-services-section.ts";
import { checkRelay, relaySection } from "./relay-section.ts";

export { PROXY_GROUPS, proxySection } from "./proxy-section.ts";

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
  relay: prefaulted(relaySection),
  local_services: prefaulted(localServicesSection),
  sites: prefaulted(sitesSection),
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
  .superRefine(checkGlobalApi)
  .superRefine(checkOwnerRule)
  .superRefine(checkEnrollment)
  .superRefine(checkRelay)
  .superRefine(checkPorts);

/** Schema of the config file of an agent, which runs a replica without a proxy. */
export const agentConfigFile = z
  .strictObject({ ...sections, api: prefaulted(openApiSection) })
  .superRefine(checkCrossKeyRules)
  .superRefine(checkGlobalApi)
  .superRefine(checkOwnerRule)
  .superRefine(checkEnrollment)
  .superRefine(checkRelay);

/** A config file with all defaults filled in. */
export type PatinaConfig = z.infer<typeof configFile>;

interface ParsedSections {
  readonly api: z.infer<typeof openApiSection>;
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

function checkGlobalApi({ api, global }: ParsedSections, context: z.RefinementCtx): void {
  if (global === undefined) return;
  for (const input of unprotectedAddresses(globalApiOf(api, global.api))) {
    const path = ["global", "api", "addr"];
    context.addIssue({ code: "custom", path, input, message: PROTECTED_ADDRESS });
  }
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
