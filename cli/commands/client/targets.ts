/**
 * Resolves the API address, admin socket and files that a command operates on. Global flags take
 * precedence over the config file and, as in Corrosion, may appear before or after the command.
 */
import { dirname, join, resolve } from "node:path";
import { readStrictPem } from "#base/net/pem.ts";
import { errorText } from "#base/errors.ts";
import {
  HOST_PORT,
  isLoopbackHost,
  joinHostPort,
  PORT_MAX,
  splitHostPort,
} from "#base/net/host-port.ts";
import { usageError } from "../../errors.ts";
import { adminPathOf, type EffectiveConfig } from "#proxy/process/effective-config.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { isClusterSecret } from "#proxy/control/token-info.ts";
import { isApiOpen } from "#replica/api/api-access.ts";
import type { CheckpointsConfig } from "#replica/config.ts";
import type { ApiOptions } from "./api-client.ts";
import { findAdminToken } from "../../config/admin-token.ts";
import { configSchemas } from "../../config/lazy-schemas.ts";
import type { Override } from "../../config/overrides.ts";
import { findValidatedConfig } from "../../config/validated-config.ts";
import { defaultConfigFile, hasDefaultConfig } from "../../config/system-host.ts";

export interface GlobalOptions {
  readonly config?: string;
  readonly apiAddr?: string;
  readonly apiCa?: string;
  readonly dbPath?: string;
  readonly adminPath?: string;
  /** Selects the replica in the global cluster instead of the regional one. */
  readonly global?: boolean;
}

/** Returns the path of the config file, which may not exist. */
export function configFileOf(options: GlobalOptions): string {
  return options.config ?? defaultConfigFile();
}

/**
 * Converts the global flags to config overrides. Relative paths are resolved against the working
 * directory.
 */
export function overridesFromGlobals(options: GlobalOptions): Override[] {
  const { apiAddr, dbPath, adminPath } = options;
  const given: readonly (readonly [string, string, string | undefined])[] = [
    ["api.addr", "--api-addr", apiAddr],
    ["db.path", "--db-path", dbPath && resolve(dbPath)],
    ["admin.path", "--admin-path", adminPath && resolve(adminPath)],
  ];
  return given.flatMap(([key, source, value]) =>
    value === undefined ? [] : [{ key, value, source }],
  );
}

/**
 * Returns the HTTP API to call, taken from the flags, the config file or the default address, in
 * that order. Uses HTTPS if the address starts with `https://`, `api.tls` is configured, or
 * `--api-ca` is given. The token comes from `--token`, `PATINA_API_TOKEN` or the host's files.
 * Throws `USAGE` if the CA file cannot be read, and `CONFIG_UNREADABLE` if the token's file cannot.
 */
export function apiTarget(options: GlobalOptions & { readonly token?: string }): ApiOptions {
  const { apiAddr, token = process.env["PATINA_API_TOKEN"]?.trim() || undefined } = options;
  if (apiAddr === undefined && hasConfig(options)) return configuredApi(options, token);
  const [, scheme, typed = DEFAULT_API] = /^(https?:\/\/)?(.+?)\/?$/.exec(apiAddr ?? "") ?? [];
  // The URL of a site with `backends: api` usually has no port.
  const address = scheme === "https://" && !/:\d*$/.test(typed) ? `${typed}:443` : typed;
  if (!HOST_PORT.test(address) || splitHostPort(address).port > PORT_MAX) {
    throw usageError(`--api-addr ${apiAddr}: expected host:port`);
  }
  const known = token ?? ownTokenFor(address, options);
  return {
    apiAddr: address,
    ...(known === undefined ? {} : { token: known }),
    ...caOptionOf(options, scheme === "https://"),
  };
}

/** Like `apiTarget`, for a command with `--node`. Throws `USAGE` if the token cannot act on another host. */
export function apiTargetWithNode(
  options: Parameters<typeof apiTarget>[0] & { readonly node?: string | undefined },
): ApiOptions {
  const api = apiTarget(options);
  if (options.node === undefined) return api;
  if (hasClusterToken(api)) return { ...api, node: options.node };
  throw usageError(
    "--node needs a cluster token; other tokens act on the host that serves the API",
  );
}

