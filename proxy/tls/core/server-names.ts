/**
 * Matches the server name that a client requests (SNI) to a certificate. An exact match wins over a
 * wildcard, and `*` matches exactly one label (RFC 9110 section 4.3.4) of a name that is not an IP address.
 */
import { ipv4Bytes } from "#base/net/ip-address.ts";
import { clientAddress } from "../../sockets/core/client-address.ts";

/**
 * A lookup table whose keys are host names such as `a.example` or wildcards such as `*.example`.
 */
export class ServerNames<Value> {
  readonly #valueByName: ReadonlyMap<string, Value>;

  /** The keys must be normalized with `plainName`. */
  constructor(valueByName: ReadonlyMap<string, Value>) {
    this.#valueByName = valueByName;
  }

  /** Returns the value for a name or an IP address, with or without brackets, or null if nothing matches. */
  find(name: string): Value | null {
    const key = plainName(name.startsWith("[") ? name.slice(1, -1) : name);
    const exact = this.#valueByName.get(key);
    if (exact !== undefined) return exact;
    const wildcard = wildcardFor(key);
    return wildcard === null ? null : (this.#valueByName.get(wildcard) ?? null);
  }
}

/** Returns the wildcard that covers a normalized name, or null if there is none. */
export function wildcardFor(name: string): string | null {
  const dot = name.indexOf(".");
  return dot <= 0 || ipv4Bytes(name) !== null ? null : `*${name.slice(dot)}`;
}

/** Puts an IPv6 address in brackets, as in a published hostname. Returns any other name unchanged. */
export function publishedForm(name: string): string {
  return name.includes(":") && !name.startsWith("[") ? `[${name}]` : name;
}

/** Normalizes a host name for comparison: lower case and without a trailing dot. */
export function plainName(name: string): string {
  const lower = name.toLowerCase();
  return lower.endsWith(".") ? lower.slice(0, -1) : lower;
}

/** Returns false for a normalized server name that could be another kind of routing table key. */
export function isHostname(name: string): boolean {
  return /^[a-z0-9_-][a-z0-9._-]{0,252}$/.test(name);
}

/**
 * Returns the DNS names and IP addresses in Node's `subjectAltName` format, `DNS:a.example, IP
 * Address:...`. Quoted entries need no special handling, because no client can request such a name.
 */
export function namesIn(subjectAltName: string): string[] {
  return subjectAltName.split(", ").flatMap((entry) => {
    if (entry.startsWith(DNS)) return [plainName(entry.slice(DNS.length))];
    return entry.startsWith(IP) ? [clientAddress(entry.slice(IP.length))] : [];
  });
}

const DNS = "DNS:";
const IP = "IP Address:";
