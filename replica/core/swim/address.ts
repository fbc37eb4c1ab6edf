/**
 * Converts socket addresses between their canonical string and their octets.
 *
 * Each address has exactly one canonical string, so that strings can be compared and used as map
 * keys. IPv4 uses dotted decimal. IPv6 is in brackets and follows RFC 5952: lower case, no leading
 * zeros, the first longest run of two or more zero groups compressed, and IPv4-mapped addresses in
 * mixed notation. Scope IDs are rejected, because the wire format cannot carry them.
 */
import { assert } from "#base/errors.ts";
import { addressText, ipv4Bytes, ipv6Bytes } from "#base/net/ip-address.ts";
import { failure, type Result, success } from "#base/result.ts";
import type { Address } from "../../types.ts";

/** A parsed socket address. `octets` has 4 or 16 bytes. */
interface SocketAddress {
  readonly octets: Uint8Array;
  readonly port: number;
}

/** Error for a string that is not a valid socket address. */
interface AddressError {
  readonly kind: "badAddress";
  readonly text: string;
}

/** Parses an IP address with a port. The string does not need to be canonical. */
export function parseAddress(text: string): Result<SocketAddress, AddressError> {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([0-9.]+)):([0-9]{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (match === null || port > 65_535) return failure({ kind: "badAddress", text });
  const octets = match[1] === undefined ? ipv4Bytes(match[2] ?? "") : ipv6Bytes(match[1]);
  if (octets === null) return failure({ kind: "badAddress", text });
  return success({ octets, port });
}

/** Returns the canonical string of a socket address. */
export function formatAddress(address: SocketAddress): Address {
  const { octets, port } = address;
  assert(octets.length === 4 || octets.length === 16, "an IP address has 4 or 16 octets");
  const text = addressText(octets);
  if (octets.length === 4) return `${text}:${port}`;
  // `addressText` prints an IPv4-mapped address as IPv4, but the wire format distinguishes the two.
  return text.includes(":") ? `[${text}]:${port}` : `[::ffff:${text}]:${port}`;
}

/** Converts any valid socket address string to its canonical form. */
export function canonicalAddress(text: string): Result<Address, AddressError> {
  const parsed = parseAddress(text);
  return parsed.ok ? success(formatAddress(parsed.value)) : parsed;
}
