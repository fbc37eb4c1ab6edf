/** Builds the commented config file that `patina init` and `patina join` write. */
import { join } from "node:path";
import { stringify } from "smol-toml";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { wildcardHost } from "#base/net/own-address.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { usageError } from "../errors.ts";
import { ipOfHost } from "#proxy/control/hosts/enrollment/signer/certified-record.ts";
import { gossipSection } from "#replica/config.ts";
import { ipPort } from "#replica/config-fields.ts";
import { NEW_CLUSTER_KEYS } from "#proxy/config/new-cluster-keys.ts";
import type {
  GossipSettings,
  JoinGrant,
  JoinResponse,
  RestrictedJoin,
} from "#proxy/control/hosts/enrollment/protocol.ts";
import { setKey } from "../config/config-file.ts";
import { environmentOverrides, overridesFromFlags, type Override } from "../config/overrides.ts";
import { EDGE_KEY, EDGE_SECRETS } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { secureKeysOf } from "./secure-defaults.ts";

/** The addresses that a new host listens on, with the operator's overrides applied. */
export type HostAddresses = Readonly<Record<AddressKey, string>>;
type AddressKey = keyof ReturnType<typeof defaultAddresses>;

export interface HostConfigSource {
  readonly grant: JoinResponse;
  readonly addresses: HostAddresses;
  /** The data directory, relative to the config file or absolute. */
  readonly dataPath: string;
  /** The `[signer]` section of a signing host. */
  readonly signer?: Readonly<Record<string, unknown>>;
  /** True for a node of the Helm chart, whose values configure HTTPS, the API and the sources. */
  readonly isChart?: boolean | undefined;
  /** The forward proxy through which an outbound-only host has joined. */
  readonly proxy?: string | undefined;
  /** The `--set` flags. */
  readonly set?: readonly string[] | undefined;
}

/**
 * Returns the addresses for a host with this IP address. Environment variables and `--set` flags can
 * change them, and have to be read now because the signer records the gossip ports.
 */
export function addressesOf(ip: string, set: readonly string[] = []): HostAddresses {
  const addresses = defaultAddresses(ip);
  for (const override of [...environmentOverrides(process.env), ...overridesFromFlags(set)]) {
    if (isAddress(override)) addresses[override.key as AddressKey] = addressIn(override);
  }
  return addresses;
}

export function hostConfigText(source: HostConfigSource): string {
  const { grant, addresses, dataPath, signer, set = [] } = source;
  const { host, signers } = grant;
  const config: Record<string, unknown> = {
    replica: { node: host.name, region: host.region },
    db: { path: join(dataPath, "patina.db") },
    ...(host.role === "edge" && { proxy: { http: addresses["proxy.http"] } }),
    api: { addr: addresses["api.addr"] },
    ...("client" in grant
      ? restrictedTables(grant, dataPath)
      : memberTables(grant, { addresses, dataPath })),
  };
  for (const [key, value] of Object.entries({ ...secureKeysOf(source), ...inheritedBy(source) }))
    setKey(config, key.split("."), value);
  const { relayMode: mode = grant.secure === undefined ? "off" : "on" } = grant;
  if (mode !== "off" && source.isChart !== true) config["relay"] = { mode };
  const comments = { ...COMMENTS };
  if (isOutboundOnly({ ip: ipOfHost(host) })) {
    setKey(config, ["uplink", "outbound_only"], true);
    if (source.proxy !== undefined) setKey(config, ["uplink", "proxy"], source.proxy);
    config["relay"] = { mode: "on" };
    comments["relay"] = ["This host dials the edges, which reach its apps over those connections."];
  }
  config["renewal"] = { signers };
  if (signer !== undefined) config["signer"] = signer;
  for (const override of overridesFromFlags(set)) {
    if (!isAddress(override)) setKey(config, override.key.split("."), override.value);
  }
  const sections = Object.entries(config).map(([name, table]) => {
    const comment = (comments[name] ?? []).map((line) => `# ${line}\n`).join("");
    return `${comment}${stringify({ [name]: table }).trim()}\n`;
  });
  const command = host.role === "edge" ? "patina run" : "patina agent";
  const header = `# Start this host with \`${command}\`. \`patina check\` prints every key with its value.\n`;
  return [header, ...sections].join("\n");
}

/**
 * Omits default values, and the keys of a newer signer, which this version would reject. The chart's values
 * configure its nodes.
 */
function inheritedBy({ grant, isChart }: HostConfigSource): Record<string, unknown> {
  const entries = isChart === true ? [] : Object.entries(grant.inherited ?? {});
  return Object.fromEntries(
    entries.filter(
      ([key, value]) => Object.hasOwn(NEW_CLUSTER_KEYS, key) && value !== NEW_CLUSTER_KEYS[key],
    ),
  );
}

