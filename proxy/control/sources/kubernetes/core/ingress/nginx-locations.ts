/**
 * Decides which requests an Ingress's path matches, as the locations that ingress-nginx generates
 * do.
 *
 * On a host without expressions, an exact location wins, and then the longest prefix of characters.
 * If any Ingress for the host has `use-regex` or a rewrite, all paths become expressions that
 * ignore case, and are tried in the order of `host-rules.ts`.
 *
 * Patina also understands paths that are written for other controllers, such as `/api/*`, but never
 * at the expense of a protected path.
 */
import { outlineOf, quoteRegex } from "#base/text/regex-outline.ts";
import { withoutLookahead } from "./nginx-lookaheads.ts";
import type { IngressPath, RouteMatch } from "../resources.ts";

/** The relation of a path to the others of its host. */
export interface PathFacts {
  /** An Ingress for the host has `use-regex` or a rewrite. */
  readonly hasRegex: boolean;
  /** The `protectionOf` the path's Ingress. */
  readonly protection: number;
  /**
   * Another Ingress with at least the same protection may receive the requests that the path does
   * not match.
   */
  readonly isInProtectedPath: boolean;
  /** Like `isInProtectedPath`, but that Ingress has more protection. */
  readonly isException: boolean;
  /** Like `isInProtectedPath`, but also true if that Ingress has a longer path. */
  readonly overlapsProtection: boolean;
  /** The types with which the host has this path. */
  readonly types: readonly string[];
  /** The host also has the path without its trailing slash. */
  readonly hasBarePath: boolean;
  /** The Ingress whose equal path takes precedence. */
  readonly replacedBy:
    | {
        readonly name: string;
        readonly namespace: string | undefined;
        readonly isReported: boolean;
      }
    | undefined;
}

interface Locations {
  readonly matches: readonly RouteMatch[];
  /** The host's order of expressions replaces the ranks of the matches. */
  readonly isOrdered?: boolean;
  /** Matches the requests that are redirected to the path, because they lack its trailing slash. */
  readonly redirected?: RouteMatch | undefined;
  /** Describes a difference from nginx. */
  readonly note?: string | undefined;
}

interface Options extends PathFacts {
  /** The value of `nginx_annotations`. */
  readonly isEnabled: boolean;
  /** The Ingress itself has `use-regex`, or rewrites the path. */
  readonly isExpression: boolean;
  readonly isRewritten: boolean;
}

export function locate(entry: IngressPath, options: Options): Locations {
  const { isEnabled, hasRegex, protection, isInProtectedPath, overlapsProtection } = options;
  const path = entry.path || "/";
  const isExact = entry.pathType === "Exact";
  if (path === "/" && options.isRewritten)
    return { matches: [regexMatch("(?i)^/", Number(isExact))] };
  if (path === "/" && !isExact) return { matches: [{ path: { value: path } }] };
  if (isAcmePath(entry) && (isExact || !hasRegex))
    return { matches: [literalMatch(path, isExact)] };
  if (hasRegex && (isEnabled || protection > 0 || isInProtectedPath))
    return locateExpression(entry, options);
  const isGlob = entry.pathType === "ImplementationSpecific" && path.endsWith("/*");
  if (!isGlob && !looksLikeRegex(entry)) return locateLiteral(entry, options);
  // Without the setting, an expression responds with an error, and must keep its requests.
  if (isInProtectedPath && (isEnabled || !looksLikeRegex(entry))) {
    const note =
      "is literal text, as in nginx, because it overlaps with a protected path; set use-regex, or use a prefix";
    return { matches: [characterPrefix(path)], note };
  }
  const note = isEnabled
    ? "is read as a pattern, although nginx reads it as literal text"
    : undefined;
  if (!looksLikeRegex(entry)) return { matches: [literalMatch(path.slice(0, -1), false)], note };
  const source = `${overlapsProtection ? "" : "(?i)"}^${path}`;
  return { matches: [regexMatch(source, outlineOf(source).prefix.length)], note };
}

