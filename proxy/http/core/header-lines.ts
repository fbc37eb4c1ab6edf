/**
 * A strict, single-pass parser for a message's header section. It produces only integers and
 * allocates nothing.
 *
 * Each line becomes five integers: name start and end, trimmed value start and end, and the name's
 * ID. Offsets are relative to the start of the head, so a partial head can move to another buffer.
 * The scan can stop at any byte and resume there. No byte is scanned more than twice, however slowly a
 * client sends, and the result does not depend on how the input is split.
 *
 * Ordinary complete lines are scanned a word at a time. That path rejects nothing, and leaves every other
 * line to the state machine.
 *
 * See RFC 9112 section 5. Where the RFC leaves a choice, the parser rejects: obs-fold, bare CR and
 * bare LF.
 */
import { COLON, CR, IS_TCHAR, IS_VALUE, LF, SPACE, TAB } from "./bytes.ts";
import { bitOf, nameOf } from "./header-names.ts";
import { endOfPlainName, plainNameOf } from "./plain-names.ts";
import type { RefusalCode } from "./refusal.ts";
import { findControl, skipPlainWords, viewOf } from "../../sockets/core/word-views.ts";

/** Results of a resumable parser: more input is needed, the head is complete, or it is invalid. */
export const MORE = 0;
export const DONE = 1;
export const REFUSED = 2;

/** Number of integers stored per header line. */
export const STRIDE = 5;
/** Index of each integer within a line's entry. */
export const NAME_START = 0;
export const NAME_END = 1;
export const VALUE_START = 2;
export const VALUE_END = 3;
export const NAME_ID = 4;

/** CR and LF as a little-endian integer. */
const CRLF = 0x0a0d;

const LINE = 0;
const IN_NAME = 1;
const BEFORE_VALUE = 2;
const IN_VALUE = 3;
const LINE_FEED = 4;
const LAST_LINE_FEED = 5;

/** Parses and holds one header section. It can be reused after `reset`. */
export class HeaderLines {
  /** The parsed lines, with `STRIDE` integers for each of the `count` lines. */
  readonly entries: Int32Array;
  count = 0;
  /** Bit set of the known names that occur; see `bitOf`. */
  names = 0;
  /** Offset of the empty line that ends the section. Valid after `DONE`. */
  end = 0;
  /** The error code of the last failed scan. */
  refusal: RefusalCode = "HEAD_SYNTAX";

  readonly #linesMax: number;
  #phase = LINE;
  /** Offset of the next byte to scan. */
  #at = 0;

  constructor(linesMax: number) {
    this.#linesMax = linesMax;
    this.entries = new Int32Array(linesMax * STRIDE);
  }

  /** Prepares for a header section that starts at offset `at` of its head. */
  reset(at: number): void {
    this.count = 0;
    this.names = 0;
    this.#phase = LINE;
    this.#at = at;
  }

  /** Offset of the next byte to scan. After `DONE`, this is the length of the head. */
  get offset(): number {
    return this.#at;
  }

  /** Returns the offset just past the CRLF of line `index`. */
  lineEnd(index: number): number {
    return index + 1 < this.count ? (this.entries[(index + 1) * STRIDE] as number) : this.end;
  }

  /**
   * Resumes scanning at `bytes[base + offset]`, where `base` is the start of the head. Returns
   * `MORE`, `DONE` or `REFUSED`.
   */
  scan(bytes: Uint8Array, base: number, end: number): number {
    const view = viewOf(bytes);
    if (view === undefined || this.#phase !== LINE) return this.#scanBytes(bytes, base, end);
    const at = this.#scanPlainLines(view, base, end);
    this.#at = at - base;
    if (at + 2 > end || view.getUint16(at, true) !== CRLF) return this.#scanBytes(bytes, base, end);
    this.end = at - base;
    this.#at += 2;
    return DONE;
  }

  /**
   * Scans lines of the form `Name: value`, with at most one space before the value and none after it.
   * Returns the offset of the first other line.
   */
  #scanPlainLines(view: DataView, base: number, end: number): number {
    const { entries } = this;
    let at = base + this.#at;
    let { count, names } = this;
    for (; count < this.#linesMax; count += 1) {
      const nameEnd = endOfPlainName(view, at, end);
      if (nameEnd <= at || nameEnd + 3 > end || view.getUint8(nameEnd) !== 0x3a) break;
      const start = view.getUint8(nameEnd + 1) === 0x20 ? nameEnd + 2 : nameEnd + 1;
      const stop = findControl(view, start, end);
      if (stop < 0 || stop + 2 > end || view.getUint16(stop, true) !== CRLF) break;
      if (view.getUint8(start) === 0x20 || (stop > start && view.getUint8(stop - 1) === 0x20))
        break;
      const name = plainNameOf(view, at, nameEnd);
      const line = count * STRIDE;
      entries[line] = at - base;
      entries[line + 1] = nameEnd - base;
      entries[line + 2] = start - base;
      entries[line + 3] = stop - base;
      entries[line + 4] = name;
      names |= bitOf(name);
      at = stop + 2;
    }
    this.count = count;
    this.names = names;
    return at;
  }

