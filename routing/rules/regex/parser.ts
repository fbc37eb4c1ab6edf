/** Parses a regular expression in RE2 syntax, in time linear in its length. */
import { failure, type Result, success } from "#base/result.ts";
import { isRepetition, tokenAt } from "#base/text/regex-outline.ts";
import type { Assertion } from "./assertions.ts";
import { type CharacterSet, characterSetOf } from "./character-sets.ts";

export type Term =
  | { readonly kind: "character"; readonly key: string; readonly set: CharacterSet }
  | { readonly kind: "assertion"; readonly key: Assertion }
  | Group
  | Repeat;

export interface Group {
  readonly kind: "group";
  /** Terms with the same key match the same texts. */
  readonly key: string;
  /** The number of a capturing group, and otherwise 0. */
  readonly capture: number;
  readonly branches: readonly (readonly Term[])[];
}

export interface Repeat {
  readonly kind: "repeat";
  readonly key: string;
  readonly term: Term;
  readonly min: number;
  readonly max: number;
  readonly isLazy: boolean;
}

/**
 * Returns the syntax tree or an error's description. The source's outline must have no `problem`. With
 * `widensCase`, the tree also matches the other cases of the texts that the source matches.
 */
export function parseRegex(source: string, widensCase = false): Result<Group, string> {
  const parser = new Parser(source);
  // A dot also matches a line break, because `%0A` must not lead around a rule that ends in `.*$`.
  const tree = parser.readGroup(widensCase ? `s${WIDENS_CASE}` : "s", 0, 0);
  return parser.problem === null ? success(tree) : failure(parser.problem);
}

class Parser {
  problem: string | null = null;
  readonly #source: string;
  readonly #names = new Set<string>();
  #at = 0;
  #captures = 0;
  /** Number of repetitions that apply to another one without a group, as in `a*(?i)*`. */
  #stackedRepeats = 0;

  constructor(source: string) {
    this.#source = source;
  }

  /** Reads up to and including the closing parenthesis. */
  readGroup(firstFlags: string, capture: number, depth: number): Group {
    if (depth > DEPTH_MAX) this.problem ??= TOO_DEEP;
    const start = this.#at;
    let terms: Term[] = [];
    const branches = [terms];
    let flags = firstFlags;
    let followsRepeat = false;
    while (this.#at < this.#source.length && this.problem === null) {
      const token = tokenAt(this.#source, this.#at);
      this.#at += token.length;
      if (token === ")") break;
      const isRepeat = isRepetition(token);
      if (isRepeat && followsRepeat) this.problem = "invalid nested repetition operator";
      else if (isRepeat) this.#repeatLast(terms, token, flags);
      else if (token === "|") branches.push((terms = []));
      else if (token[0] !== "(") this.#appendAtom(terms, token, flags);
      else if (token.endsWith(")")) flags = this.#changeFlags(flags, token);
      else if (token.endsWith(":"))
        terms.push(this.readGroup(this.#changeFlags(flags, token), 0, depth + 1));
      else terms.push(this.readGroup(flags, this.#addCapture(token), depth + 1));
      followsRepeat = isRepeat;
    }
    const key = `(${firstFlags}:${this.#source.slice(start, this.#at)}`;
    return { kind: "group", key, capture, branches };
  }

  #appendAtom(terms: Term[], token: string, flags: string): void {
    const assertion = ASSERTIONS.get(token)?.[Number(flags.includes("m"))];
    if (assertion !== undefined) return void terms.push({ kind: "assertion", key: assertion });
    const set =
      token === "."
        ? characterSetOf(flags.includes("s") ? ANY_CLASS : "[^\\n]", false)
        : characterSetOf(token, ignoresCase(token, flags));
    if (typeof set === "string") this.problem = set;
    else terms.push({ kind: "character", key: set.key, set });
  }

  #repeatLast(terms: Term[], token: string, flags: string): void {
    const term = terms.pop();
    const [, least, comma, most] = /^\{(\d+)(,)?(\d+)?/.exec(token) ?? [];
    const min = Number(least ?? token[0] === "+");
    const isExact = least !== undefined && comma === undefined;
    const max = isExact ? min : token[0] === "?" ? 1 : Number(most ?? Infinity);
    const isLazy = (token.length > 1 && token.endsWith("?")) !== flags.includes("U");
    if (term === undefined) this.problem = "missing argument to repetition operator";
    else if (min > max || Number(most ?? min) > COUNT_MAX) this.problem = "invalid repeat count";
    else if (term.kind === "repeat" && ++this.#stackedRepeats > DEPTH_MAX) this.problem = TOO_DEEP;
    else terms.push({ kind: "repeat", key: `{${min},${max}}${term.key}`, term, min, max, isLazy });
  }

  #changeFlags(flags: string, token: string): string {
    const [isValid, on = "", off = ""] = /^\(\?([imsU]*)(?:-([imsU]+))?.$/.exec(token) ?? [];
    if (!isValid) this.problem = "invalid or unsupported Perl syntax";
    return FLAGS.filter((flag) => (flags + on).includes(flag) && !off.includes(flag)).join("");
  }

  #addCapture(token: string): number {
    const name = /<(\w+)>/.exec(token)?.[1] ?? "";
    if (this.#names.has(name)) this.problem = "duplicate capture group name";
    if (name !== "") this.#names.add(name);
    return (this.#captures += 1);
  }
}

/**
 * Unlike `(?i)`, `WIDENS_CASE` leaves classes such as `[^a-z]` and `[A-Z]` as they are. The first would match
 * fewer texts, and the second would turn a rule against upper case into one against all letters.
 */
function ignoresCase(token: string, flags: string): boolean {
  if (flags.includes("i")) return true;
  if (!flags.includes(WIDENS_CASE)) return false;
  if (token[0] !== "[") return true;
  const set = characterSetOf(token, false);
  const isLowerCase = (code: number): boolean => code >= 0x61 && code <= 0x7a;
  return !/^\[\^|\[:\^/.test(token) && typeof set !== "string" && set.members.some(isLowerCase);
}

/** The class that matches every character. */
export const ANY_CLASS = String.raw`[\d\D]`;
/** A flag that no expression can set or clear. */
const WIDENS_CASE = "w";
const FLAGS = ["i", "m", "s", "U", WIDENS_CASE];
/** The meaning of each token without and with the flag `m`. */
const ASSERTIONS = new Map<string, readonly Assertion[]>([
  ["^", ["start", "line-start"]],
  ["$", ["end", "line-end"]],
  ["\\A", ["start", "start"]],
  ["\\z", ["end", "end"]],
  ["\\b", ["boundary", "boundary"]],
  ["\\B", ["no-boundary", "no-boundary"]],
]);
/** The same limit as in RE2. */
const COUNT_MAX = 1_000;
/** Bounds the recursion of every function that walks a tree. */
const DEPTH_MAX = 256;
const TOO_DEEP = "expression nests too deeply";
