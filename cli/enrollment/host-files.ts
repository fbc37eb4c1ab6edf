/**
 * Writes the files of a new host for `patina init` and `patina join`.
 *
 *     patina.toml
 *     sites/                     in a secure cluster
 *     patina-data/tls/           CA certificates, key and certificates for the host's cluster
 *     patina-data/tls/global/    the same for the global cluster, on edges
 *     patina-data/edge-secrets/  on edges
 *     patina-data/state/         the removals of other hosts, if there are any
 *     patina-data/ca/            on a signing host
 *
 * For the system service, the paths are /etc/patina/patina.toml and /var/lib/patina instead.
 */
import { existsSync, renameSync, rmSync } from "node:fs";
import { isIP } from "node:net";
import { dirname, join, relative, resolve } from "node:path";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { wildcardHost } from "#base/net/own-address.ts";
import { usageError } from "../errors.ts";
import { EDGE_SECRETS } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import type {
  JoinGrant,
  JoinRequest,
  JoinResponse,
  Role,
} from "#proxy/control/hosts/enrollment/protocol.ts";
import { writePrivately } from "#proxy/control/hosts/enrollment/record-files.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { clientAddress } from "#proxy/sockets/core/client-address.ts";
import { name } from "#replica/config-fields.ts";
import { createSigningRequest } from "#replica/driver/certificates/certificates.ts";
import type { GlobalOptions } from "../commands/client/targets.ts";
import { loadConfig, stateFolderOf } from "../config/config-file.ts";
import { isServiceConfig, newConfigFile, SYSTEM_DATA } from "../config/system-host.ts";
import {
  addressesOf,
  hostConfigText,
  TLS_DIRECTORY,
  type HostAddresses,
  type HostConfigSource,
  EDGE_KEY_FILE,
} from "./host-config.ts";
import { caNotice, createSitesDirectory } from "./secure-defaults.ts";
import { takenPortWarnings, withFreeApiPorts } from "./taken-ports.ts";

/** The flags that `patina init` and `patina join` share. */
export interface HostOptions extends GlobalOptions {
  readonly addr?: string;
  readonly name?: string | undefined;
  readonly dataDir?: string;
  readonly set?: string[];
  /** See `HostConfigSource`. It is not a flag. */
  readonly isChart?: boolean;
}

export interface HostPaths {
  readonly configFile: string;
  readonly dataDirectory: string;
  /** The data directory as it is written in the config file. */
  readonly dataPath: string;
}

/** A host's private key and signing request for each cluster. */
export type HostKeys = Record<"cluster" | "global", { keyPem: string; requestPem: string }>;

export function hostPathsOf(options: HostOptions): HostPaths {
  const configFile = resolve(options.config ?? newConfigFile());
  const usual = isServiceConfig(configFile)
    ? SYSTEM_DATA
    : join(dirname(configFile), "patina-data");
  const dataDirectory = resolve(options.dataDir ?? usual);
  const inside = relative(dirname(configFile), dataDirectory) || ".";
  return { configFile, dataDirectory, dataPath: inside.startsWith("..") ? dataDirectory : inside };
}

/** Throws `USAGE` if one of the paths exists. */
export function rejectExisting(paths: readonly string[]): void {
  const found = paths.find((path) => existsSync(path));
  if (found === undefined) return;
  throw usageError(
    `${found} already exists; move it away, or choose other paths with --config and --data-dir`,
  );
}

export async function generateHostKeys(): Promise<HostKeys> {
  return { cluster: await createSigningRequest(), global: await createSigningRequest() };
}

/** Returns the part of a join request that describes the host. It contains no private key. */
export function keyRequestsOf(
  keys: HostKeys,
  addresses: HostAddresses,
): Pick<JoinRequest, "cluster" | "global"> {
  const of = ({ requestPem }: HostKeys["cluster"], address: string) => ({
    signingRequest: requestPem,
    gossipPort: splitHostPort(address).port,
  });
  return {
    cluster: of(keys.cluster, addresses["gossip.addr"]),
    global: of(keys.global, addresses["global.gossip.addr"]),
  };
}

/**
 * Writes the keys, certificates, secrets and config. The config comes last, and only if it is valid.
 * Returns the lines that describe ports that are in use, and a secure cluster's defaults, to the operator.
 */
