/**
 * The stored address of a service that only its own host can connect to:
 *
 *     127.0.0.1:3000 via worker-1@192.0.2.2:8787     other edges use the relay at that endpoint
 *     unix:/run/patina-apps/shop.sock via edge-1     the host has no relay
 *     127.0.0.1:3000 via home-1                      a restricted host is outbound-only, and dials the edges
 *
 * One column holds all parts, so a merge cannot combine the address with another host. Releases up to 0.4
 * cannot parse it, and therefore never connect to it.
 */
import { joinHostPort } from "#base/net/host-port.ts";

export interface ServiceTarget {
  /** `IP:PORT` or `unix:PATH`. */
  readonly address: string;
  /** `HOST` or `HOST@IP:PORT`. Absent if edges connect directly. */
  readonly via?: string;
}

/** An IP address and a port, or the path of a Unix socket and the port 0. */
interface Place {
  readonly host: string;
  readonly port: number;
  readonly sourceIp?: string | undefined;
}

export function splitVia(column: string): ServiceTarget {
  const at = column.indexOf(SEPARATOR);
  if (at < 0) return { address: column };
  return { address: column.slice(0, at), via: column.slice(at + SEPARATOR.length) };
}

export function joinVia({ address, via }: ServiceTarget): string {
  return via === undefined ? address : `${address}${SEPARATOR}${via}`;
}

/** Returns the path of `unix:PATH`, or null unless it is absolute, normalized and fits `sun_path`. */
export function socketPathOf(address: string): string | null {
  const path = SOCKET.exec(address)?.[1];
  return path !== undefined && path.length <= PATH_LENGTH_MAX ? path : null;
}

/** Also accepts the abstract sockets that Patina uses internally, which no row can name. */
export function isSocketPlace({ host, port }: Place): boolean {
  return port === 0 && (host.startsWith("/") || host.startsWith("\0"));
}

/** Returns `IP:PORT` or `unix:PATH`. */
export function placeText(place: Place): string {
  return isSocketPlace(place) ? `unix:${place.host}` : joinHostPort(place.host, place.port);
}

/** Returns the options with which `net.connect` reaches a place. */
export function connectOptionsOf(
  place: Place,
): { host: string; port: number; localAddress?: string } | { readonly path: string } {
  const { host, port, sourceIp } = place;
  if (isSocketPlace(place)) return { path: host };
  return sourceIp === undefined ? { host, port } : { host, port, localAddress: sourceIp };
}

const SEPARATOR = " via ";
const SOCKET = /^unix:((?:\/(?!\.\.?(?:\/|$))[\w.@+=,~-]+)+)$/;
const PATH_LENGTH_MAX = 107;
