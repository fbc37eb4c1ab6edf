/**
 * Reads numbers, bytes and strings from an untrusted byte array.
 *
 * Failures are sticky. The first read past the end, or of an out-of-range value, sets `failure`,
 * and every later read returns zero or an empty value without advancing. A decoder can therefore
 * read all its fields and check `failure` once at the end. Only a loop whose count comes from the
 * input needs an earlier check, which `countU32le` provides. No read throws, allocates more than
 * the size of the input, or returns a value outside its documented range.
 */
import { SHORT_TEXT_BYTES_MAX, shortText } from "./short-text.ts";

/**
 * A cursor over a byte array that never throws. The views it returns share memory with the array.
 */
export class ByteReader {
  /** The input. It is not copied, so it must not be modified while views of it are in use. */
  readonly bytes: Uint8Array;
  #view: DataView | null = null;
  readonly #end: number;
  #offset = 0;
  #failure: string | null = null;
  #flaw: string | null = null;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
    this.#end = bytes.byteLength;
  }

  /** Stable kebab-case reason why reading stopped, or null if no read has failed. */
  get failure(): string | null {
    return this.#failure;
  }

  /**
   * Reason why the input is unusable although it could be parsed, such as a value that cannot be
   * represented. Only the first reason is recorded. Null if there is no such flaw.
   */
  get flaw(): string | null {
    return this.#flaw;
  }

  /** Position of the next read, in bytes from the start. */
  get offset(): number {
    return this.#offset;
  }

  /** Number of unread bytes, or 0 after a failure. */
  get remaining(): number {
    return this.#failure === null ? this.#end - this.#offset : 0;
  }

  /**
   * Marks the reader as failed, unless it already is. Returns 0 so that it can be used in
   * expressions.
   */
  fail(reason: string): 0 {
    this.#failure ??= reason;
    return 0;
  }

  /**
   * Records that the input is unusable (`flaw`) without stopping the reader. Returns 0 so that it
   * can be used in expressions.
   */
  recordFlaw(reason: string): 0 {
    this.#flaw ??= reason;
    return 0;
  }

  /** Reads one byte. Returns 0 after a failure. */
  u8(): number {
    const at = this.#advance(1);
    return at < 0 ? 0 : (this.bytes[at] as number);
  }

  /** Reads an unsigned 16-bit little-endian integer. Returns 0 after a failure. */
  u16le(): number {
    const at = this.#advance(2);
    return at < 0 ? 0 : this.#dataView().getUint16(at, true);
  }

  /** Reads an unsigned 16-bit big-endian integer. Returns 0 after a failure. */
  u16be(): number {
    const at = this.#advance(2);
    return at < 0 ? 0 : this.#dataView().getUint16(at, false);
  }

  /** Reads an unsigned 32-bit little-endian integer. Returns 0 after a failure. */
  u32le(): number {
    const at = this.#advance(4);
    return at < 0 ? 0 : this.#dataView().getUint32(at, true);
  }

  /** Reads an unsigned 64-bit little-endian integer. Returns 0 after a failure. */
  u64le(): bigint {
    const at = this.#advance(8);
    return at < 0 ? 0n : this.#dataView().getBigUint64(at, true);
  }

  /** Reads a signed 64-bit little-endian integer. Returns 0 after a failure. */
  i64le(): bigint {
    const at = this.#advance(8);
    return at < 0 ? 0n : this.#dataView().getBigInt64(at, true);
  }

  /**
   * Reads a 64-bit little-endian integer as a number from 0 to 2^53 - 1. A larger value, or a
   * negative value in a signed field, fails with `number-too-large`.
   */
  u53le(): number {
    const value = this.#u53le();
    return value < 0 ? this.fail("number-too-large") : value;
  }

  /**
   * Like `u53le`, but for a value that is too large it sets `flaw`, returns 0 and lets reading
   * continue.
   */
  u53leOrFlaw(): number {
    const value = this.#u53le();
    return value < 0 ? this.recordFlaw("number-too-large") : value;
  }

  /** Like `u53le`, but clamps a value that is too large to 2^53 - 1. */
  u53leCapped(): number {
    const value = this.#u53le();
    return value < 0 ? Number.MAX_SAFE_INTEGER : value;
  }

  /** Reads a little-endian IEEE 754 double. Returns 0 after a failure. */
  f64le(): number {
    const at = this.#advance(8);
    return at < 0 ? 0 : this.#dataView().getFloat64(at, true);
  }

  /** Reads a big-endian IEEE 754 double. Returns 0 after a failure. */
  f64be(): number {
    const at = this.#advance(8);
    return at < 0 ? 0 : this.#dataView().getFloat64(at, false);
  }

  /**
   * Reads an element count as a little-endian u32. Fails with `count-too-large` if the remaining
   * input is too short for that many elements of at least `bytesEach` bytes, so the size of the
   * input bounds any loop over the count.
   */
  countU32le(bytesEach: number): number {
    const count = this.u32le();
    if (count * bytesEach > this.#end - this.#offset) return this.fail("count-too-large");
    return count;
  }

  /** Returns a view of the next `byteCount` bytes, or an empty array after a failure. */
  view(byteCount: number): Uint8Array {
    const at = this.#advance(byteCount);
    return at < 0 ? EMPTY : this.bytes.subarray(at, at + byteCount);
  }

  skip(byteCount: number): void {
    this.#advance(byteCount);
  }

  /**
   * Reads `byteCount` bytes as UTF-8, preserving a leading byte order mark. Malformed UTF-8 fails
   * with `text-malformed`, because substituting characters would store a different value than the
   * sender has.
   */
  text(byteCount: number): string {
    const text = this.#text(byteCount);
    if (text !== null) return text;
    this.fail("text-malformed");
    return "";
  }

  /** Like `text`, but reads bytes that were skipped earlier, and keeps the position. */
  textAt(offset: number, byteCount: number): string {
    const next = this.#offset;
    this.#offset = offset;
    const text = this.text(byteCount);
    this.#offset = next;
    return text;
  }

  /**
   * Like `text`, but for malformed UTF-8 it sets `flaw`, returns an empty string and lets reading
   * continue.
   */
  textOrFlaw(byteCount: number): string {
    const text = this.#text(byteCount);
    if (text === null) this.recordFlaw("text-malformed");
    return text ?? "";
  }

  /** Returns a view of the input. It is created on first use, because reading `buffer` can copy an array. */
  #dataView(): DataView {
    const { bytes } = this;
    return (this.#view ??= new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength));
  }

  /** Reads eight bytes as a number. Returns -1 if it exceeds 2^53 - 1. */
  #u53le(): number {
    const at = this.#advance(8);
    if (at < 0) return 0;
    const high = this.#dataView().getUint32(at + 4, true);
    return high > 0x1f_ffff ? -1 : high * 0x1_0000_0000 + this.#dataView().getUint32(at, true);
  }

  /** Reads a UTF-8 string. Returns null if it is malformed. */
  #text(byteCount: number): string | null {
    const at = this.#advance(byteCount);
    if (at < 0) return "";
    if (byteCount <= SHORT_TEXT_BYTES_MAX && isAscii(this.bytes, at, at + byteCount))
      return shortText(this.bytes, at, at + byteCount);
    const bytes = this.bytes.subarray(at, at + byteCount);
    const text = DECODER.decode(bytes);
    return text.includes("\ufffd") && !isEncodingOf(bytes, text) ? null : text;
  }

  /** Consumes `byteCount` bytes and returns their offset, or -1 if fewer bytes remain. */
  #advance(byteCount: number): number {
    const at = this.#offset;
    if (this.#failure !== null) return -1;
    if (byteCount > this.#end - at) {
      this.#failure = "truncated";
      return -1;
    }
    this.#offset = at + byteCount;
    return at;
  }
}

const EMPTY = new Uint8Array(0);
const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });
const ENCODER = new TextEncoder();

function isAscii(bytes: Uint8Array, start: number, end: number): boolean {
  for (let at = start; at < end; at += 1) if ((bytes[at] as number) > 0x7f) return false;
  return true;
}

function isEncodingOf(bytes: Uint8Array, text: string): boolean {
  const encoded = ENCODER.encode(text);
  if (encoded.length !== bytes.length) return false;
  return encoded.every((byte, at) => byte === bytes[at]);
}
