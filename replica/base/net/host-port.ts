/**
 * Helpers for `host:port` strings such as `192.0.2.1:8787`, `[2001:db8::1]:8787` and `name:8787`.
 */

export const HOST_PORT = /^(?:\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):\d{1,5}$/;
/** TCP and UDP have 16 bits for a port. */
export const PORT_MAX = 65_535;

/**
 * Splits an already validated address into host and port, removing the brackets of an IPv6 host.
 */
export function splitHostPort(text: string): { host: string; port: number } {
  const colon = text.lastIndexOf(":");
  const host = text.slice(0, colon);
  return {
    host: host.startsWith("[") ? host.slice(1, -1) : host,
    port: Number(text.slice(colon + 1)),
  };
}

/** Joins a host and a port, with brackets around an IPv6 host. */
export function joinHostPort(host: string, port: number): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Characters other than letters and digits that are allowed in a request's host (RFC 3986,
 * `reg-name`).
 */
export const HOST_MARKS = "-._~%!$&'()*+,;=";

/**
 * Converts a request's host to the form in which hostnames are stored: lower case, without a port
 * or trailing dot.
 */
export function normaliseHost(host: string): string {
  let end = host.length;
  const colon = host.lastIndexOf(":");
  if (colon > host.lastIndexOf("]")) end = colon;
  if (end > 0 && host.charCodeAt(end - 1) === 0x2e) end--;
  return host.slice(0, end).toLowerCase();
}

/**
 * Returns whether a host is `localhost` or a loopback address. A name such as `127.example` is
 * neither.
 */
export function isLoopbackHost(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(?:\.\d{1,3}){3}$/.test(host);
}

/** Returns whether a connection to a canonical IP address goes to loopback, as one to a wildcard does too. */
export function leadsToLoopback(ip: string): boolean {
  return ip.startsWith("127.") || ip === "::1" || ip === "0.0.0.0" || ip === "::";
}
