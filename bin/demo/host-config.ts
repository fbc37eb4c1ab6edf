/**
 * Config files of the demo's hosts. The hosts of a region are one cluster, and all PoPs another: the global
 * one, by which a PoP knows which region has an app.
 */
import { roundTripMs, type Place } from "./geography.ts";

export interface HostSpec {
  /** Node id: `ams-pop`, `nrt-worker`. */
  readonly name: string;
  readonly kind: "edge" | "worker";
  readonly place: Place;
}

export interface Host extends HostSpec {
  readonly folder: string;
  readonly gossipPort: number;
  readonly apiPort: number;
  readonly metricsPort: number;
  /** Where a worker host posts to have a machine started or stopped. */
  readonly hookPort: number;
  /** Only PoPs listen on this port and those below. */
  readonly httpPort: number;
  readonly globalGossipPort: number;
  readonly globalApiPort: number;
  /** Where PoPs of other regions send requests. */
  readonly gatewayPort: number;
}

/** What a host's config says of the others. */
export interface Surroundings {
  readonly hosts: Iterable<Host>;
  readonly machines: Iterable<{ readonly place: Place; readonly port: number }>;
}

/** A host's config. Others of its region join through the first one there, and all PoPs through the first. */
export function configOf(host: Host, { hosts, machines }: Surroundings): Record<string, unknown> {
  const all = [...hosts];
  const seed = all.find(({ place }) => place.region === host.place.region);
  const globalSeed = all.find(({ kind }) => kind === "edge");
  const common = {
    db: { path: DATABASE },
    gossip: gossipOf(host.gossipPort, seed?.gossipPort, ""),
    api: { addr: loopback(host.apiPort) },
    replica: { node: host.name, region: host.place.region },
    telemetry: { prometheus: { addr: loopback(host.metricsPort) } },
    log: { level: "info" },
  };
  const fault = { enabled: true, udp_rtt_ms: gossipRoundTrips(host, all) };
  const hooks = `http://${loopback(host.hookPort)}`;
  const autostart = { start_url: `${hooks}/start`, stop_url: `${hooks}/stop` };
  if (host.kind === "worker") return { ...common, autostart, fault };
  return {
    ...common,
    global: {
      db: { path: `${GLOBAL_FOLDER}${DATABASE}` },
      gossip: gossipOf(host.globalGossipPort, globalSeed?.globalGossipPort, GLOBAL_FOLDER),
      api: { addr: loopback(host.globalApiPort) },
      gateway: { addr: loopback(host.gatewayPort) },
    },
    // The machine's cores are those of several hosts.
    proxy: { http: loopback(host.httpPort), threads: 1, connect_timeout_ms: 2_000 },
    // A request and a change of the tour stall an edge.
    watchdog: { allow_fault_injection: true },
    fault: {
      ...fault,
      tcp_rtt_ms: Object.fromEntries(
        [...machines, ...all.map(({ gatewayPort: port, place }) => ({ port, place }))].map(
          ({ port, place }) => [loopback(port), roundTripMs(host.place, place)],
        ),
      ),
      stall_path: STALL_PATH,
      stall_row: { table: "machines", column: "region", value: POISON },
    },
  };
}

export function loopback(port: number): string {
  return `127.0.0.1:${port}`;
}

function gossipOf(port: number, seedPort: number | undefined, folder: string) {
  return {
    addr: loopback(port),
    bootstrap: seedPort === undefined || seedPort === port ? [] : [loopback(seedPort)],
    preset: "lan",
    tls: {
      cert_file: `${folder}server.pem`,
      key_file: `${folder}server.key`,
      ca_file: `${folder}ca.pem`,
      verify_actor: true,
      client: { cert_file: `${folder}client.pem`, key_file: `${folder}client.key` },
    },
  };
}

/** By the addresses of both clusters. */
function gossipRoundTrips(host: Host, all: readonly Host[]): Record<string, number> {
  const others = all.filter(({ name }) => name !== host.name);
  return Object.fromEntries(
    others.flatMap(({ place, gossipPort, globalGossipPort }) => {
      const rttMs = roundTripMs(host.place, place);
      return [gossipPort, globalGossipPort].map((port) => [loopback(port), rttMs]);
    }),
  );
}

/** A request to this path of an edge blocks its loop for ever. */
export const STALL_PATH = "/__stall";
/** Whoever applies a machine of this region to a routing table loops for ever. */
export const POISON = "poison";
/** Name of each replica's file. */
export const DATABASE = "patina.db";
/** Below a PoP's folder: database and certificates of its replica in the global cluster. */
export const GLOBAL_FOLDER = "global/";
