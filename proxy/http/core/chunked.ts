/**
 * Validates the chunked transfer coding byte by byte, so that it can be forwarded unchanged (RFC
 * 9112 section 7.1).
 *
 *   size [;ext] CRLF  data CRLF  ...  0 [;ext] CRLF  *(trailer CRLF)  CRLF
 *
 * Chunk data is skipped without being read, so a large chunk costs no more than a small one. The
 * scanner rejects whitespace around the size, a bare CR or LF, sizes above 2^52 and framing headers
 * in trailers. It also limits the extension and trailer bytes per body, which are cheap to send but
 * costly to parse.
 *
 * Responses from the operator's machines get more tolerance. With `edits`, the scanner accepts
 * whitespace around a size, sizes padded with many zeros and line endings without CR, and records
 * the repairs needed to forward them.
 */
import type { ChunkEdits } from "./chunk-edits.ts";
import { COLON, CR, HEX_VALUE, IS_TCHAR, IS_VALUE, LF, SEMICOLON, SPACE, TAB } from "./bytes.ts";
import {
  isForbiddenRequestTrailer,
  isForbiddenResponseTrailer,
  NAME_BYTES_NEEDED,
  nameOf,
} from "./header-names.ts";
import type { RefusalCode } from "./refusal.ts";

const SIZE_FIRST = 0;
const SIZE = 1;
const EXTENSION = 2;
const SIZE_LINE_FEED = 3;
const DATA = 4;
const DATA_CR = 5;
const DATA_LINE_FEED = 6;
const TRAILER = 7;
const TRAILER_NAME = 8;
const TRAILER_VALUE = 9;
const TRAILER_LINE_FEED = 10;
const LAST_LINE_FEED = 11;
const END = 12;

/** Scans one chunked body. It can be reused after `reset`. */
export class ChunkScanner {
  refusal: RefusalCode = "BODY_CHUNK_SIZE";
  /**
   * If set, `scan` calls it with each range of chunk data, for recipients that do not support
   * chunked encoding.
   */
  onData: ((start: number, end: number) => void) | null = null;
  /** If set, the trailer section is collected here, including its final empty line. */
  trailers: ByteList | null = null;
  /**
   * The edge framed this body itself, from HTTP/2, and has already filtered and limited its trailers. Their
   * names and size are not checked again.
   */
  isOwn = false;

  readonly #overheadMax: number;
  readonly #edits: ChunkEdits | null;
  readonly #name = new Uint8Array(TRAILER_NAME_KEPT);
  #phase = SIZE_FIRST;
  #digits = 0;
  #left = 0;
  /**
   * Number of whitespace bytes around the current size. The first one after a digit ends the size.
   */
  #blanks = 0;
  #isSizeComplete = false;
  #overhead = 0;
  #nameLength = 0;

  /** Pass `edits` to repair malformed framing instead of rejecting it. */
  constructor(overheadMax: number, edits: ChunkEdits | null = null) {
    this.#overheadMax = overheadMax;
    this.#edits = edits;
  }

  reset(): void {
    this.#phase = SIZE_FIRST;
    this.#overhead = 0;
    this.#blanks = 0;
    this.#isSizeComplete = false;
    this.onData = null;
    this.trailers = null;
    this.isOwn = false;
  }

  get isComplete(): boolean {
    return this.#phase === END;
  }

  /** True if the next byte starts a chunk size. */
  get isBetweenChunks(): boolean {
    return this.#phase === SIZE_FIRST;
  }

