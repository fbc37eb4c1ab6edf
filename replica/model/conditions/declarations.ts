/**
 * Declares every lasting condition of a host. `patina status`, the dashboard, the alerts, the gauge
 * `patina_conditions` and the runbook's index are derived from this list. Use `conditions.ts` to raise one.
 */
import { CERTIFICATE_DECLARATIONS } from "./certificate-declarations.ts";
import type { ConditionDeclaration } from "./declaration-format.ts";

/** Time for which an incident stays listed, so that an operator who was paged can still find it. */
export const RECENT_MS = 15 * 60_000;

const DECLARATIONS = {
  // Traffic
  "app-failing": {
    severity: "warning",
    isAppFault: true,
    label: "FAILING",
    kind: "traffic",
    meaning: "Requests for an app fail with server errors, or get no response",
    remedy: "Run `patina explain URL --probe` on that edge to find the step that fails",
  },
  "backend-failing": {
    severity: "warning",
    isAppFault: true,
    label: "BACKEND",
    kind: "traffic",
    meaning: "A backend of an app does not accept connections, or was ejected",
    remedy: "Start or repair the backend, or remove it from its app",
    subject: "app",
  },
  "app-slow": {
    severity: "warning",
    isAppFault: true,
    label: "SLOW",
    kind: "traffic",
    meaning: "An app responds much more slowly than usual",
    remedy: "Check the app's load, its dependencies and its latest deploy",
    subject: "app",
  },
  "relay-unreachable": {
    severity: "problem",
    label: "RELAY",
    kind: "traffic",
    meaning:
      "The edge cannot use a host's relay, so that host's machines receive none of its requests",
    remedy: "Run `patina relay check` on that edge",
    subject: "host",
    lastsMs: 60_000,
  },
  "relay-edge-unreachable": {
    severity: "problem",
    label: "RELAY",
    kind: "traffic",
    meaning: "An outbound-only host has no session to an edge, and receives none of its requests",
    remedy:
      "Allow TCP to that address in every firewall and proxy, and check that the edge runs with `relay.mode` set. If the edge has a new address, run `patina join TOKEN --signer ADDRESS`",
    subject: "edge",
  },
  "relay-edge-stalled": {
    severity: "problem",
    label: "RELAY",
    kind: "traffic",
    meaning: "An outbound-only host connects to an edge, but its TLS handshake gets no response",
    remedy:
      "The network probably drops large packets. Lower this host's MTU, as with `ip link set DEVICE mtu 1280`, or enable MSS clamping on its router",
    subject: "edge",
  },
  "relay-hub-failed": {
    severity: "error",
    label: "RELAY",
    kind: "edge-fault",
    meaning: "The edge cannot use the Unix socket through which it reaches outbound-only hosts",
    remedy: "Make the state directory writable",
    lastsMs: 60_000,
  },
  "relay-not-listening": {
    severity: "error",
    label: "RELAY",
    kind: "edge-fault",
    meaning: "The relay cannot bind its TCP port, so other edges cannot reach this host's machines",
    remedy: "Stop the process that uses the port, or change `relay.port` on a restricted host",
  },
  "relay-full": {
    severity: "problem",
    label: "RELAY",
    kind: "traffic",
    meaning: "The relay rejects connections, because the host has reached its limit",
    remedy: "Raise the open file limit of that host, or spread its apps over more hosts",
    lastsMs: 60_000,
  },
  "relay-share-full": {
    severity: "warning",
    isAppFault: true,
    label: "RELAY",
    kind: "traffic",
    meaning: "The relay rejects one app's connections, because the app has used up its share",
    remedy: "Raise the open file limit of that host, or spread the app over more hosts",
    subject: "app",
    lastsMs: 60_000,
  },
  "proxy-header-missing": {
    severity: "problem",
    label: "LISTENER",
    kind: "traffic",
    meaning: "A load balancer sends requests without the required PROXY header",
    remedy:
      "Enable the PROXY protocol on the load balancer, or remove its address from `proxy.proxy_protocol_from`",
    lastsMs: 60_000,
  },
  "machine-address-reused": {
    severity: "error",
    isAppFault: true,
    label: "ADDRESS",
    kind: "traffic",
    meaning: "A machine was cordoned, because another host or app has taken its address",
    remedy: "Delete the machine, or run `patina machines uncordon` if its app runs at that address",
    subject: "machine",
  },
  "check-failing": {
    severity: "warning",
    label: "CHECK",
    kind: "traffic",
    meaning: "A machine of this host fails a health check, and receives no requests",
    remedy: "Repair the app, or correct the check's path and port",
    subject: "check",
  },
  "dns-loopback-rejected": {
    severity: "warning",
    label: "DNS",
    kind: "traffic",
    meaning:
      "A backend's public name now resolves to loopback, so the backend keeps its last address",
    remedy: "Correct the DNS record, or publish the backend with an IP address",
  },
  "gateway-unreachable": {
    severity: "problem",
    label: "GATEWAY",
    kind: "traffic",
    meaning: "The edge cannot connect to another region's gateway",
    remedy:
      "Allow TCP from this edge to that gateway's address, and check both hosts' gateway certificates",
    subject: "region",
    lastsMs: 60_000,
  },
  "connections-refused": {
    severity: "problem",
    label: "LIMIT",
    kind: "traffic",
    meaning: "The edge has reached its connection limit",
    remedy: "Raise `proxy.connections_max` and the limit on open files, or add edges",
    lastsMs: RECENT_MS,
  },
  "edge-withdrawn": {
    severity: "problem",
    label: "STALE",
    kind: "edge-stale",
    meaning: "The edge's routes are out of date, so it fails `/readyz`",
    remedy: "Check that the other hosts are running, and that UDP reaches their gossip addresses",
  },
  "edge-stale": {
    severity: "problem",
    label: "STALE",
    kind: "edge-stale",
    meaning: "The edge serves with routes that may be out of date",
    remedy: "Check that the other hosts are running, and that UDP reaches their gossip addresses",
  },
  "edge-waiting": {
    severity: "problem",
    label: "WAITING",
    kind: "edge-stale",
    meaning: "A new or returning edge does not accept visitors until it has the cluster's data",
    remedy: "Wait for its first sync, and keep another edge running until then",
  },
  "table-full": {
    severity: "critical",
    label: "FULL",
    kind: "edge-fault",
    meaning: "The routing table is at its size limit, so only removals apply",
    remedy: "Raise `proxy.table_bytes_max`, and {restart}",
  },
  "name-claimed": {
    severity: "error",
    isAppFault: true,
    label: "CONFLICT",
    kind: "setting",
    meaning: "Another region defines a hostname or an app differently",
    remedy: "Give the name the same definition in both regions, or delete it in one",
    subject: "name",
  },
  "port-conflict": {
    severity: "error",
    isAppFault: true,
    label: "CONFLICT",
    kind: "setting",
    meaning: "Two apps have claimed the same TCP port",
    remedy: "Give one of the apps another port",
    subject: "port",
    lastsMs: RECENT_MS,
  },
  "access-rule-conflict": {
    severity: "error",
    isAppFault: true,
    label: "CLOSED",
    kind: "setting",
    meaning: "Concurrent writes disagree about an app's access rules, so edges deny its requests",
    remedy: "Publish the app again on the host that owns it, with the rule or without it",
    subject: "app",
  },
  "access-rule-overruled": {
    severity: "warning",
    label: "MERGED",
    kind: "setting",
    meaning: "Edges apply a concurrent write's access rules instead of those in an app's row",
    remedy: "Check the app with `patina apps show`, and publish it again",
    subject: "app",
  },
  "access-rule-removed": {
    severity: "warning",
    label: "OPENED",
    kind: "setting",
    meaning: "An app has lost an access rule, possibly by accident",
    remedy: "Check the app with `patina apps show`, and publish it again",
    subject: "app",
    lastsMs: RECENT_MS,
  },
  "http3-unavailable": {
    severity: "warning",
    label: "HTTP3",
    kind: "edge-fault",
    meaning: "`proxy.http3` is set, but the edge serves only TCP",
    remedy: "Remove the cause and {restart}, or set `proxy.http3 = false`",
  },
  "dns-listen-failed": {
    severity: "problem",
    label: "DNS",
    kind: "edge-fault",
    meaning: "The DNS server cannot bind an address",
    remedy: "Stop the program that uses the address, or change `dns.addr`",
    subject: "address",
  },

  ...CERTIFICATE_DECLARATIONS,
  // Cluster
  "host-down": {
    severity: "problem",
    label: "DOWN",
    kind: "host-down",
    meaning: "An edge, or a worker host that has machines, is down",
    subject: "host",
    isShared: true,
    remedy:
      "Run `patina status` there, which shows whether Patina is stopped, has an expired certificate, or cannot reach a member. If the host will not return, run `patina hosts remove` with `--objects` on a signer",
  },
  "idle-host-down": {
    severity: "warning",
    label: "DOWN",
    kind: "host-down",
    meaning: "A worker host without machines is down",
    subject: "host",
    isShared: true,
    remedy:
      "Run `patina status` there, or `patina hosts remove` with `--objects` on a signer if it will not return",
  },
  "removed-host-remains": {
    severity: "warning",
    label: "REMOVED",
    kind: "host-down",
    meaning: "A removed host still has objects",
    subject: "host",
    isShared: true,
    remedy: "Run `patina hosts remove` with `--objects` on a signer, or readmit the host",
  },
  "replica-isolated": {
    severity: "error",
    label: "ISOLATED",
    kind: "edge-stale",
    meaning: "No peer has responded for a minute",
    remedy:
      "If a certificate is rejected, follow the fix for RENEWAL or REMOVED on its host. Otherwise, check `gossip.bootstrap`, and allow UDP between the gossip addresses",
  },
  "replica-incomplete": {
    severity: "problem",
    label: "INCOMPLETE",
    kind: "edge-stale",
    meaning: "The database lacks the cluster's data",
    remedy: "Start a host that has the data. If the data is lost, run: patina sync accept-loss",
  },
  "own-host-removed": {
    severity: "problem",
    label: "REMOVED",
    kind: "edge-fault",
    meaning: "This host has been removed from the cluster",
    remedy: "Run `patina join` with a new single-use token for its name and role, or stop the host",
  },
  "own-host-moved": {
    severity: "error",
    label: "MOVED",
    kind: "edge-fault",
    meaning: "The signer has recorded another address for this host, so this copy is not current",
    remedy:
      "Stop this copy. To use it instead, stop the other one, and repeat `patina join` here, or `patina init --ca` on a signer. Then check `patina tokens list`, because this copy lacks later revocations",
  },
  "removal-unreadable": {
    severity: "problem",
    label: "UNREAD",
    kind: "edge-fault",
    meaning: "The file of a host's removal cannot be read, so that host may be admitted",
    remedy: "Start a member that has the removal. If it has expired, delete the file",
  },
  "node-name-conflict": {
    severity: "error",
    label: "CONFLICT",
    kind: "edge-fault",
    meaning: "Another running host has the same name",
    remedy:
      "Stop one of the hosts permanently. Without the relay, you can instead change its `replica.node` and {restart} there. The report ends within four minutes",
    subject: "peer",
  },
  "node-name-copied": {
    severity: "problem",
    label: "CONFLICT",
    kind: "edge-fault",
    meaning: "A clone still has the original's name",
    remedy: "Stop the clone, and follow the steps that it has logged with `node-name-copied`",
  },
  "identity-conflict": {
    severity: "error",
    label: "CONFLICT",
    kind: "edge-fault",
    meaning: "Another host runs on a copy of this database",
    remedy: "Stop the copy, delete its database, and give it its own `replica.node`",
    subject: "address",
    lastsMs: RECENT_MS,
  },
  "clock-skew": {
    severity: "warning",
    label: "CLOCK",
    kind: "edge-fault",
    meaning: "The clocks of two hosts differ by more than 30 seconds",
    remedy: "Synchronize the clocks, for example with `timedatectl set-ntp true`",
  },
  "address-missing": {
    severity: "problem",
    label: "ADDRESS",
    kind: "edge-fault",
    meaning: "No interface has the IP address in `gossip.addr`",
    remedy: "Start the network or VPN that provides the address. Patina keeps retrying",
    subject: "host",
  },
  "path-drops-large-packets": {
    severity: "warning",
    label: "MTU",
    kind: "edge-fault",
    meaning: "Only small gossip packets reach a member",
    remedy: "Repair the network path, or lower `gossip.max_mtu` on both hosts",
  },
  "brake-on": {
    severity: "error",
    label: "BRAKED",
    kind: "writer-throttled",
    meaning: "This host exceeds the write rate limit",
    remedy:
      "Stop the program that writes in a loop. `patina history` on an edge shows what it changes",
  },
  "writer-throttled": {
    severity: "warning",
    label: "BRAKED",
    kind: "writer-throttled",
    meaning: "Another host exceeds the write rate limit",
    remedy:
      "Stop the program that writes in a loop. `patina history` on an edge shows what it changes",
    subject: "origin",
    isShared: true,
  },

  // Storage
  "disk-fault": {
    severity: "critical",
    label: "DISK",
    kind: "edge-fault",
    meaning: "A disk is stalled, full, read-only or failing",
    remedy: "Free some space, or repair the disk",
    subject: "disk",
  },
  "store-cannot-write": {
    severity: "problem",
    label: "FAULT",
    kind: "edge-fault",
    meaning: "The database rejects writes",
    remedy: "Check the disk of `db.path`, and stop any other program that locks the database",
  },
  "replica-stuck": {
    severity: "error",
    label: "STUCK",
    kind: "edge-fault",
    meaning: "The replica receives changes, but does not apply them",
    remedy: "Check the disk, and {log} for the change that is waiting",
  },
  "changes-unfit": {
    severity: "warning",
    label: "UNFIT",
    kind: "edge-fault",
    meaning: "Received rows do not fit this host's schema",
    remedy: "Update the schema, or correct the rows on the host that wrote them",
  },
  "checkpoints-failing": {
    severity: "error",
    label: "BACKUP",
    kind: "edge-fault",
    meaning: "Scheduled checkpoints have failed twice in a row",
    remedy: "Check `checkpoints.target` and its credentials. Patina keeps retrying",
  },
  "rows-removed": {
    severity: "error",
    label: "REMOVED",
    kind: "rows-removed",
    meaning: "A repair or an audit has removed rows",
    remedy: "Review the saved copies with `patina collect removed`",
  },
  "rows-unresolved": {
    severity: "error",
    label: "DIFFERS",
    kind: "rows-unresolved",
    meaning: "An audit has kept rows that differ from a peer's",
    remedy:
      "On each row's owner, publish it if it is missing there, delete it, and publish it again if it should exist",
  },

  // Process
  "change-held": {
    severity: "problem",
    label: "HELD",
    kind: "quarantine",
    meaning: "Changes are in quarantine, because they stalled the routing table",
    remedy: "Inspect them with `patina quarantine list`",
  },
  "changeset-held": {
    severity: "problem",
    label: "MISSING",
    kind: "quarantine",
    meaning: "Transactions are in quarantine, because they stalled the replica",
    remedy: "Inspect them with `patina quarantine list`",
  },
  "webhook-failed": {
    severity: "warning",
    label: "WEBHOOK",
    kind: "edge-fault",
    meaning: "The latest alert did not reach the webhook",
    remedy: "Check `alerts.webhook`, and {log} for the undelivered alerts",
  },
  "edge-stalled": {
    severity: "warning",
    label: "STALLED",
    kind: "edge-stalled",
    meaning: "A thread has stalled or crashed in the last 15 minutes",
    remedy: "Read the report with `patina stalls`",
  },
} as const satisfies Record<string, ConditionDeclaration>;

export type ConditionCode = keyof typeof DECLARATIONS;
export const CONDITIONS: Readonly<Record<ConditionCode, ConditionDeclaration>> = DECLARATIONS;
export const CONDITION_CODES = Object.keys(DECLARATIONS) as readonly ConditionCode[];

/** The codes of the conditions that raise an alert. */
export type AlertingCode = {
  [Code in ConditionCode]: (typeof DECLARATIONS)[Code]["severity"] extends "critical" | "error"
    ? Code
    : never;
}[ConditionCode];

export function isAlerting(code: ConditionCode): code is AlertingCode {
  const { severity } = CONDITIONS[code];
  return severity === "critical" || severity === "error";
}
