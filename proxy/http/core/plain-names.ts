/**
 * Scans and classifies header names four bytes at a time. It handles only names that consist of letters and
 * dashes, as nearly all do. Such a name is never a lookalike, so it is either known exactly or not at all.
 */
import { KNOWN_NAMES, NAME, X_FORWARDED } from "./header-names.ts";

/**
 * Returns the offset of the first byte that is neither a letter nor a dash, or -1 if there is none up to
 * the last three bytes before `end`.
 */
export function endOfPlainName(view: DataView, start: number, end: number): number {
  for (let at = start; at + 4 <= end; at += 4) {
    const word = view.getInt32(at, true);
    // Each sum sets a byte's high bit if that byte has reached a bound. No sum carries into the next byte.
    const lower = (word | LOWER_CASE) & LOW_BITS;
    const letters = (lower + 0x1f1f_1f1f) & ~(lower + 0x0505_0505);
    const dashes = ~(((word & LOW_BITS) ^ 0x2d2d_2d2d) + LOW_BITS);
    const others = (~(letters | dashes) | word) & ~LOW_BITS;
    if (others !== 0) return at + ((31 - Math.clz32(others & -others)) >> 3);
  }
  return -1;
}

/** Like `nameOf`, for a name that `endOfPlainName` has scanned. It may read three bytes past `end`. */
export function plainNameOf(view: DataView, start: number, end: number): number {
  const length = end - start;
  const first = view.getInt32(start, true) | LOWER_CASE;
  for (
    let at = FIRST_ENTRIES[slotOf(length, first)] as number;
    at !== 0;
    at = ENTRIES[at] as number
  ) {
    if (ENTRIES[at + LENGTH] === length && startsWithEntry(view, start, at))
      return ENTRIES[at + ID] as number;
  }
  const isForwarded =
    first === PREFIX_WORD && length > PREFIX.length && startsWithEntry(view, start, PREFIX_ENTRY);
  return isForwarded ? X_FORWARDED_OTHER : OTHER;
}

function startsWithEntry(view: DataView, start: number, entry: number): boolean {
  const length = ENTRIES[entry + LENGTH] as number;
  for (let at = 0; at < length; at += 4) {
    const word = view.getInt32(start + at, true) | LOWER_CASE;
    const difference = word ^ (ENTRIES[entry + WORDS + (at >> 2)] as number);
    // The shift drops the bytes after the name.
    if (difference << (Math.max(0, at + 4 - length) * 8) !== 0) return false;
  }
  return true;
}

function slotOf(length: number, firstWord: number): number {
  return (length * 8 + (firstWord & 0x1f)) & 0xff;
}

/** Appends an entry and returns its offset. */
function addEntry(text: string, id: number): number {
  const bytes = new TextEncoder().encode(`${text}   `);
  const at = entries.length;
  entries.push(0, text.length, id);
  for (let from = 0; from < text.length; from += 4)
    entries.push(new DataView(bytes.buffer).getInt32(from, true));
  return at;
}

/** The bit that converts a letter to lower case, for each byte of a word. A dash already has it. */
const LOWER_CASE = 0x2020_2020;
const LOW_BITS = 0x7f7f_7f7f;
/** V8 compiles a local constant into the code, but loads an imported one on every use. */
const { other: OTHER, xForwardedOther: X_FORWARDED_OTHER } = NAME;
const PREFIX = X_FORWARDED;

/** An entry is `[next entry of the slot, or 0 | length | ID | the name's words]`. */
const LENGTH = 1;
const ID = 2;
const WORDS = 3;
const entries = [0];
const FIRST_ENTRIES = new Uint16Array(256);
for (const [text, id] of KNOWN_NAMES) {
  const at = addEntry(text, id);
  const slot = slotOf(text.length, text.charCodeAt(0));
  entries[at] = FIRST_ENTRIES[slot] as number;
  FIRST_ENTRIES[slot] = at;
}
const PREFIX_ENTRY = addEntry(PREFIX, X_FORWARDED_OTHER);
const PREFIX_WORD = entries[PREFIX_ENTRY + WORDS];
const ENTRIES = Int32Array.from(entries);
