/** Validates the body of a purge request, and converts it to the form in which the cache stores URLs. */
import { z } from "zod";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { namePatternOf, withoutParameters } from "../../../filters/cache/purges.ts";
import { readHostname } from "../objects/documents/hostname.ts";
import { printShort } from "#base/text/print-short.ts";
import { WHOLE_APP, type PurgeTarget } from "./purge-rows.ts";

const TARGETS_MAX = 100;
/** Limits the size of a replicated row. */
const TARGET_CHARACTERS_MAX = 16_384;

const list = (description: string) =>
  z.array(z.string()).max(TARGETS_MAX).optional().describe(description);

export const PurgeRequest = z.strictObject({
  urls: list("URLs, or paths that apply to all of the app's hostnames. The query must match too."),
  prefixes: list("The beginnings of URLs or paths."),
  tags: list("Tags that responses had in their `Cache-Tag` header."),
  all: z.boolean().optional().describe("Purges all of the app's responses."),
});

/** Throws a 422 `HttpProblem` if the body is invalid. */
export function readPurgeRequest(body: unknown): PurgeTarget[] {
  const parsed = PurgeRequest.safeParse(body);
  const { urls = [], prefixes = [], tags = [], all = false } = parsed.data ?? {};
  const count = urls.length + prefixes.length + tags.length;
  if (all) return [WHOLE_APP];
  if (count === 0 || count > TARGETS_MAX) {
    const allowed = `1 to ${TARGETS_MAX} strings in the lists urls, prefixes and tags`;
    throw new HttpProblem(422, `expected {"all": true}, or ${allowed}`);
  }
  const targets = [
    ...urls.flatMap((url) => urlTargets("url", url)),
    ...prefixes.flatMap((prefix) => urlTargets("prefix", prefix)),
    ...tags.map(tagTarget),
  ];
  if (targets.reduce((sum, [, value]) => sum + value.length, 0) <= TARGET_CHARACTERS_MAX)
    return targets;
  const text = `the targets exceed ${TARGET_CHARACTERS_MAX} characters; split them over several requests`;
  throw new HttpProblem(422, text);
}

/**
 * Adds each URL without the query parameters that the app's cache ignores. If this host lacks the setting,
 * another region's may ignore any parameter, so a URL with a query is purged with every query and with none.
 */
export function withStoredForms(
  targets: readonly PurgeTarget[],
  settings: AppSettings | null,
): PurgeTarget[] {
  const options = settings?.["cache"] as { readonly ignore_query?: string[] } | undefined;
  const ignored = namePatternOf(options?.ignore_query);
  return targets.flatMap(([kind, value]): PurgeTarget[] => {
    const queryAt = kind === "tag" ? -1 : value.indexOf("?");
    if (options === undefined && queryAt >= 0) {
      const bare = value.slice(0, queryAt);
      return [
        ["url", bare],
        ["prefix", `${bare}?`],
      ];
    }
    const stored = kind === "tag" ? value : withoutParameters(value, ignored);
    return Array.from(new Set([value, stored]), (one) => [kind, one]);
  });
}

/**
 * Returns the path as it is written, and also as a browser would send it if that differs. The cache keeps
 * the two apart.
 */
function urlTargets(kind: "url" | "prefix", written: string): PurgeTarget[] {
  const [, authority = "", rest = ""] = URL_PARTS.exec(written.trim()) ?? [];
  const isPath = written.trim().startsWith("/");
  const hostname = isPath ? "" : readHostname(authority.replace(/:\d*$/, ""));
  if (hostname === null || hostname.startsWith("*") || (kind === "prefix" && rest.endsWith("*"))) {
    const allowed = "a URL such as https://shop.example/a, or a path such as /a, without wildcards";
    const field = kind === "url" ? "urls" : "prefixes";
    throw new HttpProblem(422, `${field}: found ${printShort(written)}; allowed: ${allowed}`);
  }
  const path = rest.startsWith("/") ? rest : `/${rest}`;
  const paths = new Set([new URL(ORIGIN + path).href.slice(ORIGIN.length)]);
  if (VISIBLE_ASCII.test(path)) paths.add(path);
  return Array.from(paths, (one) => {
    const value = hostname + one;
    return value.length > VALUE_LENGTH_MAX
      ? ["prefix", value.slice(0, VALUE_LENGTH_MAX)]
      : [kind, value];
  });
}

function tagTarget(tag: string): PurgeTarget {
  if (VISIBLE_ASCII.test(tag) && !tag.includes(",") && tag.length <= VALUE_LENGTH_MAX)
    return ["tag", tag];
  const allowed = `1 to ${VALUE_LENGTH_MAX} ASCII characters, without spaces or commas`;
  throw new HttpProblem(422, `tags: found ${printShort(tag)}; allowed: ${allowed}`);
}

/** Captures the authority, and the path with the query. The scheme is optional. */
const URL_PARTS = /^(?:https?:\/\/|(?![a-z]+:\/\/))([^/?#]*)([^#]*)/i;
const VISIBLE_ASCII = /^[!-~]+$/;
const ORIGIN = "http://host";
/** A longer URL is purged by its prefix of this length. */
const VALUE_LENGTH_MAX = 1_024;