export function hasClusterToken({ token = "" }: ApiOptions): boolean {
  return isClusterSecret(token);
}

/**
 * Returns the API of this edge's global replica. Throws `USAGE` if the config has no `[global]`
 * section.
 */
export function globalApiTarget(options: GlobalOptions & { readonly token?: string }): ApiOptions {
  return configuredApi({ ...options, global: true }, options.token);
}

/** Returns the configured or generated admin token, if there is one. Throws like `findAdminToken`. */
export function adminTokenTarget(
  options: GlobalOptions,
  config = configOf(options),
): string | undefined {
  // The global replica uses the token that is stored next to the regional database.
  const regional = options.global === true ? configOf({ ...options, global: false }) : config;
  return config.api.authz?.["bearer-token"] ?? findAdminToken(regional);
}

/** Whether the command addresses the regional replica of an edge that also has a global one. */
export function hasGlobalReplica(options: GlobalOptions): boolean {
  if (options.global === true || options.adminPath !== undefined || !hasConfig(options))
    return false;
  return hostOf(options).config.global !== undefined;
}

function configuredApi(options: GlobalOptions, token: string | undefined): ApiOptions {
  const { config } = hostOf(options);
  const { api } = config;
  const known = token ?? (isApiOpen(api) ? undefined : adminTokenTarget(options, config));
  const [addr = DEFAULT_API] = [api.addr].flat();
  return {
    apiAddr: dialable(addr),
    ...(known === undefined ? {} : { token: known }),
    ...caOptionOf({ apiCa: options.apiCa ?? api.tls?.ca_file }, api.tls !== undefined),
  };
}

/** Returns the host's admin token only for an address of its own API, so that no other server receives it. */
function ownTokenFor(address: string, options: GlobalOptions): string | undefined {
  if (!hasConfig(options)) return undefined;
  const { host, port } = splitHostPort(address);
  const { config } = hostOf(options);
  const isOwn = [config.api.addr].flat().some((one) => {
    const own = splitHostPort(dialable(one));
    const isSameHost = own.host === host || (host === "localhost" && isLoopbackHost(own.host));
    // With port 0, the system chooses the port.
    return isSameHost && (own.port === port || own.port === 0);
  });
  return isOwn && !isApiOpen(config.api) ? adminTokenTarget(options, config) : undefined;
}

function caOptionOf(
  { apiCa }: { readonly apiCa?: string | undefined },
  isHttps: boolean,
): Pick<ApiOptions, "caPem"> {
  if (apiCa === undefined) return isHttps ? { caPem: null } : {};
  try {
    return { caPem: readStrictPem(apiCa) };
  } catch (thrown) {
    throw usageError(`cannot read the API's CA certificate ${apiCa}: ${errorText(thrown)}`, {
      cause: thrown,
    });
  }
}

/** Returns the path of the admin socket, from `--admin-path` or the config file. */
export function adminTarget(options: GlobalOptions): string {
  if (options.adminPath !== undefined) return resolve(options.adminPath);
  return adminPathOf(hostOf(options));
}

/** Returns the state directory, or null if the command does not address the host of a config file. */
export function stateFolderTarget(options: GlobalOptions): string | null {
  const isOfConfig = options.adminPath === undefined && hasConfig(options);
  return isOfConfig ? hostOf(options).stateFolder : null;
}

/** Returns the path of the database, from `--db-path` or the config file. */
export function databaseTarget(options: GlobalOptions): string {
  return options.dbPath === undefined ? hostOf(options).config.db.path : resolve(options.dbPath);
}

/**
 * Returns the subscriptions directory: `db.subscriptions_path`, or `subscriptions` next to the
 * database.
 */
export function subscriptionsFolder(options: GlobalOptions): string {
  const defaultPath = join(dirname(databaseTarget(options)), "subscriptions");
  if (options.dbPath !== undefined) return defaultPath;
  return configOf(options).db.subscriptions_path ?? defaultPath;
}

