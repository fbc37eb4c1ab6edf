/** Sets of IPv4 and IPv6 networks in CIDR notation, with lookups in logarithmic time. */
import { assert } from "../errors.ts";
import { addressText, ipv4Bytes, ipv6Bytes } from "./ip-address.ts";

interface Network {
  readonly bytes: Uint8Array;
  readonly prefix: number;
}

/** An IPv4 address that is mapped into IPv6, such as `::ffff:192.0.2.1`, is treated as IPv4. */
export class NetworkSet {
  readonly #ipv4: Ranges<number>;
  readonly #ipv6: Ranges<bigint>;

  /** Every entry must be valid. See `readNetwork`. */
  constructor(entries: readonly (string | Network)[]) {
    const ipv4: [number, number][] = [];
    const ipv6: [bigint, bigint][] = [];
    for (const entry of entries) {
      const range = rangeOf(entry);
      if (isIpv4(range)) ipv4.push(range);
      else ipv6.push(range);
    }
    this.#ipv4 = new Ranges(ipv4);
    this.#ipv6 = new Ranges(ipv6);
  }

  /** Returns null if an entry is invalid. */
  static read(entries: readonly string[]): NetworkSet | null {
    const parsed = entries.map(parse);
    return parsed.every((network) => network !== null) ? new NetworkSet(parsed) : null;
  }

  /** Returns false for text that is not an IP address. */
  has(address: string): boolean {
    const value = addressValue(address);
    return value !== null && this.hasValue(value);
  }

  /** Returns whether one of the set's networks contains all of a valid network. */
  covers(network: string): boolean {
    const range = rangeOf(network);
    return isIpv4(range) ? this.#ipv4.has(...range) : this.#ipv6.has(...range);
  }

  /** Looks up the result of `addressValue`. */
  hasValue(value: number | bigint): boolean {
    return typeof value === "number" ? this.#ipv4.has(value) : this.#ipv6.has(value);
  }
}

/** Returns an IPv4 address as a number and an IPv6 address as a bigint, or null for any other text. */
export function addressValue(address: string): number | bigint | null {
  const bytes = bytesOf(address);
  return bytes === null ? null : valueOf(bytes);
}

/**
 * Returns the normal form of a network or a single address, or null if the text is neither. Host bits are
 * cleared, as nginx does, so `192.0.2.7/24` becomes `192.0.2.0/24`.
 */
export function readNetwork(text: string): string | null {
  const network = parse(text);
  if (network === null) return null;
  const { bytes, prefix } = network;
  return prefix === bytes.length * 8 ? addressText(bytes) : `${addressText(bytes)}/${prefix}`;
}

/** Disjoint inclusive ranges, in ascending order. */
class Ranges<Value extends number | bigint> {
  readonly #firsts: Value[] = [];
  readonly #lasts: Value[] = [];

  constructor(ranges: [Value, Value][]) {
    for (const [first, last] of ranges.sort(([a], [b]) => (a < b ? -1 : Number(a > b)))) {
      const end = this.#lasts.at(-1);
      if (end === undefined || first > end) {
        this.#firsts.push(first);
        this.#lasts.push(last);
      } else if (last > end) this.#lasts[this.#lasts.length - 1] = last;
    }
  }

  has(value: Value, last = value): boolean {
    let low = 0;
    let high = this.#firsts.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#firsts[middle] as Value) <= value) low = middle + 1;
      else high = middle;
    }
    return low > 0 && last <= (this.#lasts[low - 1] as Value);
  }
}

/** Returns the first and the last address of a network. */
function rangeOf(entry: string | Network): [number, number] | [bigint, bigint] {
  const network = typeof entry === "string" ? parse(entry) : entry;
  assert(network !== null, "the network has been validated");
  const first = valueOf(network.bytes);
  return typeof first === "number"
    ? [first, first + 2 ** (32 - network.prefix) - 1]
    : [first, first + (1n << BigInt(128 - network.prefix)) - 1n];
}

function isIpv4(range: [number, number] | [bigint, bigint]): range is [number, number] {
  return typeof range[0] === "number";
}

function parse(text: string): Network | null {
  const [, address = "", length] = /^([\da-f:.]{2,45})(?:\/(\d{1,3}))?$/i.exec(text) ?? [];
  const bytes = bytesOf(address);
  if (bytes === null) return null;
  const mappedBits = bytes.length === 4 && address.includes(":") ? 96 : 0;
  const prefix = length === undefined ? bytes.length * 8 : Number(length) - mappedBits;
  if (prefix < 0 || prefix > bytes.length * 8) return null;
  for (let at = prefix >> 3; at < bytes.length; at += 1)
    bytes[at] = (bytes[at] as number) & (0xff00 >> Math.max(0, prefix - at * 8));
  return { bytes, prefix };
}

function bytesOf(address: string): Uint8Array | null {
  if (!address.includes(":")) return ipv4Bytes(address);
  const bytes = ipv6Bytes(address);
  const isMapped = bytes?.every((byte, at) => at >= 12 || byte === (at < 10 ? 0 : 0xff));
  return isMapped === true ? (bytes as Uint8Array).subarray(12) : bytes;
}

function valueOf(bytes: Uint8Array): number | bigint {
  if (bytes.length === 4) return wordAt(bytes, 0);
  let value = 0n;
  for (let at = 0; at < 16; at += 4) value = (value << 32n) | BigInt(wordAt(bytes, at));
  return value;
}

function wordAt(bytes: Uint8Array, start: number): number {
  let word = 0;
  for (let at = start; at < start + 4; at += 1) word = word * 256 + (bytes[at] as number);
  return word;
}

export const LOOPBACK = new NetworkSet(["127.0.0.0/8", "::1"]);
