/**
 * Stores strings in routing table memory as `[hash | length << 1, is wide | characters]`.
 * Characters use one byte each, or two if any character in the string needs it.
 *
 * The hash is HalfSipHash-1-3 (Aumasson and Bernstein, 2012). It is keyed because customers choose
 * the strings and must not be able to cause collisions.
 */
import { bytesToText, codesToText } from "#base/bytes/byte-text.ts";
import { isTextOf } from "#base/bytes/short-text.ts";
import type { TableMemory } from "./table-memory.ts";

/**
 * A string encoded for routing table memory, with its hash, ready for a lookup or a write. Each
 * call to `pack` overwrites the previous string.
 */
export class PackedText {
  hash = 0;
  /** Header word: `length << 1 | is wide`. */
  #head = 0;
  /** The encoded characters. The last word is padded with zeros. */
  #words = new Int32Array(64);
  #wordCount = 0;

  /** Encodes a string and hashes it with the salt `k0`, `k1`. */
  pack(text: string, k0: number, k1: number): void {
    const { length } = text;
    // Ensure space for a wide string plus one word for the length that ends the hash input.
    if (length >> 1 >= this.#words.length) this.#words = new Int32Array(length);
    const words = this.#words;
    const whole = length >> 2;
    let any = 0;
    let at = 0;
    for (let index = 0; index < whole; index += 1, at += 4) {
      const first = text.charCodeAt(at);
      const second = text.charCodeAt(at + 1);
      const third = text.charCodeAt(at + 2);
      const fourth = text.charCodeAt(at + 3);
      any |= first | second | third | fourth;
      words[index] = first | (second << 8) | (third << 16) | (fourth << 24);
    }
    let rest = 0;
    for (let shift = 0; at < length; at += 1, shift += 8) {
      const code = text.charCodeAt(at);
      any |= code;
      rest |= code << shift;
    }
    if (any > 0xff) {
      this.#packWide(text, k0, k1);
      return;
    }
    this.#head = length << 1;
    this.#wordCount = (length + 3) >> 2;
    this.#end(whole, rest, length, k0, k1);
  }

  /** Encoded size including the header, in 32-bit words. */
  get size(): number {
    return HEADER_WORDS + this.#wordCount;
  }

  /** Writes the string at offset `at`, which must have space for `size` words. */
  write({ words }: TableMemory, at: number): void {
    words[at] = this.hash;
    words[at + 1] = this.#head;
    for (let index = 0; index < this.#wordCount; index += 1) {
      words[at + HEADER_WORDS + index] = this.#words[index] as number;
    }
  }

  /** Returns whether this string equals the one stored at offset `at`. */
  isAt({ words }: TableMemory, at: number): boolean {
    if (words[at] !== this.hash || words[at + 1] !== this.#head) return false;
    const own = this.#words;
    const count = this.#wordCount;
    for (let index = 0; index < count; index += 1) {
      if (words[at + HEADER_WORDS + index] !== own[index]) return false;
    }
    return true;
  }

  #packWide(text: string, k0: number, k1: number): void {
    const { length } = text;
    const whole = length >> 1;
    for (let index = 0; index < whole; index += 1) {
      this.#words[index] = text.charCodeAt(index * 2) | (text.charCodeAt(index * 2 + 1) << 16);
    }
    this.#head = (length << 1) | 1;
    this.#wordCount = (length + 1) >> 1;
    this.#end(whole, length & 1 ? text.charCodeAt(length - 1) : 0, length * 2, k0, k1);
  }

  /**
   * Hashes the `whole` complete words, followed by a final word that holds the remaining bytes and,
   * in its top byte, the byte length.
   */
  #end(whole: number, rest: number, bytes: number, k0: number, k1: number): void {
    this.#words[whole] = rest | (bytes << 24);
    this.hash = hashWords(this.#words, whole + 1, k0, k1);
    this.#words[whole] = rest;
  }
}

/** Returns the HalfSipHash-1-3 of a string. */
export function hashText(text: string, k0: number, k1: number): number {
  const packed = new PackedText();
  packed.pack(text, k0, k1);
  return packed.hash;
}

function hashWords(words: Int32Array, count: number, k0: number, k1: number): number {
  let v0 = k0;
  let v1 = k1;
  let v2 = 0x6c796765 ^ k0;
  let v3 = 0x74656462 ^ k1;
  for (let turn = 0; turn < count + FINAL_ROUNDS; turn += 1) {
    const word = turn < count ? (words[turn] as number) : 0;
    if (turn === count) v2 ^= 0xff;
    v3 ^= word;
    v0 = (v0 + v1) | 0;
    v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
    v0 = (v0 << 16) | (v0 >>> 16);
    v2 = (v2 + v3) | 0;
    v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
    v0 = (v0 + v3) | 0;
    v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
    v2 = (v2 + v1) | 0;
    v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
    v2 = (v2 << 16) | (v2 >>> 16);
    v0 ^= word;
  }
  return v1 ^ v3;
}

/** Returns the size of the string at offset `at`, in 32-bit words. */
export function wordsOfText({ words }: TableMemory, at: number): number {
  const head = words[at + 1] as number;
  const length = head >>> 1;
  return HEADER_WORDS + ((head & 1) === 1 ? (length + 1) >> 1 : (length + 3) >> 2);
}

/** Decodes the string at offset `at`. */
export function readText(memory: TableMemory, at: number): string {
  const { words, bytes } = memory;
  const head = words[at + 1] as number;
  const start = (at + HEADER_WORDS) << 2;
  if ((head & 1) === 0) return bytesToText(bytes, start, start + (head >>> 1));
  const codes = new Uint16Array(head >>> 1);
  for (let index = 0; index < codes.length; index += 1) {
    const byte = start + index * 2;
    codes[index] = (bytes[byte] as number) | ((bytes[byte + 1] as number) << 8);
  }
  return codesToText(codes, 0, codes.length);
}

/** Returns whether a stored string has a prefix. It is much faster than decoding the string. */
export function startsWith(memory: TableMemory, at: number, prefix: string): boolean {
  const head = memory.words[at + 1] as number;
  if ((head & 1) === 1) return readText(memory, at).startsWith(prefix);
  const start = (at + HEADER_WORDS) << 2;
  for (let index = 0; index < prefix.length; index += 1)
    if (memory.bytes[start + index] !== prefix.charCodeAt(index)) return false;
  return head >>> 1 >= prefix.length;
}

/** Returns the first UTF-16 code unit of the string at offset `at`, which must not be empty. */
export function firstCodeOfText({ words }: TableMemory, at: number): number {
  const isWide = ((words[at + 1] as number) & 1) === 1;
  return (words[at + HEADER_WORDS] as number) & (isWide ? 0xffff : 0xff);
}

/** Returns whether the string at offset `at` equals `text`. Always false if it has wide characters. */
export function isNarrowText({ words, bytes }: TableMemory, at: number, text: string): boolean {
  if (words[at + 1] !== text.length << 1) return false;
  const start = (at + HEADER_WORDS) << 2;
  return isTextOf(text, bytes, start, start + text.length);
}

/** Compares the strings at two offsets lexicographically. */
export function compareTexts(memory: TableMemory, one: number, other: number): number {
  const { words, bytes } = memory;
  const head = words[one + 1] as number;
  const otherHead = words[other + 1] as number;
  if (((head | otherHead) & 1) === 1) {
    const [left, right] = [readText(memory, one), readText(memory, other)];
    return left < right ? -1 : Number(left > right);
  }
  const shorter = Math.min(head >>> 1, otherHead >>> 1);
  const from = (one + HEADER_WORDS) << 2;
  const otherFrom = (other + HEADER_WORDS) << 2;
  for (let index = 0; index < shorter; index += 1) {
    const difference = (bytes[from + index] as number) - (bytes[otherFrom + index] as number);
    if (difference !== 0) return difference;
  }
  return head - otherHead;
}

const HEADER_WORDS = 2;
const FINAL_ROUNDS = 3;