  #scanBytes(bytes: Uint8Array, base: number, end: number): number {
    let at = base + this.#at;
    let phase = this.#phase;
    const view = viewOf(bytes);
    const entries = this.entries;
    while (at < end) {
      const byte = bytes[at] as number;
      switch (phase) {
        case LINE:
          if (byte === CR) phase = LAST_LINE_FEED;
          else if (IS_TCHAR[byte] === 0) return this.#refuse(at - base, codeOfStart(byte));
          else if (this.count === this.#linesMax) {
            return this.#refuse(at - base, "HEAD_TOO_MANY_LINES");
          } else {
            entries[this.count * STRIDE + NAME_START] = at - base;
            phase = IN_NAME;
          }
          if (byte === CR) this.end = at - base;
          at += 1;
          break;
        case IN_NAME: {
          while (at < end && IS_TCHAR[bytes[at] as number] === 1) at += 1;
          if (at === end) break;
          if (bytes[at] !== COLON) return this.#refuse(at - base, codeInName(bytes[at] as number));
          const line = this.count * STRIDE;
          entries[line + NAME_END] = at - base;
          const name = nameOf(bytes, base + (entries[line] as number), at);
          entries[line + NAME_ID] = name;
          this.names |= bitOf(name);
          phase = BEFORE_VALUE;
          at += 1;
          break;
        }
        case BEFORE_VALUE:
          while (at < end && (bytes[at] === SPACE || bytes[at] === TAB)) at += 1;
          if (at === end) break;
          entries[this.count * STRIDE + VALUE_START] = at - base;
          phase = IN_VALUE;
          break;
        case IN_VALUE:
          at = skipPlainWords(bytes, at, end);
          while (at < end && IS_VALUE[bytes[at] as number] === 1) at += 1;
          if (at === end) break;
          if (bytes[at] !== CR) return this.#refuse(at - base, codeInValue(bytes[at] as number));
          this.#endValue(bytes, base, at);
          phase = LINE_FEED;
          at += 1;
          break;
        default:
          if (byte !== LF) return this.#refuse(at - base, "HEAD_BARE_CR");
          at += 1;
          if (phase === LAST_LINE_FEED) {
            this.#at = at - base;
            return DONE;
          }
          phase = LINE;
          if (view === undefined) break;
          this.#at = at - base;
          at = this.#scanPlainLines(view, base, end);
      }
    }
    this.#phase = phase;
    this.#at = at - base;
    return MORE;
  }

  #endValue(bytes: Uint8Array, base: number, at: number): void {
    const line = this.count * STRIDE;
    const start = base + (this.entries[line + VALUE_START] as number);
    let end = at;
    while (end > start && (bytes[end - 1] === SPACE || bytes[end - 1] === TAB)) end -= 1;
    this.entries[line + VALUE_END] = end - base;
    this.count += 1;
  }

  #refuse(at: number, code: RefusalCode): number {
    this.#at = at;
    this.refusal = code;
    return REFUSED;
  }
}

/** Calls `visit` with the index of each line that has this name ID. */
export function eachLine(lines: HeaderLines, name: number, visit: (index: number) => void): void {
  for (let index = 0; index < lines.count; index += 1) {
    if (lines.entries[index * STRIDE + NAME_ID] === name) visit(index);
  }
}

/** Returns the range of a line's value, for a head that begins at offset `base`. */
export function valueRange(
  base: number,
  lines: HeaderLines,
  index: number,
): { start: number; end: number } {
  const line = index * STRIDE;
  return {
    start: base + (lines.entries[line + VALUE_START] as number),
    end: base + (lines.entries[line + VALUE_END] as number),
  };
}

function codeOfStart(byte: number): RefusalCode {
  if (byte === SPACE || byte === TAB) return "HEAD_FOLDED";
  if (byte === LF) return "HEAD_BARE_LF";
  return "HEAD_NAME";
}

function codeInName(byte: number): RefusalCode {
  if (byte === SPACE || byte === TAB) return "HEAD_SPACE_BEFORE_COLON";
  if (byte === LF) return "HEAD_BARE_LF";
  return "HEAD_NAME";
}

function codeInValue(byte: number): RefusalCode {
  return byte === LF ? "HEAD_BARE_LF" : "HEAD_VALUE";
}
