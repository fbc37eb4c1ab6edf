/**
 * Converts the config object of an embedded Patina to TOML. Listeners that it does not configure
 * use free ports on 127.0.0.1.
 */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { hostname } from "node:os";
import { join } from "node:path";
import { stringify } from "smol-toml";

/** A config as an object: sections by name, each with the keys described in docs/reference/config.md. */
export type LibraryConfig = Readonly<Record<string, Readonly<Record<string, unknown>>>>;

/**
 * Fills in defaults that make Patina reachable only from this host. Gossip is off unless the config
 * sets its address, peers or protection, because any local user could join a plaintext cluster. `node` is the default node name, needed
 * because several replicas on one host cannot all use the hostname.
 */
export function withLoopback(config: LibraryConfig, node: string): LibraryConfig {
  const { replica = {}, gossip = {}, proxy, api, telemetry } = config;
  const standalone = ["addr", "bootstrap", "plaintext", "tls"].every(
    (key) => gossip[key] === undefined,
  );
  const isLocal = gossip["addr"] === undefined && gossip["tls"] === undefined;
  // Treat a generated name like no name: do not publish a node row, because the replica might join
  // a Corrosion cluster.
  const publish_node = isLocal ? false : gossip["tls"] === undefined || "auto";
  const name = replica["node"] === undefined ? { node, publish_node } : {};
  return {
    ...config,
    replica: { ...name, ...replica },
    gossip: { addr: ANY_PORT, preset: "lan", standalone, ...gossip },
    proxy: { http: ANY_PORT, ...proxy },
    api: { addr: ANY_PORT, ...api },
    telemetry: { prometheus: { addr: ANY_PORT }, ...telemetry },
  };
}

/** Serializes a config as TOML. Throws a `TypeError` for a value that TOML cannot represent. */
export function configText(config: LibraryConfig): string {
  for (const [name, section] of Object.entries(config)) {
    if (section !== undefined) checkValue(section, name);
  }
  return stringify(config);
}

/** Writes a generated config to a directory, which is created if necessary, and returns the file's path. */
export function writeConfigText(directory: string, text: string): string {
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const file = join(directory, CONFIG_NAME);
  // The config may contain a bearer token.
  writeFileSync(file, text, { mode: 0o600 });
  return file;
}

/** Returns a node name that is stable and unique for a directory, with at most 63 characters. */
export function nameOf(place: string): string {
  const hash = createHash("sha256").update(place).digest("hex");
  const suffix = `-${hash.slice(0, 12)}`;
  // An earlier run's name is kept, because the hostname may have changed since.
  const file = join(place, CONFIG_NAME);
  const earlier = existsSync(file) ? readFileSync(file, "utf8") : "";
  const name = new RegExp(`^node = "([\\w.-]+${suffix})"$`, "m").exec(earlier)?.[1];
  return name ?? `${hostname().slice(0, 50)}${suffix}`;
}

/**
 * Throws if `value` is or contains anything but strings, numbers, booleans, arrays and objects.
 * smol-toml would silently omit a null, and its own errors do not name the key.
 */
function checkValue(value: unknown, path: string): void {
  if (Array.isArray(value)) {
    for (const [index, item] of value.entries()) checkValue(item, `${path}[${index}]`);
  } else if (typeof value === "object" && value !== null) {
    for (const [key, item] of Object.entries(value)) {
      if (item !== undefined) checkValue(item, `${path}.${key}`);
    }
  } else if (!["string", "number", "boolean"].includes(typeof value)) {
    throw new TypeError(`config: ${path}: found ${String(value)}; omit the key or give it a value`);
  }
}

const ANY_PORT = "127.0.0.1:0";
/** Not `patina.toml`, to avoid overwriting a user's own config in that directory. */
const CONFIG_NAME = "library.toml";
