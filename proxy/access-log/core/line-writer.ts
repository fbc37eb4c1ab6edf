/**
 * Writes log lines as bytes into a reusable buffer. Building, joining and encoding strings instead
 * costs 7% of a request's CPU time. Bytes are cheaper to write than strings, so fixed text is
 * encoded once.
 */
import { assert } from "#base/errors.ts";
import { copyBytes, viewOf, withView } from "../../sockets/core/word-views.ts";

/**
 * Fixed ASCII text of up to 16 characters, as the bits of two doubles. V8 compiles the fields of a constant
 * into the code, so writing a label reads no memory. ASCII never forms a NaN, whose bits could change.
 */
export interface Label {
  readonly length: number;
  readonly first: number;
  readonly second: number;
}

export function labelOf(text: string): Label {
  const { buffer } = new TextEncoder().encode(text.padEnd(LABEL_BYTES));
  assert(buffer.byteLength === LABEL_BYTES, "a label has at most 16 ASCII characters");
  const view = new DataView(buffer);
  return { length: text.length, first: view.getFloat64(0, true), second: view.getFloat64(8, true) };
}

/** Appends text to a buffer that grows as needed. */
export class LineWriter {
  /** Offset of the next byte to write. */
  at = 0;
  #bytes!: Uint8Array;
  #view!: DataView;
  /** Cached length of `#bytes`, which V8 would otherwise recompute on every access. */
  #end = 0;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  get bytes(): Uint8Array {
    return this.#bytes;
  }

  set bytes(bytes: Uint8Array) {
    this.#bytes = withView(bytes);
    this.#view = viewOf(bytes) as DataView;
    this.#end = bytes.length;
  }

  label(label: Label): void {
    const { at } = this;
    if (this.#end - at < LABEL_BYTES) this.#grow(LABEL_BYTES);
    this.#view.setFloat64(at, label.first, true);
    this.#view.setFloat64(at + 8, label.second, true);
    this.at = at + label.length;
  }

  /** Writes bytes without escaping. */
  all(source: Uint8Array): void {
    const { length } = source;
    this.#reserve(length);
    copyBytes(source, 0, length, this.#bytes, this.at);
    this.at += length;
  }

  /** Writes an ASCII string without escaping. */
  text(text: string): void {
    this.#reserve(text.length);
    const { at } = this;
    const bytes = this.#bytes;
    for (let index = 0; index < text.length; index += 1) bytes[at + index] = text.charCodeAt(index);
    this.at = at + text.length;
  }

  /**
   * Writes the contents of a JSON string, without the quotes. Everything except printable ASCII is
   * escaped.
   */
  quoted(text: string): void {
    this.#reserve(text.length * ESCAPED_BYTES_MAX);
    const { at } = this;
    const bytes = this.#bytes;
    let index = 0;
    for (; index < text.length; index += 1) {
      const code = text.charCodeAt(index);
      if (!isPlain(code)) break;
      bytes[at + index] = code;
    }
    this.at = at + index;
    for (; index < text.length; index += 1) this.#quote(text.charCodeAt(index));
  }

  /** Like `quoted`, but for a range of Latin-1 bytes. */
  quotedBytes(source: Uint8Array, start: number, end: number): void {
    this.#reserve((end - start) * ESCAPED_BYTES_MAX);
    const bytes = this.#bytes;
    let { at } = this;
    let index = start;
    const from = viewOf(source);
    for (; from !== undefined && index + 4 <= end; index += 4, at += 4) {
      const word = from.getInt32(index, true);
      if (!isPlainWord(word)) break;
      this.#view.setInt32(at, word, true);
    }
    for (; index < end; index += 1, at += 1) {
      const code = source[index] as number;
      if (!isPlain(code)) break;
      bytes[at] = code;
    }
    this.at = at;
    for (; index < end; index += 1) this.#quote(source[index] as number);
  }

  /** Writes a range of bytes as nginx does: quotes, backslashes and unprintable bytes become `\xHH`. */
  hexEscapedBytes(source: Uint8Array, start: number, end: number): void {
    this.#reserve((end - start) * ESCAPED_BYTES_MAX);
    for (let index = start; index < end; index += 1) {
      const code = source[index] as number;
      if (isPlain(code)) this.#bytes[this.at++] = code;
      else this.text(`\\x${code.toString(16).toUpperCase().padStart(2, "0")}`);
    }
  }

  /** Writes an integer. */
  integer(value: number): void {
    if (value < 0 || value > INT32_MAX) return this.text(String(value));
    this.#reserve(DIGITS_MAX);
    let length = 1;
    for (let left = value; left >= 10; left = (left / 10) | 0) length += 1;
    this.#digits(value, length);
  }

  /** Writes a duration in milliseconds, rounded to microseconds. */
  milliseconds(ms: number): void {
    const us = Math.round(ms * 1000);
    if (!(us >= 0 && us <= INT32_MAX))
      return this.text(Number.isFinite(us) ? String(us / 1000) : "null");
    const integer = (us / 1000) | 0;
    this.integer(integer);
    if (us === 0) return;
    // The point replaces the first of four digits, which is always zero.
    this.#reserve(4);
    this.#digits(us - integer * 1000, 4);
    this.#bytes[this.at - 4] = POINT;
  }

  #digits(value: number, length: number): void {
    const { at } = this;
    const bytes = this.#bytes;
    let left = value | 0;
    for (let index = at + length - 1; index >= at; index -= 1) {
      const rest = (left / 10) | 0;
      bytes[index] = ZERO + left - rest * 10;
      left = rest;
    }
    this.at = at + length;
  }

  /** Writes one character, escaped if necessary. The caller has reserved the space. */
  #quote(code: number): void {
    if (isPlain(code)) {
      this.#bytes[this.at] = code;
      this.at += 1;
    } else if (code === QUOTE) this.text('\\"');
    else if (code === BACKSLASH) this.text("\\\\");
    else this.text(`\\u${code.toString(16).padStart(4, "0")}`);
  }

  #reserve(length: number): void {
    if (this.#end - this.at < length) this.#grow(length);
  }

  #grow(length: number): void {
    const grown = new Uint8Array(Math.max(this.#end * 2, this.at + length));
    grown.set(this.#bytes.subarray(0, this.at));
    this.bytes = grown;
  }
}

function isPlain(code: number): boolean {
  return code >= SPACE && code <= TILDE && code !== QUOTE && code !== BACKSLASH;
}

/** Like `isPlain`, for all four bytes of a word. A subtraction sets the high bit of a smaller byte. */
function isPlainWord(word: number): boolean {
  const outside = (word - 0x2020_2020) | (word + 0x0101_0101) | word;
  const escaped = ((word ^ 0x2222_2222) - 0x0101_0101) | ((word ^ 0x5c5c_5c5c) - 0x0101_0101);
  return ((outside | escaped) & 0x8080_8080) === 0;
}

const LABEL_BYTES = 16;
const POINT = 0x2e;
const SPACE = 0x20;
const QUOTE = 0x22;
const ZERO = 0x30;
const BACKSLASH = 0x5c;
const TILDE = 0x7e;
/** Length of the longest escape sequence, such as `\u0000`. */
const ESCAPED_BYTES_MAX = 6;
const INT32_MAX = 0x7fffffff;
const DIGITS_MAX = 10;
