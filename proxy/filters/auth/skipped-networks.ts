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
