/**
 * Remembers how the long Huffman-coded values of recent connections were decoded. Cookies that do not fit into
 * HPACK's table are sent again with every request, and decoding them takes a fifth of its CPU time.
 *
 * An entry serves only the connection that has stored it, and its slot does not depend on the value. One
 * client therefore cannot learn anything about another's headers from the time that a request takes.
 */
import { copyBytes, startsWithRange } from "../../../sockets/core/word-views.ts";
import { decodeHuffman } from "./huffman.ts";

interface Range {
  readonly start: number;
  readonly end: number;
}

/** One connection's access to the entries, which all connections of a thread share. */
export class LiteralCache {
  /** Number of long values that the current header block has had so far. */
  #position = 0;
  /** Identifies the connection, without keeping it alive. It is 0 until the first long value. */
  #serial = 0;

  startBlock(): void {
    this.#position = 0;
  }

  /** Like `decodeHuffman`. It compares a value with the one at the same position of the previous block. */
  decode(source: Uint8Array, { start, end }: Range, target: Uint8Array, at: number): number {
    const length = end - start;
    if (length < CODED_BYTES.min || length > CODED_BYTES.max || this.#position === VALUES_PER_BLOCK)
      return decodeHuffman(source, start, end, target, at);
    this.#serial ||= ++lastSerial;
    const slot = (this.#serial * VALUES_PER_BLOCK + this.#position++) % SLOTS;
    const entry = (entries[slot] ??= { serial: 0, codedEnd: 0, end: 0, bytes: NO_BYTES });
    const mayMatch = entry.serial === this.#serial && entry.codedEnd === length;
    if (mayMatch && startsWithRange(entry.bytes, source, start, end)) {
      copyBytes(entry.bytes, length, entry.end, target, at);
      return at + entry.end - length;
    }
    const stop = decodeHuffman(source, start, end, target, at);
    if (stop < 0) return stop;
    entry.serial = this.#serial;
    entry.codedEnd = length;
    entry.end = length + stop - at;
    if (entry.bytes.length < entry.end)
      entry.bytes = new Uint8Array(Math.ceil(entry.end / GROWTH_BYTES) * GROWTH_BYTES);
    copyBytes(source, start, end, entry.bytes, 0);
    copyBytes(target, at, stop, entry.bytes, length);
    return stop;
  }
}

/** `bytes` holds the coded value up to `codedEnd`, and then the decoded value up to `end`. */
interface Entry {
  serial: number;
  codedEnd: number;
  end: number;
  bytes: Uint8Array;
}

/** A shorter value is decoded about as fast as it is compared. The maximum limits a thread's entries to 3 MiB. */
const CODED_BYTES = { min: 128, max: 8_192 } as const;
const VALUES_PER_BLOCK = 8;
/** Enough for the bursts of requests of 16 connections. */
const SLOTS = 16 * VALUES_PER_BLOCK;
const GROWTH_BYTES = 2_048;
const NO_BYTES = new Uint8Array(0);

const entries = Array.from({ length: SLOTS }, (): Entry | null => null);
let lastSerial = 0;