export async function writeHostFiles(
  { configFile, dataDirectory, dataPath }: HostPaths,
  keys: HostKeys,
  source: Omit<HostConfigSource, "dataPath">,
): Promise<string[]> {
  const { grant } = source;
  await writeCredentials(dataDirectory, keys, grant);
  const draft = `${configFile}.new`;
  try {
    const isPublic = grant.host.role === "edge" && isServiceConfig(configFile);
    const keysOfHost = isPublic ? withStandardPorts(source) : source;
    const hasGlobal = "global" in grant && grant.global !== null;
    // The chart's values place the listeners of a pod.
    const { addresses, notes } =
      source.isChart === true
        ? { addresses: keysOfHost.addresses, notes: [] }
        : await withFreeApiPorts(keysOfHost.addresses, { set: source.set, hasGlobal });
    await writePrivately(draft, hostConfigText({ ...keysOfHost, addresses, dataPath }));
    const { config } = loadConfig({ file: draft });
    if ("removals" in grant) await storeRemovals(stateFolderOf(config), grant.removals);
    const isSecure = grant.secure !== undefined && source.isChart !== true;
    const sites = config.sources.files?.path;
    if (isSecure && sites !== undefined) createSitesDirectory(sites);
    renameSync(draft, configFile);
    const taken =
      source.isChart === true ? [] : await takenPortWarnings(config, grant.host.role === "edge");
    const ports = notes.length + taken.length === 0 ? [] : ["", ...notes, ...taken];
    if (!isSecure) return ports;
    return [
      ...ports,
      "",
      ...(sites === undefined ? [] : [`Define your sites in ${displayPath(sites)}/.`]),
      "The API and the dashboard need the token in the config. Commands read it there.",
      ...caNotice(config),
    ];
  } finally {
    rmSync(draft, { force: true });
  }
}

/** Writes a host's keys, certificates and secrets. */
export async function writeCredentials(
  dataDirectory: string,
  keys: HostKeys,
  grant: JoinResponse,
): Promise<void> {
  if ("cluster" in grant) return await writeMemberFiles(dataDirectory, keys, grant);
  const directory = join(dataDirectory, TLS_DIRECTORY.cluster);
  await writePrivately(join(directory, "host.key"), keys.cluster.keyPem);
  await writePrivately(join(directory, "ca.pem"), grant.authorities);
  await writePrivately(join(directory, "client.pem"), grant.client);
}

/** Makes an edge serve on ports 80 and 443, unless the `--set` flags choose others. */
function withStandardPorts(
  source: Omit<HostConfigSource, "dataPath">,
): Omit<HostConfigSource, "dataPath"> {
  const any = wildcardHost();
  const standard = [
    `proxy.http=${joinHostPort(any, 80)}`,
    `proxy.tls.addr=${joinHostPort(any, 443)}`,
    "proxy.http3=true",
  ];
  const set = [...standard, ...(source.set ?? [])];
  const http = addressesOf(any, set)["proxy.http"];
  return { ...source, set, addresses: { ...source.addresses, "proxy.http": http } };
}

async function writeMemberFiles(
  dataDirectory: string,
  keys: HostKeys,
  grant: JoinGrant,
): Promise<void> {
  for (const cluster of ["cluster", "global"] as const) {
    const credentials = grant[cluster];
    if (credentials === null) continue;
    const directory = join(dataDirectory, TLS_DIRECTORY[cluster]);
    await writePrivately(join(directory, "host.key"), keys[cluster].keyPem);
    await writePrivately(join(directory, "ca.pem"), credentials.authorities);
    await writePrivately(join(directory, "server.pem"), credentials.server);
    await writePrivately(join(directory, "client.pem"), credentials.client);
  }
  for (const [file, content] of Object.entries(grant.secrets)) {
    await writePrivately(join(dataDirectory, EDGE_SECRETS, file), Buffer.from(content, "base64"));
  }
  if (grant.host.role === "worker" && grant.edgePublicKey !== null) {
    await writePrivately(join(dataDirectory, EDGE_KEY_FILE.worker), grant.edgePublicKey);
  }
}

/** Shortens an absolute path if it is inside the working directory. */
export function displayPath(path: string): string {
  const inside = relative(".", path);
  return inside.startsWith("..") || process.cwd() === "/" ? path : inside;
}

/** Returns the command that starts a host. */
export function startCommandOf(role: Role, options: GlobalOptions): string {
  if (isServiceConfig(hostPathsOf(options).configFile)) {
    return `sudo systemctl enable --now ${role === "edge" ? "patina" : "patina-agent"}`;
  }
  return `patina ${role === "edge" ? "run" : "agent"}${configFlagOf(options)}`;
}

/** Returns the `--config` flag to repeat in a suggested command, with a leading space. */
export function configFlagOf({ config }: GlobalOptions): string {
  if (config === undefined) return "";
  return ` --config ${/^[\w./-]+$/.test(config) ? config : `'${config.replaceAll("'", "'\\''")}'`}`;
}

/** Validates a node name or region code. Throws `USAGE`. */
export function nameFlag(flag: string, text: string): string {
  if (name.safeParse(text).success) return text;
  const allowed = "1 to 63 letters, digits, dots, dashes and underscores";
  throw usageError(`${flag} ${text}: expected ${allowed}, starting with a letter or digit`);
}

/** Validates the IP address of a host and returns its canonical form. Throws `USAGE`. */
export function ipFlag(flag: string, text: string): string {
  const ip = clientAddress(text.replace(/^\[(.*)\]$/, "$1"));
  if (isIP(ip) !== 0 && ip !== "0.0.0.0" && ip !== "::") return ip;
  throw usageError(`${flag} ${text}: expected one of the host's IP addresses, without a port`);
}
