/**
 * Chooses the address to advertise to peers when the gossip socket is bound to a wildcard and
 * `gossip.external_addr` is unset.
 *
 * It prefers the first non-loopback interface in the operating system's order. A socket on `::`
 * also accepts IPv4, so an IPv4 address is the fallback. Link-local addresses are skipped, because
 * they are valid on one link only and need a zone ID. Temporary IPv6 addresses come last.
 */
import { networkInterfaces } from "node:os";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { isUnstable, listIpv6Addresses } from "#base/net/stable-address.ts";
import type { Logger } from "#base/logger.ts";
import type { GossipConfig } from "../config.ts";
import { STANDALONE_ADDRESS } from "../types.ts";

/**
 * Returns the config with `external_addr` filled in if needed. Its port is that of `addr` and may
 * be 0.
 */
export function withExternalAddress(gossip: GossipConfig, log: Logger): GossipConfig {
  if (gossip.standalone) return { ...gossip, external_addr: STANDALONE_ADDRESS, bootstrap: [] };
  const { host, port } = splitHostPort(gossip.addr);
  if (!isWildcard(host) || gossip.external_addr !== undefined) return gossip;
  const chosen = chooseHost(host, networkInterfaces());
  log.warn?.(
    "gossip-address-chosen",
    `gossip.addr is a wildcard, so this replica advertises the local address ${chosen} to` +
      " its peers; set gossip.external_addr to use another",
    { host: chosen },
  );
  return { ...gossip, external_addr: joinHostPort(chosen, port) };
}

/** Returns whether `host` is the IPv4 or IPv6 wildcard address. */
export function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}

/** Returns a local IP address for a wildcard, or the loopback address if there is no other. */
export function chooseHost(
  wildcard: string,
  interfaces: ReturnType<typeof networkInterfaces>,
  ipv6 = listIpv6Addresses(),
): string {
  const outward = Object.values(interfaces)
    .flatMap((addresses) => addresses ?? [])
    .filter(({ internal, address }) => !internal && !LINK_LOCAL.test(address))
    .sort(
      (one, other) =>
        Number(isUnstable(one.address, ipv6)) - Number(isUnstable(other.address, ipv6)),
    );
  const first = (family: string): string | undefined =>
    outward.find((one) => one.family === family)?.address;
  if (wildcard === "0.0.0.0") return first("IPv4") ?? "127.0.0.1";
  return first("IPv6") ?? first("IPv4") ?? "::1";
}

/** Link-local addresses: `fe80::/10` and `169.254.0.0/16`. */
const LINK_LOCAL = /^(?:fe[89ab][0-9a-f]:|169\.254\.)/i;
