/** Inspects this host's IP addresses. */
import { createSocket } from "node:dgram";
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";

/**
 * Returns whether a socket cannot bind to `host` because it is an IP address that this host lacks. The list
 * of interfaces cannot show that, because it omits links without a carrier and ignores `ip_nonlocal_bind`.
 */
export async function lacksAddress(host: string): Promise<boolean> {
  if (isIP(host) === 0 || /^(?:127\.|0\.0\.0\.0$|::$)/.test(host)) return false;
  const socket = createSocket(isIP(host) === 6 ? "udp6" : "udp4");
  const error = await new Promise<NodeJS.ErrnoException | null>((resolve) => {
    socket.once("error", resolve).bind(0, host, () => resolve(null));
  });
  socket.close();
  return error?.code === "EADDRNOTAVAIL";
}

/** Returns whether one of this host's interfaces lists an IP address. */
export function isInterfaceAddress(ip: string): boolean {
  return Object.values(networkInterfaces()).some((all) =>
    all?.some(({ address }) => address === ip),
  );
}

/** Returns the listen address for all clients: `::`, which accepts IPv4 too, unless IPv6 is disabled. */
export function wildcardHost(interfaces = networkInterfaces()): string {
  const addresses = Object.values(interfaces).flatMap((all) => all ?? []);
  return addresses.some(({ family }) => family === "IPv6") ? "::" : "0.0.0.0";
}
