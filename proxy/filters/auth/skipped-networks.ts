/**
 * Exempts client addresses from authentication. The setting is not an access rule, because an edge that
 * ignores it authenticates every client. App tokens must never be allowed to change it.
 */
import { NetworkSet } from "#base/net/network-set.ts";
import { networks } from "#model/settings/network-setting.ts";
import type { ValueReader } from "#model/settings/setting-values.ts";

const COUNT_MAX = 1_000;

export const skippedNetworks: ValueReader<readonly string[]> = {
  jsonSchema: networks.jsonSchema,
  allowed: `${networks.allowed}; at most ${COUNT_MAX}`,
  read(written) {
    const list = networks.read(written);
    return list !== undefined && list.length <= COUNT_MAX ? list : undefined;
  },
};

export function skippedSetOf(list: readonly string[] = []): NetworkSet | null {
  return list.length === 0 ? null : new NetworkSet(list);
}

/** Returns the text for `patina explain`. `demand` describes what other clients need. */
export function explainSkip(
  list: readonly string[] | undefined,
  clientAddress: string,
  demand: string,
): string {
  const skipped = skippedSetOf(list);
  if (skipped === null) return demand;
  if (clientAddress === "") return `${demand}; use --client to check auth_skip_networks`;
  return skipped.has(clientAddress) ? `${clientAddress} is in auth_skip_networks` : demand;
}
