/** Recognizes regular expressions and rewrites that are valid, but are written for another proxy. */
import type { Mistake, Syntax } from "./foreign-syntax.ts";
import { findPlaceholder } from "./placeholders.ts";
import { outlineOf } from "#base/text/regex-outline.ts";

/** An expression for a header, cookie or query parameter. */
export const valueRegex: Syntax = (text) => {
  if (/^(?:~|\/.+\/i$|\/\^)/.test(text)) return DELIMITERS;
  return text.startsWith("*") ? GLOB : null;
};

export const pathRegex: Syntax = (text, key) => {
  if (/^~(?![* ^])|^\/[^^].*\/i$/.test(text)) return null;
  const { prefix, required } = outlineOf(text);
  if (/^[^/]/.test(prefix))
    return { effect: "the expression matches no path", fix: 'a path starts with "/"' };
  if (/%[\da-f]{2}/i.test(required))
    return {
      effect: "the escape matches only a path that is escaped twice",
      fix: String.raw`paths are decoded, so write the character, or a byte as \xC3`,
    };
  if (/\\\?\w+=/.test(text))
    return { effect: "the expression does not see the query", fix: "use query or query_regex" };
  return text.endsWith("/*$") ? GLOB : valueRegex(text, key);
};

/** The value of `rewrite_path`, as it was written or after normalization. */
export const regexRewrite: Syntax = (text) => {
  const others = text.replaceAll(/\$[1-9]|\$metadata\b/g, "");
  const found =
    /\$\{?\w{1,64}\}?|(?:\\|%5C)\d|\{[\w.]{1,64}\}/.exec(others)?.[0] ?? findPlaceholder(others);
  if (found === null) return null;
  return {
    effect: `${JSON.stringify(found)} is not expanded, and becomes part of the path`,
    fix: "write $1 to $9 for the groups of path_regex; the query is always kept",
  };
};

const DELIMITERS: Mistake = {
  effect: "a leading ~ and enclosing slashes are part of the expression",
  fix: "omit them, and start with (?i) to ignore case",
};
const GLOB: Mistake = {
  effect: "a star repeats the character before it",
  fix: 'write ".*" for any text',
};
