/**
 * Defines the alphabet of regular expressions, and reads the tokens that match one character.
 *
 * Paths and headers have one character per byte. A decoded query parameter can contain any character, but an
 * expression can name only bytes. All other characters therefore share a symbol, apart from the two that are
 * case variants of an ASCII letter.
 */
import { charCodesOf } from "#base/text/char-codes.ts";
import { classItemAt } from "#base/text/regex-outline.ts";

export interface CharacterSet {
  /** Sets with the same key are equal. */
  readonly key: string;
  readonly members: readonly number[];
  /** Has a 1 for each member. */
  readonly has: Uint8Array;
}

/** The number of symbols: the bytes, and the three that follow. */
export const SYMBOLS = 259;
const OTHER = 256;
const KELVIN_SIGN = 257;
const LONG_S = 258;

/** A text with one symbol for each character. The value `SYMBOLS` follows the last one. */
export interface SymbolText {
  readonly symbols: Uint16Array;
  readonly length: number;
}

/** The result is valid until the next call of `charCodesOf`. */
export function toSymbols(text: string): SymbolText {
  const end = text.length;
  const symbols = charCodesOf(text);
  // V8 knows without a search that a string of bytes has no other character.
  let length = end > SHORT_LENGTH && !/[\u0100-\uffff]/.test(text) ? end : 0;
  for (let at = length; at < end; at += 1) {
    const code = symbols[at] as number;
    if (code < OTHER) symbols[length++] = code;
    else if (code < 0xdc00 || code > 0xdfff)
      symbols[length++] = code === 0x212a ? KELVIN_SIGN : code === 0x17f ? LONG_S : OTHER;
  }
  symbols[length] = SYMBOLS;
  return { symbols, length };
}

/** Returns the set of a literal, an escape or a class in brackets, or the description of a syntax error. */
export function characterSetOf(token: string, ignoresCase: boolean): CharacterSet | string {
  const cache = ignoresCase ? FOLDED_SETS : EXACT_SETS;
  const known = cache.get(token);
  if (known !== undefined) return known;
  const has = new Uint8Array(SYMBOLS);
  const problem = (token[0] === "[" ? addClass : addItem)(has, token, ignoresCase);
  if (problem !== null) return problem;
  const members: number[] = [];
  for (let symbol = 0; symbol < SYMBOLS; symbol += 1) if (has[symbol] === 1) members.push(symbol);
  if (cache.size >= CACHED_SETS_MAX) cache.clear();
  return cache.getOrInsert(token, { key: (ignoresCase ? "i" : "-") + token, members, has });
}

function addClass(has: Uint8Array, token: string, ignoresCase: boolean): string | null {
  const isNegated = token[1] === "^";
  let at = isNegated ? 2 : 1;
  do {
    if (at >= token.length) return "missing closing ]";
    const item = classItemAt(token, at);
    const problem = addItem(has, item, ignoresCase);
    if (problem !== null) return problem;
    at += item.length;
  } while (token[at] !== "]");
  if (isNegated) has.set(has.map((bit) => 1 - bit));
  return null;
}

/** Adds a character, a range or a named class. */
function addItem(has: Uint8Array, item: string, ignoresCase: boolean): string | null {
  const [, caret, posix, letter] = /^(?:\[:(\^?)(\w+):\]|\\([dsw]))$/i.exec(item) ?? [];
  const name = posix ?? (letter && item.toLowerCase());
  if (name !== undefined) {
    const ranges = NAMED_CLASSES.get(name);
    if (ranges === undefined) return "invalid character class range";
    const negation = caret ?? (item === name ? "" : "^");
    const named = characterSetOf(`[${negation}${ranges}]`, ignoresCase) as CharacterSet;
    for (const symbol of named.members) has[symbol] = 1;
    return null;
  }
  const [, first = item, last = item] = /^(\\.[\da-f]*|[^\\])-(.+)$/i.exec(item) ?? [];
  const [low, high] = [codeOf(first), codeOf(last)];
  if (low < 0 || high < 0) return "invalid escape sequence";
  if (high < low) return "invalid character class range";
  for (let code = Math.min(low, OTHER); code <= Math.min(high, OTHER); code += 1) {
    has[code] = 1;
    if (ignoresCase) addOtherCases(has, code);
  }
  return null;
}

function addOtherCases(has: Uint8Array, code: number): void {
  const lower = code | 0x20;
  const isAscii = lower >= 0x61 && lower <= 0x7a;
  if (isAscii || (lower >= 0xe0 && lower <= 0xfe && lower !== 0xf7)) has[code ^ 0x20] = 1;
  if (lower === 0x6b) has[KELVIN_SIGN] = 1;
  if (lower === 0x73) has[LONG_S] = 1;
}

/** Returns -1 for an invalid escape. */
function codeOf(written: string): number {
  if (written[0] !== "\\") return written.charCodeAt(0);
  const rest = written.slice(1);
  if (/^x..$/.test(rest)) return parseInt(rest.slice(1), 16);
  if (/^(?:0|[0-7]{2,3})$/.test(rest)) return parseInt(rest, 8);
  if (/^[atnvfr]$/.test(rest)) return "\x07\t\n\v\f\r".charCodeAt("atnvfr".indexOf(rest));
  return /^[^a-z\d]$/i.test(rest) ? rest.charCodeAt(0) : -1;
}

const NAMED_CLASSES = new Map([
  ["\\d", "0-9"],
  ["\\s", String.raw`\t\n\f\r `],
  ["\\w", "0-9A-Za-z_"],
  ["alnum", "0-9A-Za-z"],
  ["alpha", "A-Za-z"],
  ["ascii", String.raw`\0-\x7f`],
  ["blank", String.raw`\t `],
  ["cntrl", String.raw`\0-\x1f\x7f`],
  ["digit", "0-9"],
  ["graph", "!-~"],
  ["lower", "a-z"],
  ["print", " -~"],
  ["punct", "!-/:-@\\[-`{-~"],
  ["space", String.raw`\t-\r `],
  ["upper", "A-Z"],
  ["word", "0-9A-Za-z_"],
  ["xdigit", "0-9A-Fa-f"],
]);
const EXACT_SETS = new Map<string, CharacterSet>();
const FOLDED_SETS = new Map<string, CharacterSet>();
/** Fits every literal and the usual classes. */
const CACHED_SETS_MAX = 256;
const SHORT_LENGTH = 32;
