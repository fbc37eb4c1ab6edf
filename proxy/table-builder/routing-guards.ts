/**
 * Converts the `machine_networks` and `owner_writes_only` settings of `[routing]`, the "guards"
 * that exclude untrusted rows from routing, into the forms that the routing table and its snapshot
 * file need.
 */
import type { RoutingConfig } from "../config/routing-section.ts";
import { addressTest } from "../sockets/address-list.ts";
import { clientAddress } from "../sockets/core/client-address.ts";

/**
 * Returns a predicate that accepts the IP addresses in `machine_networks`, or undefined if every
 * address is allowed.
 */
export function machineHostTest({
  machine_networks: networks,
}: RoutingConfig): ((host: string) => boolean) | undefined {
  if (networks === undefined) return undefined;
  // `::/0` contains the IPv4-mapped addresses, but an operator who writes it means IPv6 only.
  const isIpv6Only = (network: string): boolean =>
    network.includes(":") && Number(network.split("/")[1]) < MAPPED_PREFIX_BITS;
  const ipv4 = addressTest(networks.filter((network) => !isIpv6Only(network)));
  const ipv6 = addressTest(networks);
  return (host) => (clientAddress(host).includes(":") ? ipv6 : ipv4)?.(host) === true;
}

/**
 * Returns a key that is equal for two configs only if their guards (`machine_networks` and
 * `owner_writes_only`) accept the same rows. Returns undefined if no guard is enabled.
 */
export function guardsKey(routing: RoutingConfig): string | undefined {
  const networks = routing.machine_networks?.toSorted() ?? [];
  return [...networks, ...(routing.owner_writes_only ? ["owner"] : [])].join(" ") || undefined;
}

const MAPPED_PREFIX_BITS = 96;
