/**
 * Decodes Huffman-coded string literals (RFC 7541 appendix B). The code is canonical, so it can be
 * derived from the code lengths: codes are assigned in order of length, then in order of symbol.
 */
import { viewOf } from "../../../sockets/core/word-views.ts";

/** Code length in bits for each byte value, followed by that of the EOS symbol. */
const CODE_BITS: readonly number[] = [
  13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
  28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5,
  6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
  7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6,
  7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23,
  23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20, 22,
  22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22,
  23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27,
  27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25,
  24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];
const END_OF_STRING = 256;
const CODE_BITS_MIN = 5;
const CODE_BITS_MAX = 30;

/** Returns the maximum decoded size of `length` coded bytes. The shortest code has five bits. */
export function decodedBytesMax(length: number): number {
  return Math.floor((length * 8) / 5);
}

/**
 * Decodes a range into `target`, which needs space for `decodedBytesMax` plus two bytes. Returns the
 * end offset of the output. Returns -1 if the input contains EOS, or if its padding is longer than
 * seven bits or is not a prefix of EOS.
 */
export function decodeHuffman(
  source: Uint8Array,
  start: number,
  end: number,
  target: Uint8Array,
  at: number,
): number {
  const input = viewOf(source) ?? new DataView(source.buffer, source.byteOffset, source.length);
  const output = viewOf(target) ?? new DataView(target.buffer, target.byteOffset, target.length);
  const lastWordAt = source.length - 4;
  const endBit = end * 8;
  // Bit offset of the next code. Each round rereads the input, which avoids a branch to refill a bit buffer.
  let bitAt = start * 8;
  for (;;) {
    while (bitAt >> 3 <= lastWordAt) {
      // This has at least 25 bits of input, which is enough for two lookups.
      const ahead = input.getInt32(bitAt >> 3) << (bitAt & 7);
      const first = LOOK[ahead >>> (32 - LOOK_BITS)] as number;
      const second = LOOK[(ahead << (first & BITS_MASK)) >>> (32 - LOOK_BITS)] as number;
      const nextBit = (bitAt + ((first + second) & BITS_MASK)) | 0;
      if (first === 0 || nextBit > endBit) break;
      at = putSymbols(second, output, putSymbols(first, output, at));
      bitAt = nextBit;
    }
    if (isPadding(source, end, bitAt)) return at;
    const code = codeAt(source, end, bitAt);
    if (code < 0) return -1;
    target[at] = code;
    at += 1;
    bitAt += code >>> 8;
  }
}

/** Writes the symbols of a `LOOK` entry, and returns their end. It always writes two bytes, to avoid a branch. */
function putSymbols(entry: number, output: DataView, at: number): number {
  output.setUint16(at, entry >> FIRST_SYMBOL, true);
  return (at + ((entry >> SYMBOL_COUNT) & 3)) | 0;
}

/** Returns true if only valid padding is left: fewer than eight bits, all ones. */
function isPadding(source: Uint8Array, end: number, bitAt: number): boolean {
  const bits = end * 8 - bitAt;
  const padding = (1 << bits) - 1;
  return bits < 8 && ((source[end - 1] as number) & padding) === padding;
}

/**
 * Decodes one symbol at a bit offset and returns `(code length << 8) | symbol`. Returns -1 for EOS
 * or a truncated code.
 */
function codeAt(source: Uint8Array, end: number, bitAt: number): number {
  const first = bitAt >>> 3;
  let ahead = 0;
  for (let index = 0; index < 4; index += 1) {
    ahead = (ahead << 8) | (first + index < end ? (source[first + index] as number) : 0xff);
  }
  const shift = bitAt & 7;
  const last = first + 4 < end ? (source[first + 4] as number) : 0xff;
  ahead = ((ahead << shift) | (last >>> (8 - shift))) >>> 0;
  for (let length = CODE_BITS_MIN; length <= CODE_BITS_MAX; length += 1) {
    const place = (ahead >>> (32 - length)) - (FIRST_CODES[length] as number);
    if (place >= (CODE_COUNTS[length] as number)) continue;
    const symbol = SYMBOLS[(FIRST_PLACES[length] as number) + place] as number;
    if (symbol === END_OF_STRING || bitAt + length > end * 8) return -1;
    return (length << 8) | symbol;
  }
  return -1;
}

/**
 * Number of bits per table lookup, which yields one or two symbols. A larger table would pollute
 * the CPU cache.
 */
const LOOK_BITS = 12;

/** All symbols in the order of their codes. */
const SYMBOLS = Uint16Array.from(
  CODE_BITS.map((_, symbol) => symbol).sort((a, b) => bitsOf(a) - bitsOf(b) || a - b),
);
/**
 * For each code length: the first code, the number of codes, and the position of the first symbol
 * in `SYMBOLS`.
 */
const FIRST_CODES = new Int32Array(CODE_BITS_MAX + 1);
const CODE_COUNTS = new Int32Array(CODE_BITS_MAX + 1);
const FIRST_PLACES = new Int32Array(CODE_BITS_MAX + 1);
/**
 * Maps the next `LOOK_BITS` bits to the symbols that they start with, or to 0 if the code is
 * longer.
 */
const LOOK = new Int32Array(1 << LOOK_BITS);
/**
 * Bit positions of the fields in a `LOOK` entry. The lowest five bits hold the number of bits
 * consumed, and also fit the sum of two entries.
 */
const BITS_MASK = 0x1f;
const SYMBOL_COUNT = 5;
const FIRST_SYMBOL = 8;
const SECOND_SYMBOL = 16;
/** The code of each symbol. */
const CODES = new Int32Array(CODE_BITS.length);
fillTables();
fillLook();

function fillTables(): void {
  let code = 0;
  let length = 0;
  for (const [place, symbol] of SYMBOLS.entries()) {
    if (bitsOf(symbol) > length) {
      code <<= bitsOf(symbol) - length;
      length = bitsOf(symbol);
      FIRST_CODES[length] = code;
      FIRST_PLACES[length] = place;
    }
    CODE_COUNTS[length] = (CODE_COUNTS[length] as number) + 1;
    CODES[symbol] = code;
    code += 1;
  }
}

function fillLook(): void {
  for (const first of SYMBOLS) {
    const left = LOOK_BITS - bitsOf(first);
    if (left < 0) break;
    const start = codeOf(first) << left;
    const one = (first << FIRST_SYMBOL) | (1 << SYMBOL_COUNT);
    LOOK.fill(one | bitsOf(first), start, start + (1 << left));
    for (const second of SYMBOLS) {
      const spare = left - bitsOf(second);
      if (spare < 0) break;
      const place = start + (codeOf(second) << spare);
      const two = one + (1 << SYMBOL_COUNT) + (second << SECOND_SYMBOL);
      LOOK.fill(two | (LOOK_BITS - spare), place, place + (1 << spare));
    }
  }
}

function codeOf(symbol: number): number {
  return CODES[symbol] as number;
}

function bitsOf(symbol: number): number {
  return CODE_BITS[symbol] as number;
}