/** Returns the configured cluster ID, or null if there is no config file. */
export function clusterIdTarget(options: GlobalOptions): number | null {
  return hasConfig(options) ? configOf(options).gossip.cluster_id : null;
}

/** Returns the ID of this host's row in `nodes`, or null if the host does not publish one. */
export function nodeTarget(options: GlobalOptions): string | null {
  if (!hasConfig(options)) return null;
  const { node, publish_node: hasRow } = hostOf(options).config.replica;
  return hasRow === false ? null : node;
}

/** Returns the `[sites]` section, which is empty if there is no config file. */
export function siteDefaultsTarget(options: GlobalOptions): PatinaConfig["sites"] {
  return hasConfig(options) ? hostOf(options).config.sites : configSchemas().sitesSection.parse({});
}

/** Returns the `[gossip]` section of the config file. */
export function gossipTarget(options: GlobalOptions): PatinaConfig["gossip"] {
  return hostOf(options).config.gossip;
}

/** Returns the `[consul]` section, the node name and the log level. */
export function consulTarget(options: GlobalOptions): {
  readonly consul: PatinaConfig["consul"];
  readonly node: string;
  readonly level: string;
} {
  const { consul, replica, log } = configOf(options);
  return { consul, node: replica.node, level: log.level };
}

/** Returns the config's warnings about one key. Empty if the command addresses no host of a config file. */
export function configWarningsAbout(key: string, options: GlobalOptions): string[] {
  if (options.adminPath !== undefined || !hasConfig(options)) return [];
  const file = configFileOf(options);
  if (findValidatedConfig(file)?.isSet(key) === false) return [];
  const { warnings } = configSchemas().loadConfig({
    file,
    environment: process.env,
    mode: "agent",
  });
  return warnings.filter((line) => line.includes(` ${key}: `));
}

/**
 * Returns the checkpoint location: the command's argument, or else `checkpoints.target`. Throws
 * `USAGE` if neither is set.
 */
export function checkpointsTarget(
  text: string | undefined,
  options: GlobalOptions,
): { readonly place: string; readonly config: CheckpointsConfig } {
  const config = hasConfig(options)
    ? configOf(options).checkpoints
    : configSchemas().checkpointsSection.parse({});
  const place = text ?? config.target;
  if (place !== undefined) return { place, config };
  const key = options.global === true ? "global.checkpoints.target" : "checkpoints.target";
  throw usageError(
    "no checkpoint location given; specify a file, a directory or s3://bucket/prefix, or" +
      ` set ${key}`,
  );
}

/**
 * Returns true if the command should load a config file. A file given with `--config` always
 * counts, so a missing one is an error.
 */
function hasConfig(options: GlobalOptions): boolean {
  return options.config !== undefined || options.global === true || hasDefaultConfig();
}

/** Returns the config and the state directory. It validates the file only if the host has not done so. */
function hostOf(options: GlobalOptions): Pick<EffectiveConfig, "config" | "stateFolder"> {
  const validated = options.global === true ? null : findValidatedConfig(configFileOf(options));
  if (validated !== null) return validated;
  const config = configOf(options);
  return { config, stateFolder: configSchemas().stateFolderOf(config) };
}

export function configOf(options: GlobalOptions): PatinaConfig {
  const { loadConfig, globalReplicaConfig, stateFolderOf } = configSchemas();
  const file = configFileOf(options);
  const { config } = loadConfig({ file, environment: process.env, mode: "agent" });
  if (options.global !== true) return config;
  if (config.global !== undefined) return globalReplicaConfig(config, stateFolderOf(config));
  throw usageError(
    `${file} has no [global] section; only edges that run one cluster per region have a` +
      " global replica",
  );
}

/** Replaces a wildcard listen address with the matching loopback address. */
function dialable(addr: string): string {
  const { host, port } = splitHostPort(addr);
  if (host === "0.0.0.0") return joinHostPort("127.0.0.1", port);
  return host === "::" ? joinHostPort("::1", port) : addr;
}

const DEFAULT_API = "127.0.0.1:8081";
