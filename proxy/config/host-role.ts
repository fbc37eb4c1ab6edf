/** Facts about a host that follow from its command and its config. */
import type { PatinaConfig } from "./config.ts";

/** An `edge` routes traffic. An `agent` runs only a replica. */
export type Mode = "edge" | "agent";

/** The cluster of a replica. An edge with `[global]` has a replica in each. */
export type Cluster = "regional" | "global";

/** Returns the address for metrics and health. The default one is skipped at startup if it is in use. */
export function metricsAddressOf({ telemetry }: Pick<PatinaConfig, "telemetry">): string {
  return telemetry.prometheus.addr ?? "127.0.0.1:9090";
}

/** Returns the location from which this host estimates distances. */
export function standpointOf(replica: PatinaConfig["replica"]) {
  const { region, latitude, longitude } = replica;
  return latitude === undefined || longitude === undefined
    ? { region }
    : { region, coordinates: { latitude, longitude } };
}

/** Returns whether a process builds a routing table. An agent needs one only for its DNS server. */
export function hasRoutingTable(config: PatinaConfig, mode: Mode): boolean {
  return mode === "edge" || config.dns !== undefined;
}

/** Returns whether the host listens for restricted hosts, on its gossip port over TCP. */
export function acceptsRestrictedHosts({ gossip, restricted_hosts }: PatinaConfig): boolean {
  const { standalone, plaintext, tls } = gossip;
  const isMutual = !plaintext && tls?.client !== undefined && tls.ca_file !== undefined;
  return restricted_hosts.accept && !standalone && isMutual;
}
