/**
 * Copies and scans bytes four at a time. A request needs about 30 short copies, which use about 7%
 * of its CPU time if done byte by byte or with `set` and `subarray`.
 *
 * Creating a `DataView` costs more than a copy, so only long-lived buffers get one.
 */
import { compareRange, copyRange } from "#base/bytes/byte-ranges.ts";

type Viewed = Uint8Array & { readonly [VIEW]?: DataView };

/**
 * Attaches a `DataView` to `bytes` unless it has one, which enables the fast path of `copyBytes`.
 * Returns `bytes`.
 */
export function withView<Bytes extends Uint8Array>(bytes: Bytes): Bytes {
  if (VIEW in bytes) return bytes;
  const value = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  return Object.defineProperty(bytes, VIEW, { value });
}

/** Returns the view that `withView` has attached, if there is one. */
export function viewOf(bytes: Viewed): DataView | undefined {
  return bytes[VIEW];
}

/** Copies `source[start..end)` to offset `at` of `target`, which must be large enough. */
// oxlint-disable-next-line max-params -- An options object per call would cost more than the copy.
export function copyBytes(
  source: Viewed,
  start: number,
  end: number,
  target: Viewed,
  at: number,
): void {
  const length = end - start;
  const from = source[VIEW];
  const to = target[VIEW];
  if (from !== undefined && to !== undefined && length >= WORD && length <= WORDS_BYTES_MAX) {
    const last = length - WORD;
    let index = 0;
    for (; index + WORD < last; index += 2 * WORD) {
      to.setInt32(at + index, from.getInt32(start + index, true), true);
      to.setInt32(at + index + WORD, from.getInt32(start + index + WORD, true), true);
    }
    // The last two words overlap the earlier ones, which saves a loop over the remaining bytes.
    index = Math.min(index, last);
    to.setInt32(at + index, from.getInt32(start + index, true), true);
    to.setInt32(at + last, from.getInt32(start + last, true), true);
  } else if (length > LOOP_BYTES_MAX) {
    if (copyRange.call(source, target, at, start, end) < length)
      throw new RangeError("the range does not fit into its source or its target");
  } else {
    for (let index = 0; index < length; index += 1) {
      target[at + index] = source[start + index] as number;
    }
  }
}

/** Returns whether `bytes`, which must not be shorter than the range, begins with `source[start..end)`. */
export function startsWithRange(
  bytes: Uint8Array,
  source: Uint8Array,
  start: number,
  end: number,
): boolean {
  return compareRange.call(bytes, source, start, end, 0, end - start) === 0;
}

/**
 * Skips four-byte words until one contains a control character or DEL, and returns that offset.
 * Returns `start` if `bytes` has no view.
 */
export function skipPlainWords(bytes: Viewed, start: number, end: number): number {
  const view = bytes[VIEW];
  if (view === undefined) return start;
  let at = skipPrintable(view, start, end);
  while (at + WORD <= end && controlsIn(view.getInt32(at, true)) === 0) at += WORD;
  return at;
}

/**
 * Returns the offset of the first control character or DEL, or -1 if there is none up to the last three
 * bytes before `end`.
 */
export function findControl(view: DataView, start: number, end: number): number {
  for (let at = skipPrintable(view, start, end); at + WORD <= end; at += WORD) {
    const controls = controlsIn(view.getInt32(at, true));
    if (controls !== 0) return at + ((31 - Math.clz32(controls & -controls)) >> 3);
  }
  return -1;
}

/** Skips blocks of four words that are all printable ASCII, as in cookies and tokens, three times as fast. */
function skipPrintable(view: DataView, start: number, end: number): number {
  let at = start;
  for (; at + 4 * WORD <= end; at += 4 * WORD) {
    const flags =
      flagUnprintable(view.getInt32(at, true)) |
      flagUnprintable(view.getInt32(at + WORD, true)) |
      flagUnprintable(view.getInt32(at + 2 * WORD, true)) |
      flagUnprintable(view.getInt32(at + 3 * WORD, true));
    if ((flags & 0x8080_8080) !== 0) break;
  }
  return at;
}

/** Sets the high bit of at least one byte, unless all bytes are from 0x20 to 0x7e. */
function flagUnprintable(word: number): number {
  return (word - 0x2020_2020) | (word + 0x0101_0101);
}

/**
 * Returns a word in which the high bit of the first control character or DEL is the lowest set bit.
 *
 * Subtracting a constant from each byte sets the high bit of bytes that were smaller. The borrow
 * can also flag higher bytes of the same word, which is harmless.
 */
function controlsIn(word: number): number {
  const zeroAtDel = word ^ 0x7f7f_7f7f;
  return (((word - 0x2020_2020) & ~word) | ((zeroAtDel - 0x0101_0101) & ~zeroAtDel)) & 0x8080_8080;
}

const VIEW = Symbol("view");
const WORD = 4;
/** Up to these lengths, a word loop and a byte loop were measured to be faster than `copyRange`. */
const WORDS_BYTES_MAX = 192;
const LOOP_BYTES_MAX = 48;
