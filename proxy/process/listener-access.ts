/**
 * Describes each listener of a process: its address, who can reach it and what it allows. `patina
 * check` prints this, and it is logged at startup. Reachability is derived from the config only, so
 * a firewall may restrict it further.
 */
import { isLoopbackHost, joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { globalApiOf, isApiOpen } from "#replica/api/api-access.ts";
import type { PatinaConfig } from "../config/config.ts";
import { adminPathOf, type EffectiveConfig } from "./effective-config.ts";
import { acceptsRestrictedHosts, metricsAddressOf } from "../config/host-role.ts";
import { aboutGlobalReplica, globalReplicaConfig } from "./replicas/global-replica-config.ts";

export interface ListenerAccess {
  /** A name such as `http`, `dns` or `global-api`. */
  readonly name: string;
  /** The configured address. Port 0 means any free port. */
  readonly address: string;
  readonly protocol: string;
  readonly reachedFrom: string;
  readonly protectedBy: string;
  /** The actions available to a client that passes the listener's access control. */
  readonly allows: string;
}

/** Returns all listeners of a process, starting with those for client traffic. */
export function listenersOf(
  source: Pick<EffectiveConfig, "config" | "mode" | "stateFolder" | "inherited">,
): readonly ListenerAccess[] {
  const { config, mode } = source;
  const clients = mode === "edge" ? clientListeners(config.proxy, source.inherited ?? []) : [];
  return [
    ...clients,
    ...dnsListeners(config.dns),
    ...apiListeners(config.api),
    ...(config.gossip.standalone ? [] : [gossipListener(config.gossip)]),
    ...uplinkListeners(config),
    ...relayListeners(config),
    ...(config.signer === undefined ? [] : [signerListener(config.signer)]),
    {
      name: "metrics",
      ...at(metricsAddressOf(config)),
      protocol: "HTTP",
      protectedBy: NOTHING,
      allows: "read metrics and health",
    },
    adminListener(source),
    ...(mode === "edge" ? globalListeners(source) : []),
  ];
}

/** Returns a line for each access setting that the operator may not have intended. */
export function accessWarnings({ api, proxy, fault, global }: PatinaConfig): readonly string[] {
  const warnings = apiWarnings(api);
  if (global !== undefined)
    warnings.push(...apiWarnings(globalApiOf(api, global.api)).map(aboutGlobalReplica));
  for (const key of ["trusted_proxies", "proxy_protocol_from"] as const) {
    const all = proxy[key].find((network) => network.endsWith("/0"));
    if (all === undefined) continue;
    warnings.push(
      `proxy.${key}: ${all} matches every address, so any client can spoof its IP address`,
    );
  }
  if (proxy.client_address_header !== undefined && proxy.trusted_proxies.length === 0) {
    warnings.push(
      "proxy.client_address_header: the header is ignored; list the proxies that set it in proxy.trusted_proxies",
    );
  }
  if (proxy.http3 && proxy.proxy_protocol_from.length > 0) {
    warnings.push(
      "proxy.http3: UDP has no PROXY protocol, so the edge rejects HTTP/3 unless the load balancer keeps the clients' addresses",
    );
  }
  for (const key of ["stall_path", "livelock_path", "crash_path"] as const) {
    if (fault[key] === undefined) continue;
    warnings.push(`fault.${key}: any client may stall or crash the edge with a request`);
  }
  return warnings;
}

function apiWarnings(api: PatinaConfig["api"]): string[] {
  const warnings: string[] = [];
  if (isApiOpen(api) && api.allowed_hosts?.includes("*")) {
    warnings.push("api.allowed_hosts: * lets any web page use the API through a visitor's browser");
  }
  for (const addr of isApiOpen(api) || api.tls !== undefined ? [] : [api.addr].flat()) {
    if (isLoopbackHost(splitHostPort(addr).host)) continue;
    warnings.push(
      `api.addr: the token for ${addr} is sent in plain text; set api.tls.cert_file to use HTTPS`,
    );
  }
  return warnings;
}

function globalListeners({
  config,
  stateFolder,
}: Pick<EffectiveConfig, "config" | "stateFolder">): ListenerAccess[] {
  if (config.global === undefined) return [];
  const replica = globalReplicaConfig(config, stateFolder);
  const ofReplica = [
    ...apiListeners(replica.api),
    gossipListener(replica.gossip),
    adminListener({ config: replica, stateFolder }),
  ];
  const gateway = {
    name: "gateway",
    ...at(config.global.gateway.addr),
    protocol: "HTTPS",
    protectedBy: "client certificates",
    allows: "send requests to the machines on behalf of any client",
  };
  return [gateway, ...ofReplica.map((one) => ({ ...one, name: `global-${one.name}` }))];
}

function adminListener(source: Pick<EffectiveConfig, "config" | "stateFolder">): ListenerAccess {
  return {
    name: "admin",
    address: adminPathOf(source),
    protocol: "Unix socket",
    reachedFrom: THIS_HOST,
    protectedBy: "file mode 0600",
    allows: "change schema, cluster and quarantine",
  };
}

function clientListeners(
  { http, http3, tcp, tls }: PatinaConfig["proxy"],
  inherited: readonly string[],
): ListenerAccess[] {
  const placeOf = (name: string, address: string) =>
    inherited.includes(name) ? PASSED : at(address);
  const forClients = { protectedBy: NOTHING, allows: "send requests to the machines" };
  const plain = {
    name: "http",
    ...placeOf("http", http),
    protocol: "HTTP",
    ...forClients,
    ...(tls.redirect_http ? { allows: "be redirected to HTTPS" } : {}),
  };
  const forTcp = { protectedBy: NOTHING, allows: "connect to TCP services" };
  const ports = tcp.ports.map((range) => ({
    name: "tcp",
    ...at(joinHostPort(tcp.host, 0)),
    address: joinHostPort(tcp.host, 0).replace(/0$/, String(range)),
    protocol: "TCP",
    ...forTcp,
  }));
  if (tls.addr === undefined) return [plain, ...ports];
  const postgres = [tcp.postgres_addr ?? []].flat().map((address) => {
    return { name: "postgres", ...at(address), protocol: "TLS", ...forTcp };
  });
  return [
    plain,
    { name: "https", ...placeOf("https", tls.addr), protocol: "HTTPS", ...forClients },
    ...(http3
      ? [{ name: "http3", ...placeOf("http3", tls.addr), protocol: "HTTP/3 (UDP)", ...forClients }]
      : []),
    ...ports,
    ...postgres,
  ];
}

function dnsListeners(dns: PatinaConfig["dns"]): ListenerAccess[] {
  return [dns?.addr ?? []].flat().map((one) => ({
    name: "dns",
    ...at(one),
    protocol: "DNS (UDP, TCP)",
    protectedBy: "source address",
    allows: "resolve the addresses of machines",
  }));
}

function apiListeners({ addr, authz, tls }: PatinaConfig["api"]): ListenerAccess[] {
  return [addr].flat().map((one) => ({
    name: "api",
    ...at(one),
    protocol: tls === undefined ? "HTTP" : "HTTPS",
    protectedBy: isApiOpen({ authz }) ? NOTHING : "token",
    allows: "read and write every row",
  }));
}

function gossipListener({ addr, plaintext, tls }: PatinaConfig["gossip"]): ListenerAccess {
  const isProved = !plaintext && tls?.client !== undefined;
  const certificates = tls?.verify_actor
    ? "client certificates, one per replica"
    : "client certificates";
  return {
    name: "gossip",
    ...at(addr),
    protocol: plaintext ? "QUIC (UDP), not encrypted" : "QUIC (UDP)",
    protectedBy: isProved ? certificates : NOTHING,
    allows: "join the cluster, read and write every row",
  };
}

function uplinkListeners(config: PatinaConfig): ListenerAccess[] {
  if (!acceptsRestrictedHosts(config)) return [];
  const access = { protectedBy: "client certificates", allows: "publish granted machines" };
  return [{ name: "uplink", ...at(config.gossip.addr), protocol: "TLS (TCP)", ...access }];
}

function relayListeners({ gossip, relay, uplink }: PatinaConfig): ListenerAccess[] {
  if (relay.mode === "off" || uplink?.outbound_only === true) return [];
  const address = uplink === undefined ? gossip.addr : `*:${relay.port}`;
  const access = { protectedBy: "edges' certificates", allows: "connect to published services" };
  return [{ name: "relay", ...at(address), protocol: "TLS (TCP)", ...access }];
}

function signerListener({ addr, allow_join }: NonNullable<PatinaConfig["signer"]>): ListenerAccess {
  return {
    name: "signer",
    ...at(addr),
    protocol: "HTTPS",
    protectedBy: allow_join ? "join tokens, client certificates" : "client certificates",
    allows: allow_join ? "get and renew gossip certificates" : "renew gossip certificates",
  };
}

function at(address: string): Pick<ListenerAccess, "address" | "reachedFrom"> {
  const isLocal = isLoopbackHost(splitHostPort(address).host);
  return { address, reachedFrom: isLocal ? THIS_HOST : "the network" };
}

const THIS_HOST = "this host";
const NOTHING = "nothing";
/** Shown for a socket passed in by the service manager, whose address is not in the config. */
const PASSED = {
  address: "passed by the service manager",
  reachedFrom: "set by the socket unit",
};
