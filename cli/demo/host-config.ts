/**
 * Generates the config files of the demo's hosts. The hosts of each region form one cluster. All
 * edges also join the global cluster, which records the regions in which each app runs.
 */
import { assert } from "#base/errors.ts";
import { EDGE_KEY_FILE, TLS_DIRECTORY } from "../enrollment/host-config.ts";
import { roundTripMs, type Place } from "./geography.ts";

export interface HostSpec {
  /** Node name, such as `ams-pop` or `nrt-worker`. */
  readonly name: string;
  readonly kind: "edge" | "worker" | "restricted";
  readonly place: Place;
}

export interface Host extends HostSpec {
  readonly folder: string;
  readonly gossipPort: number;
  readonly apiPort: number;
  readonly metricsPort: number;
  /** Port of the webhook that a worker host calls to start or stop a machine. */
  readonly hookPort: number;
  /** Proxy port. Only edges use this port and those that follow. */
  readonly httpPort: number;
  readonly httpsPort: number;
  readonly globalGossipPort: number;
  readonly globalApiPort: number;
  /** Port on which the edge receives requests forwarded from other regions. */
  readonly gatewayPort: number;
  /** Port on which the first edge renews the hosts' certificates. */
  readonly signerPort: number;
}

/** The other hosts and machines that a host's config refers to. */
interface Surroundings {
  /** Port of the demo's ACME CA. */
  readonly caPort: number;
  /** The admin token of every host's API. */
  readonly token: string;
  readonly hosts: Iterable<Host>;
  readonly machines: Iterable<{ readonly place: Place; readonly port: number }>;
}

/**
 * Returns a host's config. A host bootstraps from the first host in its region, and an edge joins
 * the global cluster through the first edge.
 */
export function configOf(
  host: Host,
  { caPort, token, hosts, machines }: Surroundings,
): Record<string, unknown> {
  const all = [...hosts];
  const seed = all.find(({ place }) => place.region === host.place.region);
  const signer = signerAmong(all);
  const common = {
    db: { path: DATABASE },
    gossip: gossipOf(host.gossipPort, seed?.gossipPort, TLS_DIRECTORY.cluster),
    api: { addr: loopback(host.apiPort), authz: { "bearer-token": token } },
    replica: { node: host.name, region: host.place.region },
    telemetry: { prometheus: { addr: loopback(host.metricsPort) } },
    log: { level: "info" },
    relay: { mode: "on" },
    renewal: { signers: [loopback(signer.signerPort)] },
  };
  if (host.kind === "restricted") {
    const members = all.filter(({ place, kind }) => place === host.place && kind !== "restricted");
    const { ca_file, client } = common.gossip.tls;
    const uplink = {
      members: members.map(({ gossipPort }) => loopback(gossipPort)),
      ca_file,
      ...client,
    };
    const relay = { ...common.relay, port: host.gossipPort };
    return { ...common, gossip: { standalone: true }, relay, uplink };
  }
  const fault = { enabled: true, udp_rtt_ms: gossipRoundTrips(host, all) };
  const hooks = `http://${loopback(host.hookPort)}`;
  const autostart = { start_url: `${hooks}/start`, stop_url: `${hooks}/stop` };
  if (host.kind === "worker") return { ...common, autostart, fault };
  return {
    ...common,
    ...(host === signer && { signer: { addr: loopback(host.signerPort), ca_dir: CA_DIRECTORY } }),
    global: {
      db: { path: `${GLOBAL_FOLDER}${DATABASE}` },
      gossip: gossipOf(host.globalGossipPort, signer.globalGossipPort, TLS_DIRECTORY.global),
      api: { addr: loopback(host.globalApiPort) },
      gateway: { addr: loopback(host.gatewayPort) },
    },
    // One thread per edge, because all of the demo's hosts share this computer's cores.
    proxy: {
      http: loopback(host.httpPort),
      threads: 1,
      connect_timeout_ms: 2_000,
      tls: { addr: loopback(host.httpsPort) },
    },
    certificates: { edge_key_file: EDGE_KEY_FILE.edge },
    // The demo's hostnames are not in DNS.
    acme: { directory: `http://${loopback(caPort)}/directory`, check_dns: false, retry_ms: 2_000 },
    // The tour stalls an edge on purpose, once with a request and once with a change.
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

/** Returns the first edge, which has the CA keys. */
export function signerAmong(hosts: readonly Host[]): Host {
  const edge = hosts.find(({ kind }) => kind === "edge");
  assert(edge !== undefined, "the demo has an edge");
  return edge;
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
      cert_file: `${folder}/server.pem`,
      key_file: `${folder}/host.key`,
      ca_file: `${folder}/ca.pem`,
      client: { cert_file: `${folder}/client.pem`, key_file: `${folder}/host.key` },
    },
  };
}

/** Returns the emulated round-trip time to each other host's regional and global gossip address. */
function gossipRoundTrips(host: Host, all: readonly Host[]): Record<string, number> {
  const others = all.filter(({ name }) => name !== host.name);
  return Object.fromEntries(
    others.flatMap(({ place, gossipPort, globalGossipPort }) => {
      const rttMs = roundTripMs(host.place, place);
      return [gossipPort, globalGossipPort].map((port) => [loopback(port), rttMs]);
    }),
  );
}

/** A request for this path sends the edge's event loop into an infinite loop. */
export const STALL_PATH = "/__stall";
/**
 * A machine with this region sends the thread that builds the routing table into an infinite loop.
 */
export const POISON = "poison";
/** File name of each replica's database. */
export const DATABASE = "patina.db";
/** Subdirectory of an edge that contains the database of its global replica. */
const GLOBAL_FOLDER = "global/";
/** Subdirectory of the first edge that contains the CA keys. */
export const CA_DIRECTORY = "ca";
