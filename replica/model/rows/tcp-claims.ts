/**
 * Defines how TCP services are exposed through `hostnames` rows.
 *
 * A port claim is a row whose hostname is `:PORT`, which no HTTP request can have. A row that leads to a
 * TCP service stores the service's name with a prefix that no service name can have. An edge that does not
 * know the prefix therefore finds no machine for the row.
 */

/** Whether the edge terminates the TLS of a hostname's connections, or forwards it unchanged. */
export const TCP_MODES = ["terminate", "passthrough"] as const;
export type TcpMode = (typeof TCP_MODES)[number];

interface TcpService {
  /** A port claim has no TLS of its own, and is always stored as `terminate`. */
  readonly mode: TcpMode;
  readonly name: string;
}

/** Returns the name under which a port is claimed. */
export function portClaimOf(port: number): string {
  return `:${port}`;
}

export function isPortClaim(name: string): boolean {
  return /^:[1-9]\d{0,4}$/.test(name) && Number(name.slice(1)) <= 65_535;
}

/** Returns whether a service with this protocol receives TCP connections. */
export function isTcpProtocol(protocol: string): boolean {
  return protocol === "tcp" || protocol === "tls";
}

/** Returns the service name that a `hostnames` row stores for a TCP service. */
export function encodeTcpService({ mode, name }: TcpService): string {
  return PREFIX_BY_MODE[mode] + name;
}

/** Reverses `encodeTcpService`. Returns null for the name of an HTTP service. */
export function decodeTcpService(stored: string | null): TcpService | null {
  for (const mode of TCP_MODES) {
    const prefix = PREFIX_BY_MODE[mode];
    if (stored?.startsWith(prefix) === true) return { mode, name: stored.slice(prefix.length) };
  }
  return null;
}

const PREFIX_BY_MODE = { terminate: "tcp@", passthrough: "tls@" } as const;
