/** Parses the app settings that list IP networks. */
import { readNetwork } from "#base/net/network-set.ts";
import type { ValueReader } from "./setting-values.ts";

/** Reads a setting that is an array of networks, or one string with commas or spaces between them. */
export const networks: ValueReader<readonly string[]> = {
  jsonSchema: { type: "array", items: { type: "string" } },
  allowed: 'a list of IP addresses or networks, such as "192.0.2.0/24" or "2001:db8::/32"',
  read: (written) => {
    const items: unknown =
      typeof written === "string" ? written.split(/[,\s]+/).filter(Boolean) : written;
    if (!Array.isArray(items)) return undefined;
    const read = items.map((item) => (typeof item === "string" ? readNetwork(item.trim()) : null));
    return read.every((network) => network !== null) ? [...new Set(read)] : undefined;
  },
};
