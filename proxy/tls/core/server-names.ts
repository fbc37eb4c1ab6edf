/**
 * Matches the server name that a client requests (SNI) to a certificate. An exact match wins over a
 * wildcard, and `*` matches exactly one label (RFC 9110 section 4.3.4).
 */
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

  /** Returns the value for a name sent by a client, or null if nothing matches. */
  find(name: string): Value | null {
    const key = plainName(name);
    const exact = this.#valueByName.get(key);
    if (exact !== undefined) return exact;
    const dot = key.indexOf(".");
    if (dot <= 0) return null;
    return this.#valueByName.get(`*${key.slice(dot)}`) ?? null;
  }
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
