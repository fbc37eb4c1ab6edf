/** Chooses and checks the IP address of a new host. */
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import { lacksAddress } from "#base/net/own-address.ts";
import { isPrivate } from "#base/net/private-networks.ts";
import { usageError } from "../errors.ts";
import { chooseHost } from "#replica/driver/advertised-host.ts";
import { remark } from "../terminal/output.ts";
import { ipFlag } from "./host-files.ts";

interface AddressFlags {
  readonly addr?: string | undefined;
  readonly externalAddr?: string | undefined;
}

/** Returns the address to listen on. It has the IP version of `like` if given, and otherwise prefers IPv4. */
export function defaultIp(like?: string, interfaces = networkInterfaces()): string {
  const outward = Object.entries(interfaces).filter(([name]) => !GUEST_BRIDGE.test(name));
  const candidates = [Object.fromEntries(outward), interfaces]
    .flatMap((some) => [chooseHost("0.0.0.0", some), chooseHost("::", some)])
    .filter((ip) => ip !== "127.0.0.1" && ip !== "::1");
  const isAlike = (ip: string): boolean => ip.includes(":") === like?.includes(":");
  return candidates.find(isAlike) ?? candidates[0] ?? "127.0.0.1";
}

/** Returns whether an address is public but on none of this host's interfaces, as with one-to-one NAT. */
export async function isTranslated(ip: string): Promise<boolean> {
  return !isPrivate(ip) && (await lacksAddress(ip));
}

/**
 * Treats a translated `--addr` as `--external-addr`, and throws `USAGE` for any other that the host lacks.
 * `configuredIp` is exempt, because it may appear later during a boot.
 */
export async function withUsableAddress<Flags extends AddressFlags>(
  flags: Flags,
  configuredIp?: string,
): Promise<Flags> {
  if (flags.addr === undefined) return flags;
  const ip = ipFlag("--addr", flags.addr);
  if (ip === configuredIp || !(await lacksAddress(ip))) return flags;
  if (isPrivate(ip) || flags.externalAddr !== undefined) {
    const fix = "if a NAT forwards it to this host, pass it with --external-addr instead";
    throw usageError(`--addr ${ip}: this host has no such address; ${fix}`);
  }
  remark(`No interface has the address ${ip}, so it is used as --external-addr, for a NAT.`);
  return { ...flags, addr: undefined, externalAddr: ip };
}

/** Throws `USAGE` unless both addresses have the same IP version. */
export function requireSameVersion(local: string, external: string): void {
  if (isIP(local) === isIP(external)) return;
  const text = `the external address ${external} needs a local IPv${isIP(external)} address`;
  throw usageError(`${text}, but this host would listen on ${local}`);
}

/** Matches the bridges of containers and virtual machines, which other hosts cannot reach. */
const GUEST_BRIDGE = /^(?:docker|podman|cni|virbr|lx[cd]br|br-[0-9a-f]{12}$)/;
