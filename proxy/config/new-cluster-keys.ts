/**
 * Lists the config keys that each joining host inherits from its signer. The signer also sends default values,
 * and `patina init` stores them in the CA directory, because hosts of 0.8 have other defaults.
 */
import type { PatinaConfig } from "./config.ts";

/** Config values by their dotted keys. */
export type InheritedKeys = Readonly<Record<string, string | boolean>>;

/** The values are the defaults in the schema. */
export const NEW_CLUSTER_KEYS: InheritedKeys = {
  "local_services.tcp_connect_as": "remote",
  "local_services.token_containers": "own",
  "local_services.token_ports": "granted",
  "sites.limit_profile": "relaxed",
};

/** Returns the values that a config has for these keys. */
export function inheritedKeysOf(config: PatinaConfig): InheritedKeys {
  const entries = Object.keys(NEW_CLUSTER_KEYS).flatMap((key) => {
    const value = key
      .split(".")
      .reduce<unknown>((table, name) => (table as Record<string, unknown>)?.[name], config);
    return typeof value === "string" || typeof value === "boolean" ? [[key, value] as const] : [];
  });
  return Object.fromEntries(entries);
}
