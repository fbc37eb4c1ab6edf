/**
 * The packet protection interface, and its only implementation: Corrosion's plaintext mode.
 *
 * The interface follows RFC 9001, section 5. Header protection is removed first. Then the payload
 * is opened, and its tag authenticates the header as well. All operations modify the datagram in
 * place.
 *
 * In plaintext mode (see docs/internals/wire-protocol.md), nothing is masked or encrypted. The tag
 * is the big-endian SeaHash of `[headerLength u64le | header | payloadLength u64le | payload]`. It
 * detects corruption but provides no authentication.
 */
import { sharedSeaHasher } from "#base/bytes/sea-hash.ts";

/** Packet protection for one packet number space and direction. */
export interface PacketProtection {
  /** Size of the tag that follows the payload. */
  readonly tagBytes: number;
  /**
   * Removes header protection from a received packet's first byte and packet number. Returns false
   * if the packet is too short.
   */
  unmask(datagram: Uint8Array, place: PacketOffsets): boolean;
  /** Verifies and decrypts the payload in place. Returns false if the tag does not match. */
  open(datagram: Uint8Array, place: PacketOffsets, number: number): boolean;
  /**
   * Seals a packet in place: writes the tag over the last `tagBytes` before `place.end`, and
   * applies header protection.
   */
  seal(datagram: Uint8Array, place: PacketOffsets, number: number): void;
}

/** The offsets of a packet within its datagram. */
interface PacketOffsets {
  readonly start: number;
  readonly numberStart: number;
  /** Length of the packet number. `unmask` ignores it, because it is not known before unmasking. */
  readonly numberBytes: number;
  /** Offset just past the tag. */
  readonly end: number;
}

/** Corrosion's plaintext mode. One instance can serve all connections and both directions. */
export class PlaintextProtection implements PacketProtection {
  readonly tagBytes = TAG_BYTES;
  readonly #hasher = sharedSeaHasher();

  unmask(datagram: Uint8Array, place: PacketOffsets): boolean {
    const first = datagram[place.start] ?? 0;
    return place.numberStart + (first & 3) + 1 + TAG_BYTES <= place.end;
  }

  open(datagram: Uint8Array, place: PacketOffsets): boolean {
    const tagAt = place.end - TAG_BYTES;
    this.#hash(datagram, place, tagAt);
    const { high, low } = this.#hasher;
    return readInt32(datagram, tagAt) === high && readInt32(datagram, tagAt + 4) === low;
  }

  seal(datagram: Uint8Array, place: PacketOffsets): void {
    const tagAt = place.end - TAG_BYTES;
    this.#hash(datagram, place, tagAt);
    writeInt32(datagram, tagAt, this.#hasher.high);
    writeInt32(datagram, tagAt + 4, this.#hasher.low);
  }

  #hash(datagram: Uint8Array, place: PacketOffsets, tagAt: number): void {
    const payloadStart = place.numberStart + place.numberBytes;
    const headerBytes = payloadStart - place.start;
    const payloadBytes = tagAt - payloadStart;
    const total = headerBytes + payloadBytes + 16;
    const input = this.#hasher.input(total);
    writeLength(input, 0, headerBytes);
    for (let at = 0; at < headerBytes; at += 1) input[8 + at] = datagram[place.start + at] ?? 0;
    writeLength(input, 8 + headerBytes, payloadBytes);
    input.set(datagram.subarray(payloadStart, tagAt), 16 + headerBytes);
    this.#hasher.finish(total);
  }
}

/** Writes a 32-bit value as a little-endian u64. */
function writeLength(input: Uint8Array, at: number, value: number): void {
  input[at] = value;
  input[at + 1] = value >>> 8;
  input[at + 2] = value >>> 16;
  input[at + 3] = value >>> 24;
  for (let index = at + 4; index < at + 8; index += 1) input[index] = 0;
}

function readInt32(bytes: Uint8Array, at: number): number {
  const high = ((bytes[at] ?? 0) << 24) | ((bytes[at + 1] ?? 0) << 16);
  return high | ((bytes[at + 2] ?? 0) << 8) | (bytes[at + 3] ?? 0);
}

function writeInt32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value >>> 24;
  bytes[at + 1] = value >>> 16;
  bytes[at + 2] = value >>> 8;
  bytes[at + 3] = value;
}

const TAG_BYTES = 8;
