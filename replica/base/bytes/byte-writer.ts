/**
 * Writes numbers, bytes and strings into a growable byte array.
 *
 * The values are trusted and are not validated: a number that is out of range for its field wraps
 * around, as in a typed array. After `reset`, a writer can be reused without reallocating.
 */

/** An append-only byte buffer. Call `finish` to get a copy of its contents. */
export class ByteWriter {
  #bytes: Uint8Array;
  #view: DataView;
  #length = 0;

  /** `bytesExpected` is the initial capacity. The buffer grows as needed. */
  constructor(bytesExpected = 256) {
    this.#bytes = new Uint8Array(Math.max(16, bytesExpected));
    this.#view = new DataView(this.#bytes.buffer);
  }

  /** Number of bytes written since construction or the last `reset`. */
  get length(): number {
    return this.#length;
  }

  /** Discards the contents but keeps the allocated memory. */
  reset(): void {
    this.#length = 0;
  }

  /** Returns a copy of the bytes written. */
  finish(): Uint8Array {
    return this.#bytes.slice(0, this.#length);
  }

  u8(value: number): void {
    const at = this.#grow(1);
    this.#bytes[at] = value;
  }

  u16le(value: number): void {
    const at = this.#grow(2);
    this.#view.setUint16(at, value, true);
  }

  u16be(value: number): void {
    const at = this.#grow(2);
    this.#view.setUint16(at, value, false);
  }

  /** Writes a 32-bit little-endian integer and returns its offset, for use with `patchU32le`. */
  u32le(value: number): number {
    const at = this.#grow(4);
    this.#view.setUint32(at, value, true);
    return at;
  }

  /**
   * Overwrites the 32-bit little-endian integer at `at`, to fill in a count that is known only
   * later.
   */
  patchU32le(at: number, value: number): void {
    this.#view.setUint32(at, value, true);
  }

  u64le(value: bigint): void {
    const at = this.#grow(8);
    this.#view.setBigUint64(at, value, true);
  }

  i64le(value: bigint): void {
    const at = this.#grow(8);
    this.#view.setBigInt64(at, value, true);
  }

  /** Writes a number from 0 to 2^53 - 1 as a 64-bit little-endian integer. */
  u53le(value: number): void {
    const at = this.#grow(8);
    const high = Math.floor(value / 0x1_0000_0000);
    this.#view.setUint32(at, value - high * 0x1_0000_0000, true);
    this.#view.setUint32(at + 4, high, true);
  }

  f64le(value: number): void {
    const at = this.#grow(8);
    this.#view.setFloat64(at, value, true);
  }

  f64be(value: number): void {
    const at = this.#grow(8);
    this.#view.setFloat64(at, value, false);
  }

  raw(bytes: Uint8Array): void {
    const byteCount = bytes.length;
    const at = this.#grow(byteCount);
    if (byteCount > SHORT_BYTES) {
      this.#bytes.set(bytes, at);
      return;
    }
    const target = this.#bytes;
    for (let index = 0; index < byteCount; index += 1) target[at + index] = bytes[index] ?? 0;
  }

  /** Writes a string as UTF-8 and returns the number of bytes. A lone surrogate becomes U+FFFD. */
  text(text: string): number {
    const start = this.#length;
    if (text.length <= SHORT_TEXT_LENGTH && this.#ascii(text)) return text.length;
    this.#length = start;
    // A UTF-16 code unit needs at most three bytes in UTF-8.
    this.#grow(text.length * 3);
    const { written } = ENCODER.encodeInto(text, this.#bytes.subarray(start));
    this.#length = start + written;
    return written;
  }

  /**
   * Writes `text` if it is ASCII. Otherwise returns false, and the caller must discard the partial
   * write.
   */
  #ascii(text: string): boolean {
    const start = this.#grow(text.length);
    const target = this.#bytes;
    for (let index = 0; index < text.length; index += 1) {
      const code = text.charCodeAt(index);
      if (code > 0x7f) return false;
      target[start + index] = code;
    }
    return true;
  }

  /**
   * Extends the length by `byteCount`, growing the buffer if needed, and returns the offset to
   * write at.
   */
  #grow(byteCount: number): number {
    const at = this.#length;
    const needed = at + byteCount;
    if (needed > this.#bytes.length) {
      const larger = new Uint8Array(Math.max(needed, this.#bytes.length * 2));
      larger.set(this.#bytes.subarray(0, at));
      this.#bytes = larger;
      this.#view = new DataView(larger.buffer);
    }
    this.#length = needed;
    return at;
  }
}

/** Up to this many bytes, copying in a loop is faster than calling `set`. */
const SHORT_BYTES = 24;
/** Up to this string length, encoding in a loop is faster than `TextEncoder`. */
const SHORT_TEXT_LENGTH = 40;
const ENCODER = new TextEncoder();
