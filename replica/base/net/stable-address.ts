/**
 * Finds the IPv6 addresses of this host that last. With privacy extensions (RFC 8981), Linux lists a temporary
 * address first and uses it as the source of new connections, but replaces it daily and at every boot.
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { isIP, SocketAddress } from "node:net";

export interface Ipv6Address {
  readonly ip: string;
  /** Identifies the interface and the first 64 bits. */
  readonly subnet: string;
  /** The kernel's `IFA_F_*` flags. */
  readonly flags: number;
}

/** Lists this host's IPv6 addresses from the text of `/proc/net/if_inet6`, which is absent without IPv6. */
export function listIpv6Addresses(
  text = existsSync(ADDRESS_FILE) ? readFileSync(ADDRESS_FILE, "latin1") : "",
): Ipv6Address[] {
  const lines = text.matchAll(/^([0-9a-f]{32}) (\w+) \w+ \w+ (\w+) /gm);
  return [...lines].map(([, digits = "", index, flags = ""]) => ({
    ip: new SocketAddress({ address: digits.replaceAll(/.{4}(?=.)/g, "$&:"), family: "ipv6" })
      .address,
    subnet: `${index} ${digits.slice(0, 16)}`,
    flags: Number.parseInt(flags, 16),
  }));
}

/** Returns whether an address is temporary, deprecated, or has not passed duplicate address detection. */
export function isUnstable(ip: string, addresses: readonly Ipv6Address[]): boolean {
  return addresses.some((one) => one.ip === ip && (one.flags & UNSTABLE_FLAGS) !== 0);
}

/** Returns the stable address in the subnet of an unstable one. Otherwise, returns `ip`. */
export function stableAddressOf(ip: string, addresses: readonly Ipv6Address[]): string {
  if (!isUnstable(ip, addresses)) return ip;
  const { subnet } = addresses.find((one) => one.ip === ip) ?? {};
  const stable = addresses.filter((one) => one.subnet === subnet && !(one.flags & UNSTABLE_FLAGS));
  return (stable.find(({ flags }) => flags & IFA_F_PERMANENT) ?? stable[0])?.ip ?? ip;
}

/** Returns the local IP address that routes to `place`, and prefers a stable one. It sends nothing. */
export async function sourceIpFor(place: { host: string; port: number }): Promise<string> {
  await using socket = createSocket(isIP(place.host) === 6 ? "udp6" : "udp4");
  socket.connect(place.port, place.host);
  await once(socket, "connect");
  return stableAddressOf(socket.address().address, listIpv6Addresses());
}

/**
 * Returns the `localAddress` for a connection whose peer records or checks this host's address, or undefined
 * if the operating system can choose it. Rejects like a TCP connect if there is no route.
 */
export async function stableSourceFor(place: {
  host: string;
  port: number;
}): Promise<string | undefined> {
  if (isIP(place.host) !== 6) return undefined;
  const hasTemporary = listIpv6Addresses().some(({ flags }) => flags & IFA_F_TEMPORARY);
  return hasTemporary ? await sourceIpFor(place) : undefined;
}

const ADDRESS_FILE = "/proc/net/if_inet6";
// These values are from `linux/if_addr.h`.
const IFA_F_TEMPORARY = 0x01;
const IFA_F_DADFAILED = 0x08;
const IFA_F_DEPRECATED = 0x20;
const IFA_F_TENTATIVE = 0x40;
const IFA_F_PERMANENT = 0x80;
const UNSTABLE_FLAGS = IFA_F_TEMPORARY | IFA_F_DADFAILED | IFA_F_DEPRECATED | IFA_F_TENTATIVE;
