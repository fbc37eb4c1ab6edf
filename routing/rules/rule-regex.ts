/**
 * Lists the regular expressions in routing rules, and validates their syntax and size. These checks also apply
 * to stored rules. `app-regexes.ts` checks the cost of matching.
 */
import { LruCache } from "#base/lru-cache.ts";
import type { ValueProblem } from "#model/settings/setting-values.ts";
import { outlineOf, REGEX_SIZE_MAX, type RegexOutline } from "#base/text/regex-outline.ts";
import { type CaseFields, selectCaseless } from "./path-case.ts";
import { parseRegex } from "./regex/parser.ts";
import type { ValueSource } from "./rule-request.ts";

/** The keys of a match that have an expression for each name, and the parts of a request that they read. */
export const REGEX_SOURCES = [
  ["headers_regex", "headers"],
  ["cookies_regex", "cookies"],
  ["query_regex", "query"],
] as const;

/** The parts of a rule that refer to regular expressions. */
export interface RegexFields extends CaseFields {
  readonly match?: readonly RegexMatch[] | undefined;
  readonly rewrite_path?: string | undefined;
}

type RegexMatch = { readonly path_regex?: string } & {
  readonly [Key in (typeof REGEX_SOURCES)[number][0]]?: Readonly<Record<string, string>>;
};

/** One occurrence of an expression. */
export interface RegexUse {
  /** The position in `routes`. */
  readonly path: ValueProblem["path"];
  readonly part: ValueSource | "path";
  /** The name of the header, cookie or parameter, or "". */
  readonly name: string;
  readonly source: string;
  readonly rewrite: string | undefined;
  /** True for the `path_regex` of a rule that ignores case. */
  readonly ignoresCase?: boolean;
}

/** Returns the first expression that is invalid or exceeds a limit. */
export function findRegexProblem(rules: readonly RegexFields[]): ValueProblem | undefined {
  const outlines = new Map<string, RegexOutline>();
  /** Records for each expression of a path whether a rule rewrites with it. */
  const hasRewrite = new Map<string, boolean>();
  let total = 0;
  for (const { path, part, source, rewrite } of regexesIn(rules)) {
    const known = outlines.get(source) ?? VALID.get(source);
    const outline = known ?? outlineOf(source);
    // Rules share the automaton for a path's expression, but each rewrite is checked separately.
    const earlier = part === "path" ? hasRewrite.get(source) : undefined;
    if (earlier === undefined || (earlier && rewrite !== undefined)) total += outline.size;
    if (part === "path") hasRewrite.set(source, earlier === true || rewrite !== undefined);
    const allowed =
      outline.problem ??
      sizeProblemOf(outline, total) ??
      groupProblemOf(outline, rewrite) ??
      (known === undefined ? syntaxProblemOf(source) : null);
    if (allowed !== null) return { path, found: source, allowed };
    outlines.set(source, outline);
    if (known === undefined && source.length <= CACHED_LENGTH_MAX) VALID.set(source, outline);
  }
  return undefined;
}

export function regexesIn(rules: readonly RegexFields[]): RegexUse[] {
  const all: RegexUse[] = [];
  const caseless = selectCaseless(rules);
  for (const [index, rule] of rules.entries()) {
    const { match = [], rewrite_path: rewrite } = rule;
    const ignoresCase = caseless.has(rule);
    for (const [at, one] of match.entries()) {
      if (one.path_regex !== undefined) {
        const path = [index, "match", at, "path_regex"];
        all.push({ path, part: "path", name: "", source: one.path_regex, rewrite, ignoresCase });
      }
      if ((one.headers_regex ?? one.cookies_regex ?? one.query_regex) === undefined) continue;
      for (const [key, part] of REGEX_SOURCES) {
        for (const [name, source] of Object.entries(one[key] ?? {}))
          all.push({
            path: [index, "match", at, key, name],
            part,
            name,
            source,
            rewrite: undefined,
          });
      }
    }
  }
  return all;
}

/** Returns the total size of the expressions, which is about twice their length. */
export function sumRegexSizes(rules: readonly RegexFields[]): number {
  return regexesIn(rules).reduce((sum, { source }) => sum + outlineOf(source).size, 0);
}

function sizeProblemOf({ size }: RegexOutline, total: number): string | null {
  if (size > ONE_SIZE_MAX)
    return "a simpler regular expression; write + or * instead of a large count, or split a long list";
  if (total <= REGEX_SIZE_MAX) return null;
  return (
    `regular expressions with a total size of ${REGEX_SIZE_MAX}, which is about 2,500 short ones;` +
    " use path or path_prefix for the others"
  );
}

function groupProblemOf({ groups }: RegexOutline, rewrite: string | undefined): string | null {
  const missing = rewrite?.match(/\$\d/g)?.find((reference) => Number(reference[1]) > groups);
  return missing === undefined ? null : `a group in parentheses for the ${missing} in rewrite_path`;
}

function syntaxProblemOf(source: string): string | null {
  const parsed = parseRegex(source);
  return parsed.ok ? null : `RE2 syntax, but found: ${parsed.error}`;
}

/** Fits a list of words that has the maximum length. */
const ONE_SIZE_MAX = 40_000;
/** The outlines of recently validated expressions, because a change repeats most of an app's expressions. */
const VALID = new LruCache<string, RegexOutline>(4_096);
const CACHED_LENGTH_MAX = 200;
