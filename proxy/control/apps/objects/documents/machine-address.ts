/**
 * Validates service addresses. An address must identify a single host that edges can connect to.
 */
import { isIP } from "node:net";
import { NetworkSet } from "#base/net/network-set.ts";

/** Returns whether `address` is an IP address with a port: `192.0.2.1:80`, `[2001:db8::1]:80`. */
export function isDialable(address: string): boolean {
  // A zone ID (`%eth0`) is rejected because it is only meaningful on the host that published it.
  const match = /^(?:\[([^\]%]+)\]|([^:]+)):(\d{1,5})$/.exec(address);
  const port = Number(match?.[3]);
  if (!match || !(port >= 1 && port <= 65_535)) return false;
  return match[1] === undefined ? isIP(match[2] ?? "") === 4 : isIP(match[1]) === 6;
}

/** Returns whether an `IP:port` address identifies the same single machine from every host. */
export function isOneMachine(address: string): boolean {
  return !NO_MACHINES.has(hostOf(address));
}

/**
 * Returns whether an agent may send health checks to `address`. This excludes 169.254.0.0/16, where
 * cloud metadata services expose a host's credentials.
 */
export function isOpenToChecks(address: string): boolean {
  return isDialable(address) && isOneMachine(address) && !LINK_LOCAL.has(hostOf(address));
}

function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(":")).replace(/^\[|\]$/g, "");
}

const LINK_LOCAL = new NetworkSet(["169.254.0.0/16"]);
/**
 * Addresses that do not identify one remote machine (RFC 6890): "this network", which would make an
 * edge connect to itself, multicast, broadcast and IPv6 link-local.
 */
const NO_MACHINES = new NetworkSet([
  "0.0.0.0/8",
  "224.0.0.0/4",
  "255.255.255.255",
  "::",
  "ff00::/8",
  "fe80::/10",
]);
