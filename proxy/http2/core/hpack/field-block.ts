/**
 * Holds a decoded header section as HTTP/1.1 header lines, so that the next step can copy it
 * unchanged.
 */
import { COLON, CR, LF, SPACE } from "../../../http/core/bytes.ts";
import { copyBytes, withView } from "../../../sockets/core/word-views.ts";

/** Number of offsets stored per line: name start, name end, value start and value end. */
export const FIELD_STRIDE = 4;

/** Bytes in a line besides its name and value: `: ` and CRLF. */
export const LINE_ADDED_BYTES = 4;

/** A buffer of consecutive `name: value\r\n` lines. It can be reused after `reset`. */
export class FieldBlock {
  /** The buffer. It grows on demand up to the limit. Bytes after `end` are undefined. */
  bytes: Uint8Array = EMPTY;
  /** Offset just past the last line. */
  end = 0;
  /** Offsets into `bytes`, with `FIELD_STRIDE` integers for each of the `count` lines. */
  readonly entries: Int32Array;
  count = 0;
  /** At least one line did not fit and was skipped. The decoder's table is still correct. */
  isTooLarge = false;
  /**
   * A field violates RFC 9113 section 8.2.1. Either its name is not a lower-case token (apart from
   * a pseudo-header's colon), or its value has a control character other than tab, or leading or
   * trailing whitespace.
   */
  isMalformed = false;

  readonly #bytesMax: number;
  readonly #linesMax: number;

  constructor(limits: { readonly bytesMax: number; readonly linesMax: number }) {
    this.#bytesMax = limits.bytesMax;
    this.#linesMax = limits.linesMax;
    this.entries = new Int32Array(limits.linesMax * FIELD_STRIDE);
  }

  /** Clears the block for another header section, keeping its memory. */
  reset(): void {
    this.end = 0;
    this.count = 0;
    this.isTooLarge = false;
    this.isMalformed = false;
  }

  /**
   * Reserves space at `end` for a line of this length. Returns false if that would exceed the
   * limits.
   */
  reserve(length: number): boolean {
    const end = this.end + length;
    if (end > this.#bytesMax || this.count === this.#linesMax) return false;
    if (end > this.bytes.length) this.#grow(end);
    return true;
  }

  /** Commits the line that was written at `end`. */
  keep(nameLength: number, valueLength: number, isMalformed: boolean): void {
    const entry = this.count * FIELD_STRIDE;
    const { entries, end } = this;
    const nameEnd = end + nameLength;
    const valueEnd = nameEnd + 2 + valueLength;
    entries[entry] = end;
    entries[entry + 1] = nameEnd;
    entries[entry + 2] = nameEnd + 2;
    entries[entry + 3] = valueEnd;
    this.end = valueEnd + 2;
    this.count += 1;
    if (isMalformed) this.isMalformed = true;
  }

  /** Appends a copy of a line, if the limits allow it. */
  append(
    source: Uint8Array,
    start: number,
    nameLength: number,
    valueLength: number,
    isMalformed: boolean,
  ): void {
    const length = nameLength + valueLength + LINE_ADDED_BYTES;
    if (!this.reserve(length)) {
      this.isTooLarge = true;
      return;
    }
    copyBytes(source, start, start + length, this.bytes, this.end);
    this.keep(nameLength, valueLength, isMalformed);
  }

  #grow(needed: number): void {
    const doubled = Math.max(needed, 2 * this.bytes.length, FIRST_BYTES);
    const bytes = new Uint8Array(Math.min(doubled, this.#bytesMax));
    bytes.set(this.bytes.subarray(0, this.end));
    this.bytes = withView(bytes);
  }
}

/** Writes the `: ` separator and returns the offset of the value. */
export function putColon(target: Uint8Array, at: number): number {
  target[at] = COLON;
  target[at + 1] = SPACE;
  return at + 2;
}

/** Writes CRLF. */
export function putLineEnd(target: Uint8Array, at: number): void {
  target[at] = CR;
  target[at + 1] = LF;
}

const EMPTY = new Uint8Array(0);
/** Initial buffer size, which fits the headers of most browser requests. */
const FIRST_BYTES = 2048;
