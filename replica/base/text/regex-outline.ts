/**
 * Finds the size and literal text of a regular expression in RE2 syntax without compiling it. Compiling is itself
 * expensive, because `a{1000}` becomes a thousand instructions, so the limits must be checked first.
 *
 * The size is an upper bound for a valid expression. The parser finds the syntax errors.
 */

export interface RegexOutline {
  /** The cost of compiling: the length of the source plus the number of instructions. */
  readonly size: number;
  /** Number of capturing groups. */
  readonly groups: number;
  /** Literal text at the start of every text that matches, apart from its case. */
  readonly prefix: string;
  /** Literal text that occurs in every text that matches, apart from its case. */
  readonly required: string;
  /** The expression has a `|` outside of all groups. */
  readonly hasBranches: boolean;
  /** Describes what is allowed instead, if the expression has a construct that is not supported. */
  readonly problem: string | null;
}

/** Maximum sum of the sizes of an app's expressions, which fits more than 1,000 usual paths. */
export const REGEX_SIZE_MAX = 250_000;

/** A run of literal characters, an unrepeated `^` or `|`, or any other item, whose `text` is empty. */
interface Item {
  readonly kind: "literal" | "^" | "|" | "other";
  text: string;
  /** The number of instructions, apart from those for `text`. */
  readonly size: number;
}

