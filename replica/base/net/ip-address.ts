/**
 * Converts IP addresses between strings and bytes. Each address has one canonical string: dotted
 * decimal for IPv4, including IPv4-mapped addresses (`::ffff:192.0.2.1`), and the RFC 5952 form for
 * IPv6.
 *
 * These functions run several times for each connection to a dual-stack listener, so they parse in
 * a single pass and avoid creating substrings.
 */

/**
 * Formats an address given as 4 or 16 bytes in network order. An IPv4-mapped address is formatted
 * as IPv4.
 */
export function addressText(bytes: Uint8Array): string {
  if (bytes.length === 4) return ipv4Text(bytes, 0);
  if (MAPPED.every((byte, at) => byte === bytes[at])) return ipv4Text(bytes, MAPPED.length);
  let gapStart = 0;
  let gapEnd = 0;
  for (let start = 0, end = 1; end <= GROUPS; end += 1) {
    if (groupAt(bytes, end - 1) !== 0) start = end;
    else if (end - start > gapEnd - gapStart) {
      gapStart = start;
      gapEnd = end;
    }
  }
  if (gapEnd - gapStart < 2) return groupsText(bytes, 0, GROUPS);
  return `${groupsText(bytes, 0, gapStart)}::${groupsText(bytes, gapEnd, GROUPS)}`;
}

/** Formats the groups `start..end` of an IPv6 address without `::` compression. */
export function groupsText(bytes: Uint8Array, start: number, end: number): string {
  let text = "";
  for (let group = start; group < end; group += 1) {
    const value = groupAt(bytes, group);
    if (group > start) text += ":";
    for (let shift = 12; shift >= 0; shift -= 4) {
      if (value >> shift !== 0 || shift === 0) text += HEX_DIGITS.charAt((value >> shift) & 0xf);
    }
  }
  return text;
}

/**
 * Parses an IPv6 address into 16 bytes, ignoring any zone. Returns null if the address is invalid.
 */
export function ipv6Bytes(text: string): Uint8Array | null {
  const zoneAt = text.indexOf("%");
  if (zoneAt >= 0 && !ZONE.test(text)) return null;
  const end = zoneAt < 0 ? text.length : zoneAt;
  const bytes = new Uint8Array(16);
  let filled = 0;
  let gapAt = text.startsWith("::") ? 0 : -1;
  for (let at = gapAt === 0 ? 2 : 0; at < end;) {
    const start = at;
    let value = 0;
    for (let digit; at - start < 4 && (digit = digitAt(text, at)) >= 0; at += 1)
      value = value * 16 + digit;
    if (at === start || filled === 16) return null;
    if (text[at] === ".") {
      const ipv4 = filled > 12 ? null : ipv4Bytes(text.slice(start, end));
      if (ipv4 === null) return null;
      for (const byte of ipv4) bytes[filled++] = byte;
      break;
    }
    bytes[filled++] = value >> 8;
    bytes[filled++] = value & 0xff;
    if (at === end) break;
    if (text[at++] !== ":" || at === end) return null;
    if (text[at] !== ":") continue;
    if (gapAt >= 0) return null;
    gapAt = filled;
    at += 1;
  }
  if (gapAt < 0) return filled === 16 ? bytes : null;
  if (filled === 16) return null;
  const gapEnd = gapAt + 16 - filled;
  return bytes.copyWithin(gapEnd, gapAt, filled).fill(0, gapAt, gapEnd);
}

/**
 * Parses an IPv4 address into 4 bytes. Returns null if the address is invalid or has leading zeros.
 */
export function ipv4Bytes(text: string): Uint8Array | null {
  if (!IPV4.test(text)) return null;
  const bytes = new Uint8Array(4);
  for (let at = 0, filled = 0; at < text.length; at += 1) {
    if (text[at] === ".") filled += 1;
    else bytes[filled] = (bytes[filled] as number) * 10 + digitAt(text, at);
  }
  return bytes;
}

/** Returns the key that identifies a client: its IPv4 address or its IPv6 /64 prefix. */
export function clientOf(address: string): string {
  const bytes = address.includes(":") ? ipv6Bytes(address) : null;
  if (bytes === null) return address;
  const plain = addressText(bytes);
  return !plain.includes(":") || plain.startsWith(NAT64)
    ? plain
    : `${groupsText(bytes, 0, 4)}::/64`;
}

function ipv4Text(bytes: Uint8Array, at: number): string {
  return `${bytes[at]}.${bytes[at + 1]}.${bytes[at + 2]}.${bytes[at + 3]}`;
}

function groupAt(bytes: Uint8Array, group: number): number {
  return (bytes[group * 2] as number) * 256 + (bytes[group * 2 + 1] as number);
}

/**
 * Returns the value of the hexadecimal digit at `at`, or -1 for any other character or past the
 * end.
 */
function digitAt(text: string, at: number): number {
  const code = at < text.length ? text.charCodeAt(at) : 0;
  if (code >= 0x30 && code <= 0x39) return code - 0x30;
  const lower = code | 0x20;
  return lower >= 0x61 && lower <= 0x66 ? lower - 0x61 + 10 : -1;
}

/** The NAT64 prefix (RFC 6052). Each address in it is a separate IPv4 client. */
const NAT64 = "64:ff9b::";
const GROUPS = 8;
const HEX_DIGITS = "0123456789abcdef";
const ZONE = /^[^%]*%.+$/;
const IPV4 = /^(?:(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(?:\.(?!$)|$)){4}$/;
/** Prefix of IPv4-mapped addresses, `::ffff:0:0/96`. */
const MAPPED = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255];
