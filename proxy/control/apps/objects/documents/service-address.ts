/** Parses a service's address as users write it: `IP:port`, `name:port`, `unix:PATH` or an HTTP URL. */
import { isIP } from "node:net";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { addressValue } from "#base/net/network-set.ts";
import { socketPathOf } from "#model/rows/service-via.ts";
import { readHostname } from "./hostname.ts";
import { isDialable } from "./machine-address.ts";

export interface ServiceAddress {
  /** `host:port`, where the host is an IP address or a normalized DNS name. */
  readonly address: string;
  /** The URL's scheme, or null if the address was not a URL. */
  readonly scheme: "http" | "https" | null;
}

/** Describes the input that `readServiceAddress` accepts, for error messages. */
export const SERVICE_ADDRESS_FORM =
  "an IP address or DNS name with a port, as in 192.0.2.1:80, [2001:db8::1]:80 or" +
  " web.internal:80, or an http or https URL without a path, or a Unix socket, as in unix:/run/patina-apps/web.sock";

/** Returns null if the text is not a valid address. */
export function readServiceAddress(text: string): ServiceAddress | null {
  if (isDialable(text) || socketPathOf(text) !== null) return { address: text, scheme: null };
  const [, prefix, host = "", given, slash] = ADDRESS.exec(text) ?? [];
  const scheme = prefix === undefined ? null : prefix.length === 4 ? "http" : "https";
  if (scheme === null && (given === undefined || slash !== undefined)) return null;
  const port = Number(given ?? (scheme === "http" ? 80 : 443));
  if (port < 1 || port > 65_535) return null;
  if (isDialable(`${host}:${port}`)) return { address: `${host}:${port}`, scheme };
  const name = readHostname(host) ?? "";
  // Resolvers treat names such as `127.1` and `0x7f000001` as IP addresses.
  if (!DNS_NAME.test(name) || /(?:^|\.)(?:\d+|0x[\da-f]*)$/.test(name)) return null;
  // A trailing dot stays, because it turns off the resolver's search domains.
  return { address: `${name}${host.endsWith(".") ? "." : ""}:${port}`, scheme };
}

/** Expands the short forms of a backend, which are a bare port and the spellings of Caddy and Docker. */
export function expandBackend(text: string): { address: string; protocol?: "h2c" } {
  const address = text
    .replace(/^h2c:\/\/(?=unix[:/]|:?\d+$)/i, "")
    .replace(/^h2c:\/\//i, "http://")
    .replace(/^unix(?::\/)?\/\//, "unix:/")
    .replace(/^:?(\d+)$/, "localhost:$1");
  return { address, ...(/^h2c:\/\//i.test(text) && { protocol: "h2c" }) };
}

/** Returns whether the host of a parsed address is a DNS name. */
export function isNamed(address: string): boolean {
  return socketPathOf(address) === null && isIP(splitHostPort(address).host) === 0;
}

/** Returns whether a service sees every connection as local, whichever source address Patina prefers. */
export function hasOneSource(address: string): boolean {
  return socketPathOf(address) !== null || addressValue(splitHostPort(address).host) === 1n;
}

/** Returns the field that preserves the DNS name of a TLS service after its address has been resolved. */
export function serverNameOf(
  { address, scheme }: ServiceAddress,
  protocol: string | undefined,
): { serverName?: string } {
  if (HTTP_PROTOCOLS.get(protocol ?? scheme ?? "")?.isTls !== true || !isNamed(address)) return {};
  return { serverName: splitHostPort(address).host.replace(/\.$/, "") };
}

const ADDRESS = /^(?:(https?):\/\/)?(\[[^\]]*\]|[^:/]{1,254})(?::(\d{1,5}))?(\/)?$/i;
const DNS_NAME = /^\w[\w-]{0,62}(?:\.[\w-]{1,63})*$/;