  /**
   * Consumes the body's part of `bytes[start..end)`. Returns the offset reached, or -1 if the
   * framing is invalid.
   */
  scan(bytes: Uint8Array, start: number, end: number): number {
    let at = start;
    while (at < end && this.#phase !== END) {
      if (this.#phase === DATA) {
        const stop = at + Math.min(this.#left, end - at);
        this.onData?.(at, stop);
        this.#left -= stop - at;
        at = stop;
        if (this.#left === 0) this.#phase = DATA_CR;
        continue;
      }
      const byte = bytes[at] as number;
      if (this.#edits !== null && this.#repair(byte, at)) {
        at += 1;
        continue;
      }
      const isTrailer = this.#phase >= TRAILER;
      const refusal = isTrailer ? this.#stepTrailer(byte) : this.#stepSize(byte);
      if (refusal !== null) {
        this.refusal = refusal;
        return -1;
      }
      if (isTrailer) this.trailers?.push(byte);
      at += 1;
    }
    return at;
  }

  /**
   * Records a repair for a harmless framing error at this byte. Returns true if the byte is
   * omitted.
   */
  #repair(byte: number, at: number): boolean {
    const edits = this.#edits as ChunkEdits;
    const phase = this.#phase;
    if (byte === LF && LACKS_CR[phase] === 1) {
      edits.putCr(at);
      if (phase >= TRAILER) this.#stepTrailer(CR);
      else this.#stepSize(CR);
      return false;
    }
    if (phase > SIZE) return false;
    const isBlank = byte === SPACE || byte === TAB;
    const isPadding = byte === ZERO && phase === SIZE && this.#left === 0;
    if (isBlank ? this.#blanks === BLANKS_MAX : !isPadding || this.#digits < ZEROS_MAX)
      return false;
    if (isBlank) this.#blanks += 1;
    this.#isSizeComplete ||= isBlank && phase === SIZE;
    edits.omit(at);
    return true;
  }

  #stepSize(byte: number): RefusalCode | null {
    switch (this.#phase) {
      case SIZE_FIRST:
      case SIZE: {
        const digit = HEX_VALUE[byte] as number;
        if (digit < 16 && !this.#isSizeComplete) return this.#takeDigit(digit);
        if (this.#phase === SIZE_FIRST) return "BODY_CHUNK_SIZE";
        if (byte === CR) this.#phase = SIZE_LINE_FEED;
        else if (byte === SEMICOLON) this.#phase = EXTENSION;
        else return "BODY_CHUNK_SIZE";
        return null;
      }
      case EXTENSION:
        if (byte === CR) this.#phase = SIZE_LINE_FEED;
        else if (IS_VALUE[byte] === 0) return "BODY_CHUNK_EXTENSION";
        else return this.#countOverhead();
        return null;
      case SIZE_LINE_FEED:
        if (byte !== LF) return "BODY_CHUNK_SIZE";
        this.#phase = this.#left === 0 ? TRAILER : DATA;
        this.#blanks = 0;
        this.#isSizeComplete = false;
        return null;
      case DATA_CR:
        this.#phase = DATA_LINE_FEED;
        return byte === CR ? null : "BODY_CHUNK_END";
      default:
        this.#phase = SIZE_FIRST;
        return byte === LF ? null : "BODY_CHUNK_END";
    }
  }

  #takeDigit(digit: number): RefusalCode | null {
    if (this.#phase === SIZE_FIRST) {
      this.#left = 0;
      this.#digits = 0;
      this.#phase = SIZE;
    }
    this.#digits += 1;
    this.#left = this.#left * 16 + digit;
    return this.#digits > SIZE_DIGITS_MAX ? "BODY_CHUNK_SIZE" : null;
  }

  #stepTrailer(byte: number): RefusalCode | null {
    switch (this.#phase) {
      case TRAILER:
        if (byte === CR) {
          this.#phase = LAST_LINE_FEED;
          return null;
        }
        this.#phase = TRAILER_NAME;
        this.#nameLength = 0;
        return this.#takeNameByte(byte);
      case TRAILER_NAME:
        return byte === COLON ? this.#endName() : this.#takeNameByte(byte);
      case TRAILER_VALUE:
        if (byte === CR) this.#phase = TRAILER_LINE_FEED;
        else if (IS_VALUE[byte] === 0) return "BODY_TRAILER";
        else return this.#countOverhead();
        return null;
      case TRAILER_LINE_FEED:
        this.#phase = TRAILER;
        return byte === LF ? null : "BODY_TRAILER";
      default:
        this.#phase = END;
        return byte === LF ? null : "BODY_TRAILER";
    }
  }

  #takeNameByte(byte: number): RefusalCode | null {
    if (IS_TCHAR[byte] === 0) return "BODY_TRAILER";
    if (this.#nameLength < TRAILER_NAME_KEPT) this.#name[this.#nameLength] = byte;
    this.#nameLength += 1;
    return this.#countOverhead();
  }

  #endName(): RefusalCode | null {
    this.#phase = TRAILER_VALUE;
    const text = this.#name.subarray(0, this.#nameLength);
    const name = nameOf(text, 0, text.length);
    const isForbidden =
      this.#edits === null
        ? isForbiddenRequestTrailer(name, text)
        : isForbiddenResponseTrailer(name);
    return isForbidden && !this.isOwn ? "BODY_TRAILER" : null;
  }

  #countOverhead(): RefusalCode | null {
    this.#overhead += 1;
    return this.#overhead > this.#overheadMax && !this.isOwn ? "BODY_OVERHEAD" : null;
  }
}

/** A reusable, growable buffer that is filled one byte at a time. */
export class ByteList {
  bytes = NO_BYTES;
  length = 0;

  push(byte: number): void {
    if (this.length === this.bytes.length) {
      const larger = new Uint8Array(this.length * 2 || 64);
      larger.set(this.bytes);
      this.bytes = larger;
    }
    this.bytes[this.length] = byte;
    this.length += 1;
  }
}

const NO_BYTES = new Uint8Array(0);
const ZERO = 0x30;
/**
 * Marks the phases in which a bare LF is repaired. Extensions are excluded, because parsers
 * disagree there.
 */
const LACKS_CR = new Uint8Array(END + 1);
for (const phase of [SIZE, DATA_CR, TRAILER, TRAILER_VALUE]) LACKS_CR[phase] = 1;
/**
 * Maximum number of leading zeros to keep. Some servers pad sizes with spaces or to 16 digits. With
 * this many zeros, a size below 64 GiB still fits into `SIZE_DIGITS_MAX`.
 */
const ZEROS_MAX = 4;
const BLANKS_MAX = 32;
/** Maximum number of hex digits in a size. 16^13 is 2^52, so every size is exact in a double. */
const SIZE_DIGITS_MAX = 13;
/**
 * Number of bytes of a trailer name to keep, which is enough to recognize every forbidden name or
 * prefix.
 */
const TRAILER_NAME_KEPT = NAME_BYTES_NEEDED;