/** ingress-nginx exempts these paths from authentication and from the redirect to HTTPS. */
export function isAcmePath({ path = "" }: IngressPath): boolean {
  return /^\/\.well-known\/acme-challenge(?:\/[\w-]*)?$/.test(path);
}

export function looksLikeRegex({ path = "", pathType }: IngressPath): boolean {
  return pathType === "ImplementationSpecific" && SPECIAL.test(path.replace(/\/\*$/, "/"));
}

/** Expressions match the bytes of a path, so other characters than ASCII become escapes. */
function regexMatch(source: string, rank: number): RouteMatch {
  const value = source.replaceAll(/[^ -~]+/g, (text) =>
    encodeURIComponent(text.toWellFormed()).replaceAll("%", "\\x"),
  );
  return { path: { type: "RegularExpression", value, rank } };
}

function locateExpression(entry: IngressPath, options: Options): Locations {
  const { isEnabled, isExpression, isException, types } = options;
  const path = entry.path || "/";
  const { pathType } = entry;
  const ordered = (source: string): Locations => ({
    matches: [regexMatch(source, path.length)],
    isOrdered: true,
  });
  if (isAcmePath(entry)) return ordered(strictSource(path, "Prefix"));
  if (isExpression) return ordered(`(?i)^${withoutLookahead(path)}`);
  // Another Ingress's annotation must not widen an exception to a protected path.
  if (isException && !SPECIAL.test(path)) {
    const note =
      "keeps its case and its type although the host has expressions, because it overlaps with a protected path";
    return { ...ordered(strictSource(path, pathType)), note: isEnabled ? note : undefined };
  }
  if (path === "/") return ordered("^/$");
  const needsSlash = pathType === "Prefix" && types.includes("Exact") && !path.endsWith("/");
  return ordered(`(?i)^${withoutLookahead(needsSlash ? `${path}/` : path)}`);
}

function locateLiteral({ path: written, pathType }: IngressPath, options: Options): Locations {
  const { isEnabled, isInProtectedPath, hasBarePath, types } = options;
  const path = written || "/";
  const isExact = pathType === "Exact";
  // Patina would normalize such a path to a wider one.
  if (options.isException && /[%;]|\/\//.test(path))
    return { matches: [regexMatch(strictSource(path, pathType), path.length)] };
  if (path !== "/" && path.endsWith("/")) {
    // A client would lose its body in the redirect, so other methods match the prefix where that is safe.
    const isLenient = !isExact && !isInProtectedPath && !hasBarePath;
    const bare = { ...literalMatch(path.slice(0, -1), true), ...(isLenient && { method: "GET" }) };
    return {
      matches: [isExact || isLenient ? literalMatch(path, isExact) : characterPrefix(path)],
      redirected: !hasBarePath && (isEnabled || (isInProtectedPath && !isExact)) ? bare : undefined,
    };
  }
  if (isExact || !isEnabled || !types.includes("ImplementationSpecific"))
    return { matches: [literalMatch(path, isExact)] };
  if (pathType !== "Prefix") return { matches: [characterPrefix(path)] };
  const exact = types.includes("Exact") ? [] : [literalMatch(path, true)];
  return { matches: [...exact, characterPrefix(`${path}/`)] };
}

/** Returns an expression for the requests that a path matches on a host without expressions. */
function strictSource(path: string, type: string): string {
  const end = type === "Prefix" && !path.endsWith("/") ? "(?:/|$)" : "";
  return `^${quoteRegex(path)}${type === "Exact" ? "$" : end}`;
}

function characterPrefix(path: string): RouteMatch {
  return regexMatch(`^${quoteRegex(path)}`, path.length);
}

function literalMatch(value: string, isExact: boolean): RouteMatch {
  return { path: { type: isExact ? "Exact" : "PathPrefix", value } };
}

const SPECIAL = /[$(*+?[\\^{|]/;
