/** Lists the sockets that `[proxy.tcp]` configures. Edge processes use it without loading the schema. */
import { splitHostPort } from "#base/net/host-port.ts";
import type { Place } from "#routing/types.ts";

export interface TcpAddresses {
  readonly ports: readonly (number | string)[];
  readonly host: string;
  readonly postgres_addr?: string | undefined;
}

/**
 * Returns the addresses in the order in which the supervisor passes their sockets: the claimable ports,
 * and then the PostgreSQL listener. A config that an earlier version has saved has no `tcp`.
 */
export function tcpPlacesOf({ tcp }: { readonly tcp?: TcpAddresses | undefined }): Place[] {
  if (tcp === undefined) return [];
  const places = expandPorts(tcp.ports).map((port) => ({ host: tcp.host, port }));
  return tcp.postgres_addr === undefined ? places : [...places, splitHostPort(tcp.postgres_addr)];
}

/** Returns each port of the ranges once. An invalid range has none, and 0 means any free port. */
export function expandPorts(ranges: readonly (number | string)[]): number[] {
  const ports = new Set<number>();
  for (const range of ranges) {
    const [, from, to = from] = /^(\d{1,5})(?:-(\d{1,5}))?$/.exec(String(range)) ?? [];
    const [first, last] = [Number(from), Number(to)];
    if (last > 65_535 || (first === 0 && last > 0)) continue;
    for (let port = first; port <= last; port += 1) ports.add(port);
  }
  return [...ports];
}
