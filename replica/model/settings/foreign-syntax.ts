/**
 * Recognizes text that is written for another proxy: globs, regular expressions, placeholders and
 * comma-separated lists. Patina reads such text literally, so a rule that contains it matches nothing.
 *
 * Each exported `Syntax` checks one kind of value, and a `SyntaxTree` assigns them to the fields of a
 * document. Every pattern runs in linear time, because customers control the input.
 */
import { readNetwork } from "#base/net/network-set.ts";
import { isObject } from "./setting-values.ts";
import { findPlaceholder, replacementFor } from "./placeholders.ts";

export interface Mistake {
  /** Describes how Patina reads the text. It does not quote header values, which can be secret. */
  readonly effect: string;
  /** The right spelling. It also makes sense after the message that rejects a value. */
  readonly fix: string;
}

/** Checks one string. `key` is the name of its field, or its key in a map. */
export type Syntax = (text: string, key: string) => Mistake | null;

/** Mirrors a document without its arrays. A pair stands for a map whose keys the user chooses. */
export type SyntaxTree =
  | Syntax
  | readonly [keys: Syntax, values: SyntaxTree]
  | { readonly [field: string]: SyntaxTree };

type Keys = readonly (string | number)[];

/** Returns the first `WARNINGS_MAX` mistakes in a document, which need not be valid. */
export function syntaxWarnings(
  tree: SyntaxTree,
  document: unknown,
): { keys: Keys; warning: string }[] {
  const found: { keys: Keys; warning: string }[] = [];
  visit(tree, document, [], (keys, { effect, fix }) => {
    if (found.length < WARNINGS_MAX) found.push({ keys, warning: `${effect}; ${fix}` });
  });
  return found;
}

/** Returns a suffix for the message that rejects the value at `keys`, or an empty string. */
export function syntaxHint(tree: SyntaxTree, keys: Keys, value: unknown): string {
  let part: SyntaxTree | undefined = tree;
  const names = keys.filter((key) => typeof key === "string");
  for (const name of names) part = part && childOf(part, name);
  if (typeof part !== "function") return "";
  for (const text of [value].flat()) {
    const mistake = typeof text === "string" ? check(part, text, names.at(-1)) : null;
    if (mistake !== null) return `; ${mistake.fix}`;
  }
  return "";
}

/** Marks free text, and values whose reader rejects every other syntax with a clear message. */
export const unchecked: Syntax = () => null;

/** A path or prefix that requests are compared with, as it was written or after normalization. */
export const matchedPath: Syntax = (written, key) =>
  checkPath(written, key, "list each path or prefix separately");

/** Like `matchedPath`, in a routing rule, which has another key for patterns. */
export const rulePath: Syntax = (written, key) =>
  checkPath(written, key, "write a regular expression in path_regex");

