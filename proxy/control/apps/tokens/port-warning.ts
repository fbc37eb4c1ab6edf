/** Warns about app tokens that reach every port of a host with a relay, or any container, until the operator has decided. */
import { firstItems } from "#model/conditions/conditions.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";
import type { TokenInfo } from "../../token-info.ts";

/** Returns null if no token is concerned. */
export function portWarningOf(
  tokens: readonly TokenInfo[],
  config: PatinaConfig,
  targets: Pick<LocalTargets, "ownAddresses">,
): string | null {
  if (config.relay.mode === "off" || config.local_services.token_ports !== undefined) return null;
  const names = tokens.flatMap((token) => {
    if (token.scope !== "app" || Date.now() >= (token.expires_at ?? Infinity)) return [];
    const networks = new NetworkSet(token.networks);
    return targets.ownAddresses().some((ip) => networks.has(ip)) ? token.name : [];
  });
  if (names.length === 0) return null;
  return (
    `App tokens can publish every port of ${config.replica.node}, even those that its firewall closes:` +
    ` ${firstItems(names)}. Recreate them with --loopback-port and set local_services.token_ports =` +
    ' "granted", or accept the risk with "all".'
  );
}

/** Returns null unless a token's network includes part of a container bridge. */
export function containerWarningOf(
  tokens: readonly TokenInfo[],
  config: PatinaConfig,
  targets: Pick<LocalTargets, "ownAddresses" | "isOnBridge">,
): string | null {
  if (config.local_services.token_containers !== undefined) return null;
  const names = tokens.flatMap((token) => {
    if (token.scope !== "app" || Date.now() >= (token.expires_at ?? Infinity)) return [];
    const ranges = token.networks.filter((one) => one.includes("/"));
    const networks = new NetworkSet(ranges);
    const samples = [...targets.ownAddresses(), ...ranges.map((one) => one.replace(/\/.*/, ""))];
    return samples.some((ip) => networks.has(ip) && targets.isOnBridge(ip)) ? token.name : [];
  });
  if (names.length === 0) return null;
  return (
    `App tokens can publish any container without a label on ${config.replica.node}, such as another app's` +
    ` database: ${firstItems(names)}. Label their containers with patina.owner and set` +
    ' local_services.token_containers = "own", or accept the risk with "all".'
  );
}
