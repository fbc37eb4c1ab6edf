/** Detects a joining host that has no IP version in common with its signer or its cluster. */
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import { isLoopbackHost, splitHostPort } from "#base/net/host-port.ts";
import { chooseHost } from "#replica/driver/advertised-host.ts";
import { Rejection } from "./protocol.ts";

/** Rejects a new member that could gossip with no other. It may still try a signer's other addresses. */
export function versionObstacle(ip: string, members: readonly string[]): Rejection | null {
  const versions = members.map((address) => isIP(splitHostPort(address).host));
  if (versions.length === 0 || versions.includes(isIP(ip))) return null;
  const text = `this host's address ${ip} is IPv${isIP(ip)}, but the members use IPv${versions[0]}`;
  return new Rejection(422, `${text}; ${RULE}`);
}

/** Returns why this host cannot connect to an address of that IP version, or null if it can. */
export function describeVersionMismatch(
  address: string,
  localAddress: string | undefined,
  interfaces = networkInterfaces(),
): string | null {
  const { host } = splitHostPort(address);
  const own = localAddress
    ? [localAddress]
    : ["0.0.0.0", "::"]
        .map((any) => chooseHost(any, interfaces))
        .filter((ip) => !isLoopbackHost(ip));
  const versions = own.map((ip) => isIP(ip));
  if (isIP(host) === 0 || versions.length === 0 || versions.includes(isIP(host))) return null;
  if (isLoopbackHost(host) && !localAddress) return null;
  return `it has an IPv${isIP(host)} address, but this host uses only IPv${versions[0]}; ${RULE}`;
}

const RULE = "all hosts of a cluster need an IP version in common";
