/**
 * Limits authentication to the prefixes in `auth_paths`.
 *
 * A request outside the prefixes reaches the machine without a check, so it must be outside them for every
 * server. The comparison therefore errs on the side of authentication: it ignores case, decodes escapes
 * repeatedly, and does not predict how a server resolves dot segments and parameters.
 *
 * The setting is not an access rule, because an edge that ignores it authenticates every request.
 */
import { listOf } from "#model/settings/setting-shapes.ts";
import type { ValueReader } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { AppRules } from "#routing/rules/app-rules.ts";
import { foldCase } from "#routing/rules/path-case.ts";
import { pathOf, type RuleRequest } from "#routing/rules/rule-request.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import { compileRules } from "../../http/rule-preparation.ts";
import { pathPrefix, prefixList } from "./public-paths.ts";

/**
 * Rejects patterns and prefixes that a typing mistake has joined, which would protect nothing as literal text.
 * YAML reads an item that is indented too far as `/admin - /metrics`. Caddy's `/admin/*` is read as `/admin`.
 */
const prefix: ValueReader<string> = {
  jsonSchema: pathPrefix.jsonSchema,
  allowed:
    'a path prefix such as "/admin", without a query, patterns, placeholders, quotes or spaces; check the indentation of the list, or write a space as %20',
  read(written) {
    const text = typeof written === "string" ? written.replace(/\/\*$/, "/") : "";
    const path = /[*^$|(){}[\],;#\\\s"`‘’“”]|\/:|[':]$/.test(text)
      ? undefined
      : pathPrefix.read(text);
    return path === undefined || readPath(path) === null ? undefined : path;
  },
};

export const protectedPaths = prefixList(
  listOf(prefix, 64, (all) =>
    all.length > 0 ? null : "at least one prefix; remove the setting to protect every path",
  ),
);

export class ProtectedPaths {
  /** The app's routing rules if they rewrite paths, and otherwise null. */
  readonly rewrites: AppRules | null;
  readonly #prefixes: readonly (readonly string[])[];

  /** Returns null if authentication covers every path of the app. */
  static of(settings: AppSettings): ProtectedPaths | null {
    const paths = settings["auth_paths"] as readonly string[] | undefined;
    const rules = settings["routes"] as readonly Rule[] | undefined;
    return paths === undefined ? null : new ProtectedPaths(paths, rules);
  }

  constructor(paths: readonly string[], rules: readonly Rule[] = []) {
    const compiled = rules.length === 0 ? null : compileRules(rules);
    this.rewrites = compiled?.hasRewrites === true ? compiled : null;
    this.#prefixes = paths.map((path) => readPath(path)?.segments ?? []);
  }

  /** Returns whether any server could read a path and query as being below one of the prefixes. */
  covers(target: string): boolean {
    const path = readPath(pathOf(target));
    return path === null || this.#prefixes.some((segments) => mayStartWith(path, segments));
  }

  /** Returns whether the app's routing rules, which run after authentication, lead to a covered path. */
  coversRewrite(request: RuleRequest): boolean {
    const outcome = this.rewrites?.apply(request);
    return outcome?.kind === "forward" && outcome.target !== "" && this.covers(outcome.target);
  }
}

interface PossiblePath {
  /** Every string that some server treats as a segment, in one spelling. */
  readonly segments: readonly string[];
  /** The number of leading segments that every server keeps. A server may drop any of the others. */
  readonly fixedCount: number;
}

/** Returns null for a path that cannot be decoded, which includes the `*` of `OPTIONS`. */
function readPath(written: string): PossiblePath | null {
  const path = written.startsWith("/") ? decode(written) : null;
  if (path === null) return null;
  const segments = segmentsOf(path);
  // A URL parser reads the first segment after two slashes as a host.
  if (DOT_SEGMENT.test(path) || /^.[/\\]/.test(path)) return { segments, fixedCount: 0 };
  const parameterAt = path.search(PARAMETER);
  const fixed = parameterAt < 0 ? segments : segmentsOf(path.slice(0, parameterAt));
  return { segments, fixedCount: fixed.length };
}

function decode(written: string): string | null {
  if (/%(?![\da-f]{2})/i.test(written)) return null;
  let path = written;
  for (let round = 0; /%[\da-f]{2}/i.test(path); round += 1) {
    if (round === DECODINGS_MAX) return null;
    path = path.replaceAll(/(?:%[\da-f]{2})+/gi, (escapes) =>
      Buffer.from(escapes.replaceAll("%", ""), "hex").toString("latin1"),
    );
  }
  return foldCase(path);
}

/** Windows ignores dots and spaces at the end of a name, and some frameworks trim whitespace. */
function segmentsOf(path: string): string[] {
  const segments: string[] = [];
  for (const piece of path.split(SEPARATOR)) {
    let end = piece.length;
    while (end > 0 && (piece[end - 1] === "." || piece.charCodeAt(end - 1) <= SPACE)) end -= 1;
    if (end > 0) segments.push(piece.slice(0, end).trim());
  }
  return segments;
}

function mayStartWith({ segments, fixedCount }: PossiblePath, wanted: readonly string[]): boolean {
  let next = 0;
  return wanted.every((segment) => {
    if (next < fixedCount) return segments[next++] === segment;
    next = segments.indexOf(segment, next) + 1;
    return next > 0;
  });
}

/** Matches the characters at which some server ends a segment and ignores what follows. */
const PARAMETER = /[;?#\0]/;
const SEPARATOR = /[/\\;?#\0]/;
const DOT_SEGMENT = /[/\\]\s*\.\.\s*(?:$|[/\\;?#\0])/;
/** Allows for a proxy, a server and a framework that each decode the path. */
const DECODINGS_MAX = 3;
const SPACE = 0x20;
