/**
 * Lists the safer defaults that only new clusters get, because they could break an existing one. `patina init`
 * writes them to the config and to the CA directory, and each host that joins inherits them from its signer.
 */
import type { PatinaConfig } from "./config.ts";

/** Config values by their dotted keys. */
export type InheritedKeys = Readonly<Record<string, string | boolean>>;

/** The schema must leave each of these keys unset by default, with the behaviour of earlier versions. */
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