/** Takes time linear in the length of `source`. */
export function outlineOf(source: string): RegexOutline {
  const open: Item[][] = [];
  let items: Item[] = [];
  let groups = 0;
  let flags = "";
  let foldingSize = 0;
  let problem: string | null = null;
  for (let at = 0; at < source.length;) {
    const token = matchAt(WORD, source, at) || tokenAt(source, at);
    at += token.length;
    if (isPlain(token)) {
      appendText(items, token);
      continue;
    }
    if (token.length > 1)
      problem ??= UNSUPPORTED.find(([pattern]) => pattern.test(token))?.[1] ?? null;
    if (token.length > 1 && flags.includes("i")) foldingSize += foldingSizeOf(token);
    if (token[0] === "(") {
      flags += /^\(\?([a-zU]*)/.exec(token)?.[1] ?? "";
      // A repetition after a change of flags applies to the item before it.
      if (token.endsWith(")")) continue;
      if (!token.endsWith(":")) groups += 1;
      open.push(items);
      items = [];
    } else if (token === ")") {
      const size = sizeOf(items);
      if (open.length === 0) problem ??= UNBALANCED;
      items = open.pop() ?? [];
      items.push({ kind: "other", text: "", size: size + 3 });
    } else if (!isRepetition(token)) append(items, token);
    else if (items.length > 0) repeatLast(items, token);
    else problem ??= "a character or group before each *, + and ?";
  }
  if (open.length > 0) problem ??= UNBALANCED;
  const hasBranches = items.some(({ kind }) => kind === "|");
  const certain = hasBranches ? [] : items;
  const isAnchored = certain[0]?.kind === "^" && !flags.includes("m");
  return {
    size: sizeOf(items) + source.length + foldingSize + SIZE_MIN,
    groups,
    prefix: isAnchored ? (certain.find(({ kind }) => kind !== "^")?.text ?? "") : "",
    required: certain.reduce((best, { text }) => (text.length > best.length ? text : best), ""),
    hasBranches,
    problem,
  };
}

/** Returns an expression that matches only where a valid expression matches a complete text. */
export function anchorRegex(source: string): string {
  return outlineOf(source).hasBranches ? `^(?:${source})$` : `^${source}$`;
}

export function quoteRegex(text: string): string {
  return text.replaceAll(/[$()*+.?[\\\]^{|}]/g, "\\$&");
}

export function isRepetition(token: string): boolean {
  const first = token[0];
  return first === "*" || first === "+" || first === "?" || (first === "{" && token.length > 1);
}

/** Returns the character, escape, class, repetition or start of a group at a position. */
export function tokenAt(source: string, start: number): string {
  const first = source[start] as string;
  if (isPlain(first)) return first;
  if (first !== "[") return matchAt(TOKEN, source, start);
  // The first character of a class can be a closing bracket.
  let at = start + (source[start + 1] === "^" ? 2 : 1);
  while (at < source.length) {
    at += classItemAt(source, at).length;
    if (source[at] === "]") break;
  }
  return source.slice(start, at + 1);
}

/** Returns the character, range or named class at a position inside brackets. */
export function classItemAt(source: string, at: number): string {
  return matchAt(CLASS_ITEM, source, at);
}

/** Returns whether a text starts with one of the most common literal characters, which `WORD` matches. */
function isPlain(text: string): boolean {
  const code = text.charCodeAt(0);
  return (code >= 0x61 && code <= 0x7a) || (code >= 0x2f && code <= 0x39) || code === 0x2d;
}

/** The pattern must match at every position. */
function matchAt(pattern: RegExp, source: string, at: number): string {
  pattern.lastIndex = at;
  return (pattern.exec(source) as RegExpExecArray)[0];
}

function append(items: Item[], token: string): void {
  if (/^(?:[^$.[\\^|]|\\[^a-z\d])$/i.test(token)) return appendText(items, token.slice(-1));
  const kind = token === "^" || token === "|" ? token : "other";
  items.push({ kind, text: "", size: kind === "|" ? 2 : 1 });
}

function appendText(items: Item[], text: string): void {
  const last = items.at(-1);
  if (last?.kind === "literal") last.text += text;
  else items.push({ kind: "literal", text, size: 0 });
}

/** To ignore case, the parser visits every character of every range in a class. */
function foldingSizeOf(token: string): number {
  if (!/^(?:\[|\\w)/i.test(token)) return 0;
  const ranges = token.match(/-|\\w|\[:/gi)?.length ?? 0;
  return ranges * (/\\[\dx]/.test(token) ? 128 : 20);
}

function repeatLast(items: Item[], token: string): void {
  const last = items.at(-1) as Item;
  // Only the last character of a literal is repeated.
  const size = last.kind === "literal" ? 1 : last.size;
  last.text = last.text.slice(0, -1);
  if (last.text === "") items.pop();
  const [, least = "0", comma, most] = /^\{(\d+)(,)?(\d+)?/.exec(token) ?? [];
  const copies = Math.min(Math.max(Number(least), Number(most ?? 1), 1), COPIES_MAX);
  const branches =
    token[0] === "{" && comma === undefined ? 0 : Math.max(copies - Number(least), 0) + 1;
  const total = Math.min(size * copies + branches, Number.MAX_SAFE_INTEGER);
  items.push({ kind: "other", text: "", size: total });
}

function sizeOf(items: readonly Item[]): number {
  return items.reduce((sum, { size, text }) => sum + size + text.length, 0);
}

const WORD = /[a-z/0-9-]*/y;
const CHARACTER = String.raw`\\x[\dA-Fa-f]{2}|\\[0-7]{1,3}|\\x\{|\\.`;
const COUNT = String.raw`(?:0|[1-9]\d*)`;
const TOKEN = new RegExp(
  String.raw`${CHARACTER}|\(\?(?:[a-zU-]*[:)]|P?<\w+>|<?[=!]|P=|[>#|])|(?:[*+?]|\{${COUNT}(?:,${COUNT}?)?\})\??|.`,
  "sy",
);
const CLASS_ITEM = new RegExp(
  String.raw`\[:\^?[a-z]+:\]|\\[dswDSW]|(?:${CHARACTER}|.)(?:-(?:${CHARACTER}|[^\]]))?`,
  "sy",
);
const UNSUPPORTED: readonly (readonly [token: RegExp, allowed: string])[] = [
  [/^\(\?<?[=!]/, "no lookahead or lookbehind; write a separate rule for the exception"],
  [/^(?:\\[1-9]|\(\?P=)$/, "no backreferences"],
  [/^\(\?\|/, "no branch reset groups; write (?:...) instead of (?|...)"],
  [/^\(\?>/, "no atomic groups; write (?:...) instead of (?>...)"],
  [/^\(\?#/, "no comments; remove (?#...)"],
  [/^(?:[^\\]|\\.)*?\\Q/, String.raw`no quoting with \Q...\E; escape each special character`],
  // Expressions match bytes, so they cannot name other characters.
  [/^(?:[^\\]|\\.)*?\\(?:[pP]|x\{)/, String.raw`no \p or \x{...}; write a byte as \xC3`],
];
const UNBALANCED = "balanced parentheses";
/** RE2 rejects a count above 1,000. */
const COPIES_MAX = 1_001;
/** The fixed cost of every expression. */
const SIZE_MIN = 32;