function checkPath(written: string, key: string, forPatterns: string): Mistake | null {
  const text = written.replaceAll("%5C", "\\").replaceAll("%20", " ");
  const effect = `${quote(text)} matches only that literal path`;
  if (text.endsWith(" ")) return { effect, fix: "remove the space at its end" };
  if (text.includes(" - /")) return { effect, fix: "indent all items of the list equally" };
  if (/^\/[^,| ]*(?:[,|] ?| )\//.test(text))
    return { effect, fix: separately(text.split(/(?:[,|] ?| )(?=\/)/)) };
  const at = text.search(PATH_PATTERN);
  if (at < 0 && findPlaceholder(text) === null && !isRoutePattern(text)) return null;
  const bare = text.replace(/^(?:[~^=]{1,2}\*? ?)?\^?/, "");
  const start = bare.search(PATH_PATTERN);
  const rest = start < 0 ? "" : bare.slice(start);
  const stem = quote(bare.slice(0, start < 0 ? undefined : start).replace(/(?<=.)\/$/, ""));
  const unsupported = "this key has no wildcards, regular expressions or placeholders";
  if (rest === "$" || text.startsWith("=") || key === "exempt_paths")
    return { effect, fix: `${unsupported}, so write each exact path, such as ${stem}` };
  // A shorter prefix is not suggested for a pattern in the middle, because it would match other paths too.
  if (!bare.startsWith("/") || !(ANY_REST.test(rest) || (rest === "" && bare !== text)))
    return { effect, fix: `${unsupported}, so ${forPatterns}` };
  const field = key === "path" || key === "path_prefix" ? "path_prefix: " : "the prefix ";
  return { effect, fix: `${unsupported}; ${field}${stem} matches that path and all below it` };
}

/** A path that replaces the path or the prefix of a request. */
export const rewrittenPath: Syntax = (text) => {
  const found = findPlaceholder(text) ?? CAPTURE.exec(text)?.[0];
  if (found === undefined) return null;
  return {
    effect: `${quote(found)} is not expanded, and becomes part of the path`,
    fix:
      "omit the placeholder: replace_prefix keeps the rest of the path, a redirect without a path keeps" +
      " all of it, and both keep the query; rewrite_path expands $1 to $9 from a path_regex",
  };
};

/** A header value, body or path that Patina sends as it is written. */
export const sentText: Syntax = (text) => {
  const found = findPlaceholder(text);
  if (found === null) return null;
  return {
    effect: `${quote(found)} is not expanded, and is sent as it is written`,
    fix: replacementFor(found),
  };
};

/** Like `sentText`. A header can also refer to a variable or to a part of the matched path. */
export const sentHeader: Syntax = (text, name) =>
  sentText(text, name) ??
  (name === "location" && /\$\d/.test(text) ? rewrittenPath(text, name) : null) ??
  (VARIABLE.test(text) ? VARIABLE_VALUE : null);

/** The value that a header, cookie or query parameter must have. */
export const matchedValue: Syntax = (text) => {
  const isPattern = !text.includes("*/*") && VALUE_PATTERN.test(text);
  return isPattern || findPlaceholder(text) !== null ? EXACT_VALUE : null;
};

/** Like `matchedValue`, for a header or cookie, in whose value a comma is unusual. */
export const matchedField: Syntax = (text, name) => {
  const isList = /^[\w.:-]+(?:, ?[\w.:-]+)+$/.test(text) && !LIST_HEADERS.test(name);
  if (/^[\da-f.:]{2,45}\/\d{1,3}$/i.test(text) && readNetwork(text) !== null) return NETWORK_VALUE;
  // In other headers, a bar can be part of an ID such as `auth0|123`.
  const hasAlternatives = /^(?:user-agent|referer|origin|host)$/.test(name) && text.includes("|");
  return isList || hasAlternatives || VARIABLE.test(text) ? EXACT_VALUE : matchedValue(text, name);
};

/** The name of a cookie, query parameter, region, app or network. */
export const plainName: Syntax = (text) => {
  const effect = `${quote(text)} matches only that literal name`;
  if (/^[\w.:-]+(?:[,|] ?[\w.:-]+)+$/.test(text))
    return { effect, fix: separately(text.split(/[,|] ?/)) };
  if (!/[*|^{]|^[~!]|\$$|\[\w-\w|[.\]]\+/.test(text) && findPlaceholder(text) === null) return null;
  return { effect, fix: "write each name in full, without wildcards, negation or placeholders" };
};

export const headerName: Syntax = (text, key) => {
  const effect = `${quote(text)} is read as the header's literal name`;
  const variable = /^\$(?:sent_)?http_(\w+)$/.exec(text)?.[1]?.replaceAll("_", "-");
  if (variable !== undefined) return { effect, fix: `write ${quote(variable)}` };
  const name = quote(text.slice(1));
  if (/^-[\w-]+$/.test(text)) return { effect, fix: `to remove a header, set ${name} to null` };
  if (/^\+[\w-]+$/.test(text))
    return {
      effect,
      fix: `write ${name}; a rule's add_request_headers and add_response_headers keep existing values`,
    };
  return plainName(text, key);
};

export const method: Syntax = (text, key) =>
  ["*", "ANY", "ALL"].includes(text)
    ? { effect: `${quote(text)} is not a method`, fix: "omit the method to match all of them" }
    : plainName(text, key);

export const hostname: Syntax = (text) => {
  const effect = `${quote(text)} matches only that literal host`;
  if (/^[\w.*-]+(?:[,;| ]+[\w.*-]+)+$/.test(text))
    return { effect, fix: separately(text.split(/[,;| ]+/)) };
  if (/^\.[\w-]/.test(text))
    return {
      effect,
      fix: separately([text.slice(1), `**${text}`], "for a domain and its subdomains"),
    };
  if (text !== "_" && !/[~^$(){}\\!,;%]|[^*]\*|\*[^*.]/.test(text)) return null;
  return {
    effect,
    fix: 'the only patterns are "*.DOMAIN" for one label, "**.DOMAIN" for any depth, and the hostname "*"',
  };
};

/** An address or network. Every reader rejects another syntax, so only the fix is shown. */
export const network: Syntax = (text) => {
  const effect = `${quote(text)} is not a network`;
  const items = text.split(/[,\s]+/).filter(Boolean);
  const invalid = items.find((item) => readNetwork(item) === null);
  if (invalid === undefined) return items.length > 1 ? { effect, fix: separately(items) } : null;
  if (/^(?:\*|all|any)$/i.test(invalid))
    return { effect, fix: separately(["0.0.0.0/0", "::/0"], "for all addresses") };
  const octets = /^((?:\d{1,3}\.){1,3})[*x.]*$/.exec(invalid)?.[1]?.split(".").slice(0, -1);
  if (octets === undefined) return null;
  const address = [...octets, "0", "0", "0"].slice(0, 4).join(".");
  return { effect, fix: `write "${address}/${octets.length * 8}"` };
};

/** Accepts the wildcards that a setting supports, and checks any other text with `syntax`. */
export function allowing(wildcard: RegExp, syntax: Syntax): Syntax {
  return (text, key) => (wildcard.test(text) ? null : syntax(text, key));
}

/** Recognizes `/(admin)`, `/a/[id]` and `/admin+`. The files of a Next.js build really have such names. */
function isRoutePattern(path: string): boolean {
  if (/\/_next\/|\.\w{1,16}$/.test(path)) return false;
  return /\/(?:\([\w-]{1,64}\)|\[[\w.-]{1,64}\])(?:\/|$)|[a-z]{3}\+$/i.test(path);
}

function visit(
  tree: SyntaxTree,
  value: unknown,
  keys: Keys,
  report: (keys: Keys, mistake: Mistake) => void,
): void {
  if (tree === unchecked || keys.length > DEPTH_MAX) return;
  if (Array.isArray(value)) {
    for (const [at, item] of value.entries()) visit(tree, item, [...keys, at], report);
  } else if (typeof tree === "function") {
    const key = keys.findLast((one) => typeof one === "string");
    const mistake = typeof value === "string" ? check(tree, value, key) : null;
    if (mistake !== null) report(keys, mistake);
  } else if (isObject(value)) {
    for (const [key, inner] of Object.entries(value)) {
      if (isMap(tree)) visit(tree[0], key, [...keys, key], report);
      visit(childOf(tree, key) ?? unchecked, inner, [...keys, key], report);
    }
  }
}

function childOf(tree: SyntaxTree, key: string): SyntaxTree | undefined {
  if (typeof tree === "function") return undefined;
  if (isMap(tree)) return tree[1];
  return Object.hasOwn(tree, key) ? tree[key] : undefined;
}

function isMap(tree: SyntaxTree): tree is readonly [Syntax, SyntaxTree] {
  return Array.isArray(tree);
}

function check(syntax: Syntax, text: string, key = ""): Mistake | null {
  return text.length > TEXT_LENGTH_MAX ? null : syntax(text, key);
}

function separately(items: readonly string[], purpose = "instead of one string"): string {
  const more = items.length > 4 ? ", ..." : "";
  return `write separate entries ${purpose}: ${items.slice(0, 4).map(quote).join(", ")}${more}`;
}

function quote(text: string): string {
  return JSON.stringify(text.length > 80 ? `${text.slice(0, 80)}...` : text);
}

const EXACT_VALUE: Mistake = {
  effect: "the value looks like a pattern or a list, but matches only the same literal text",
  fix: "write one entry in match for each exact value, or use headers_regex, cookies_regex or query_regex",
};
const VARIABLE_VALUE: Mistake = {
  effect: "the value looks like a variable, but is sent as it is written",
  fix: "write the final text",
};
/** Matches `$user`, `$1` and `/a/$1`, but neither a price such as `$5` or `$1.50` nor a password hash. */
const VARIABLE = /^(?:Bearer |Basic )?\$(?:[a-z]{2,32}|1)$|\/\$\d(?:\/|$)/;
const NETWORK_VALUE: Mistake = {
  effect: "the value looks like a network, but matches only the same literal text",
  fix: "use ip_allow or ip_deny to match the client's address",
};
/**
 * Finds where a pattern starts in a path. Real paths contain `(group)`, `[id]`, `/$metadata`, `/~user` and
 * `a:b`, so those are not patterns.
 */
const PATH_PATTERN =
  /^[~^=]|\((?:\?[:i]|\/?\.[*+]|[^()|]{0,64}\|)|\/\?(?=[.$(]|$)|\.[*+]|[*^|{]|\\[.dw/]|\[(?:\^|\w-\w|\d+\]|\w\w\]\w)|(?<=\/)(?::[a-z]|<[\w:]{1,64}>)|\$$/;
/** Matches a pattern that stands for the rest of a path. */
const ANY_REST = /^(?:\*\*?(?:\/\*)?|\(?\/?\??\.[*+]\)?\??|\(\/\|\$\)(?:\(\.\*\))?|\{\*\w*\})\$?$/;
const VALUE_PATTERN =
  /\*|^[~^!]|^\(\?[:i]|^\/.+\/i$|\$$|\.\+|\\[.dw]|\[(?:\^|\w-\w)|\([^()|]{0,64}\||^[a-z_-]+(?:\|[a-z_-]+)+$/i;
/** Matches a reference to a part of the matched path. */
const CAPTURE = /\$\d|(?:\\|%5C)\d|\*|\{\w{1,64}\}|(?<=\/):[a-z]\w{0,64}/;
/** Matches the request headers whose values are lists. */
const LIST_HEADERS =
  /^(?:accept|access-control-|cache-control|connection|content-|forwarded|if-|pr[ae]|sec-|te$|upgrade|via|x-forwarded-|grpc-)/;
const WARNINGS_MAX = 20;
/** SQL can store arrays of any depth. */
const DEPTH_MAX = 16;
/** No valid value is longer. */
const TEXT_LENGTH_MAX = 65_536;