function restrictedTables({ members }: RestrictedJoin, dataPath: string): Record<string, unknown> {
  const fileOf = (name: string): string => join(dataPath, TLS_DIRECTORY.cluster, name);
  const files = {
    ca_file: fileOf("ca.pem"),
    cert_file: fileOf("client.pem"),
    key_file: fileOf("host.key"),
  };
  return { uplink: { members, ...files } };
}

function memberTables(
  grant: JoinGrant,
  { addresses, dataPath }: Pick<HostConfigSource, "addresses" | "dataPath">,
): Record<string, unknown> {
  const { host, gossip, globalGossip } = grant;
  const config: Record<string, unknown> = {
    gossip: gossipTable(gossip, {
      addr: addresses["gossip.addr"],
      external: host.cluster.address,
      tlsPath: join(dataPath, TLS_DIRECTORY.cluster),
    }),
  };
  if (host.global !== null && globalGossip !== null) {
    config["global"] = {
      gateway: { addr: addresses["global.gateway.addr"] },
      api: { addr: addresses["global.api.addr"] },
      gossip: gossipTable(globalGossip, {
        addr: addresses["global.gossip.addr"],
        external: host.global.address,
        tlsPath: join(dataPath, TLS_DIRECTORY.global),
      }),
    };
  }
  if (grant.edgePublicKey !== null) {
    config["certificates"] = {
      edge_key_file: join(dataPath, EDGE_KEY_FILE[host.role === "edge" ? "edge" : "worker"]),
    };
  }
  return config;
}

function gossipTable(
  { bootstrap, ...shared }: GossipSettings,
  { addr, external, tlsPath }: { addr: string; external: string; tlsPath: string },
): Record<string, unknown> {
  const defaults: Record<string, unknown> = gossipSection.parse({});
  const changed = Object.entries(shared).filter(([key, value]) => value !== defaults[key]);
  const [key_file, ca_file] = [join(tlsPath, "host.key"), join(tlsPath, "ca.pem")];
  return {
    addr,
    ...(external !== addr && { external_addr: external }),
    bootstrap,
    ...Object.fromEntries(changed),
    tls: {
      ca_file,
      cert_file: join(tlsPath, "server.pem"),
      key_file,
      client: { cert_file: join(tlsPath, "client.pem"), key_file },
    },
  };
}

function defaultAddresses(ip: string) {
  return {
    "proxy.http": joinHostPort(wildcardHost(), 8080),
    "api.addr": "127.0.0.1:8081",
    "gossip.addr": joinHostPort(ip, 8787),
    "signer.addr": joinHostPort(ip, 8790),
    "global.api.addr": "127.0.0.1:8082",
    "global.gossip.addr": joinHostPort(ip, 8788),
    // Not the default of 8443, which operators tend to use for HTTPS.
    "global.gateway.addr": joinHostPort(ip, 7443),
  };
}

function isAddress({ key }: Override): boolean {
  return Object.hasOwn(defaultAddresses(""), key);
}

function addressIn({ value, source }: Override): string {
  const address = ipPort.safeParse(value).data;
  if (address !== undefined && splitHostPort(address).port !== 0) return address;
  throw usageError(`${source}: expected an IP address and a port, as in 192.0.2.1:8787`);
}

/** Where a host's certificates for each cluster are stored, relative to its data directory. */
export const TLS_DIRECTORY = { cluster: "tls", global: "tls/global" } as const;

/** Where a host's half of the edge key is stored, relative to its data directory. */
export const EDGE_KEY_FILE = {
  edge: join(EDGE_SECRETS, EDGE_KEY),
  worker: join(TLS_DIRECTORY.cluster, `${EDGE_KEY}.pub`),
} as const;

const COMMENTS: Readonly<Record<string, readonly string[]>> = {
  replica: ["The name of this host, which is unique in the cluster, and its region."],
  db: ["Relative paths are resolved from this file's directory."],
  proxy: ["The address on which the edge accepts requests from clients."],
  api: ["The local API, which patina commands use to publish and query."],
  gossip: [
    "Replication with the other hosts, over UDP. `bootstrap` lists the hosts to contact first.",
  ],
  global: ["The cluster of all regions' edges, and the gateway for requests from other regions."],
  certificates: ["This key encrypts the certificates that you add with `patina certs add`."],
  sources: ["This host publishes the sites, apps and machines that it finds here."],
  acme: ["The edge orders certificates from this CA, and thereby accepts its terms of service."],
  uplink: ["This host is restricted. It sends its machines to one of these members, over TCP."],
  relay: ["Other edges reach this host's apps with mutual TLS, over TCP on the gossip port."],
  sites: ["The default limits of the sites in this host's files."],
  local_services: ["The access that visitors and app tokens get to the programs on this host."],
  renewal: ["These hosts renew this host's certificates automatically."],
  signer: [
    "This host has the CA keys and issues certificates, over TCP. Back up `ca_dir`.",
    "Set `allow_join = false` to stop accepting join tokens. Renewals continue.",
  ],
};
