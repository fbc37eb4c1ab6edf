/** Validates the app settings `routes` and `split`. See docs/guides/routing-rules.md. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { isUsablePattern } from "#base/net/hostname-patterns.ts";
import { addressText, ipv4Bytes, ipv6Bytes } from "#base/net/ip-address.ts";
import { fields, listOf, mapOf, textLike, id } from "#model/settings/setting-shapes.ts";
import {
  duration,
  flag,
  headers,
  isObject,
  oneOf,
  type ValueReader,
} from "#model/settings/setting-values.ts";
import { normalizeRulePath } from "./request-path.ts";
import { findRegexProblem } from "./rule-regex.ts";
import { headerKeyOf } from "./rule-request.ts";
import { ROUTES_SYNTAX, SPLIT_SYNTAX } from "./rule-syntax.ts";

const TOKEN = /^[\w!#$%&'*+.^`|~-]{1,64}$/;
const lower = (text: string): string => text.trim().toLowerCase();
const hostname = (pattern: Pick<RegExp, "test">, allowed: string): ValueReader<string> =>
  textLike(pattern, allowed, (text) => lower(text).replace(/\.$/, ""));
const value = textLike(/^[ -~]{0,1024}$/, "up to 1,024 printable ASCII characters");

const path: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: 'a path such as "/api" of up to 1,024 characters, without a query',
  read: (written) =>
    typeof written === "string" && written.length <= 1_024
      ? normalizeRulePath(written)?.forwarded
      : undefined,
};

function numberIn(allowed: string, isValid: (value: number) => boolean): ValueReader<number> {
  const text = textLike(/^\d{1,7}(?:\.\d{1,4})?$/, allowed);
  return {
    jsonSchema: { type: "number" },
    allowed,
    read: (written) => [Number(text.read(written))].find(isValid),
  };
}

function atMostOne(value: Readonly<Record<string, unknown>>, ...names: string[]): string | null {
  const present = names.filter((name) => value[name] !== undefined);
  return present.length > 1 ? `only one of ${present.join(" and ")}` : null;
}

const methods = listOf(
  textLike(TOKEN, "a method such as GET", (text) => text.toUpperCase()),
  16,
);

const headerName = textLike(TOKEN, "a header name", lower);
const cookieName = textLike(TOKEN, "a cookie name");
const parameterName = textLike(/^.{1,256}$/, "a parameter name");
/** `routes` checks the syntax, after it has checked the total size. */
const regex = textLike(
  /^[ -~]{1,16384}$/,
  String.raw`a regular expression of 1 to 16,384 printable ASCII characters; write a byte as \xC3`,
);

const match = fields(
  {
    path,
    path_prefix: path,
    path_regex: regex,
    rank: numberIn("an integer from 0 to 4000", (rank) => Number.isInteger(rank) && rank <= 4_000),
    method: methods,
    headers: mapOf(headerName, value, 16),
    cookies: mapOf(cookieName, value, 16),
    query: mapOf(parameterName, textLike(/^.{0,1024}$/, "text"), 16),
    headers_regex: mapOf(headerName, regex, 16),
    cookies_regex: mapOf(cookieName, regex, 16),
    query_regex: mapOf(parameterName, regex, 16),
  },
  {
    check(one) {
      if (one.rank !== undefined && one.path_regex === undefined)
        return "rank only with path_regex";
      if ((one.path ?? one.path_regex) === undefined) return null;
      return atMostOne(one, "path", "path_prefix", "path_regex");
    },
  },
);

const scheme = oneOf("http", "https");
const port = numberIn("a port", (one) => Number.isInteger(one) && one >= 1 && one <= 65_535);
const address: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: "one IP address of an edge, without a port or prefix length",
  read(written) {
    const bytes = typeof written === "string" ? (ipv4Bytes(written) ?? ipv6Bytes(written)) : null;
    // A connection never has the wildcard address that a listener is bound to.
    return bytes?.some((byte) => byte !== 0) === true ? addressText(bytes) : undefined;
  },
};
const listener = fields(
  { scheme, port, address },
  { check: (one) => (Object.keys(one).length > 0 ? null : "a scheme, a port or an address") },
);

const respond = fields(
  {
    status: numberIn("a status from 200 to 599", (status) => /^[2-5]\d\d$/.test(String(status))),
    headers,
    body: textLike(/^.{0,65536}$/s, "text of up to 65,536 characters"),
  },
  {
    check: ({ status, body }) =>
      body && [204, 205, 304].includes(status ?? 0) ? `no body with status ${status}` : null,
  },
);

const destination = fields(
  {
    app: id,
    service: id,
    version: textLike(/^[\w.:+@-]{1,128}$/, "a machine version"),
    weight: numberIn("a number from 0 to 1000000", (weight) => weight <= 1_000_000),
    respond,
  },
  {
    check: (one) =>
      one.respond !== undefined && (one.app ?? one.service ?? one.version) !== undefined
        ? "respond only without app, service and version"
        : null,
  },
);

/** Maximum number of destinations in a split. Each one lists the versions of the others. */
export const DESTINATIONS_MAX = 16;

const to = listOf(destination, DESTINATIONS_MAX, (all) =>
  all.some(({ weight }) => weight !== 0) ? null : "at least one destination with a weight above 0",
);
const sticky = textLike(
  /^(?:ip|(?:cookie|header):[\w!#$%&'*+.^`|~-]{1,64})$/,
  '"ip", "cookie:NAME" or "header:NAME"',
);

const redirect = fields({
  scheme,
  host: hostname(/^[a-z0-9_.-]{1,253}$/, "a hostname in ASCII or Punycode"),
  port,
  path,
  status: numberIn("301, 302, 303, 307 or 308", (status) => REDIRECTS.includes(status)),
});
const REDIRECTS = [301, 302, 303, 307, 308];

/** Matches a lower-case host with an optional port. */
export const AUTHORITY = /^(?:[a-z0-9_.-]{1,253}|\[[\da-f:.]{2,45}\])(?::\d{1,5})?$/;

function headersExcept(pattern: RegExp, names: string): typeof headers {
  return {
    jsonSchema: headers.jsonSchema,
    allowed: `${headers.allowed}, and not ${names}`,
    read(written) {
      const all = headers.read(written);
      return Object.keys(all ?? {}).some((name) => pattern.test(headerKeyOf(name)))
        ? undefined
        : all;
    },
  };
}

function added(reader: typeof headers): typeof headers {
  return {
    jsonSchema: { type: "object", additionalProperties: { type: "string" } },
    allowed: reader.allowed.replace(", or null to remove it", ""),
    read(written) {
      const all = reader.read(written);
      return Object.values(all ?? {}).includes(null) ? undefined : all;
    },
  };
}

/** A rule's headers can reach another app, whose machines trust these because no client can send them. */
const requestHeaders = headersExcept(
  /^(?:client-cert(?:-chain)?$|fly-|x-request-start$)/,
  "Client-Cert, Fly-* or X-Request-Start",
);

const FOR_MACHINES = [
  "replace_path",
  "upstream_host",
  "request_headers",
  "add_request_headers",
  "response_timeout_ms",
  "body_timeout_ms",
];

const rule = fields(
  {
    name: id,
    hostnames: listOf(
      hostname(
        { test: (name) => /^(?:\*\*?\.)?[a-z0-9_.-]{1,253}$/.test(name) && isUsablePattern(name) },
        'a hostname in ASCII or Punycode, "*.DOMAIN" or "**.DOMAIN"; omit hostnames to match all',
      ),
      100,
    ),
    match: listOf(match, 64),
    to,
    sticky,
    strip_prefix: flag,
    replace_prefix: path,
    redirect,
    respond,
    listeners: listOf(listener, 16),
    replace_path: path,
    rewrite_path: path,
    upstream_host: textLike(
      AUTHORITY,
      "a hostname in ASCII or Punycode with an optional port",
      lower,
    ),
    request_headers: requestHeaders,
    add_request_headers: added(requestHeaders),
    response_headers: headersExcept(/^(?:content-encoding|vary)$/, "Content-Encoding or Vary"),
    add_response_headers: added(headersExcept(/^content-encoding$/, "Content-Encoding")),
    response_timeout_ms: duration(100),
    body_timeout_ms: duration(100),
  },
  {
    check(one) {
      const rewrites = one.strip_prefix === true || one.replace_prefix !== undefined;
      if (one.hostnames?.length === 0 || one.match?.length === 0 || one.listeners?.length === 0)
        return "no empty list";
      const unused = (one.redirect ?? one.respond) && FOR_MACHINES.find((name) => name in one);
      if (unused) return `${unused} only without redirect and respond, which reach no machine`;
      if (rewrites && one.match?.some((each) => each.path !== undefined) === true)
        return "strip_prefix and replace_prefix only with path_prefix, not with path";
      if (rewrites && (one.respond ?? one.redirect?.path) !== undefined)
        return "strip_prefix and replace_prefix only without respond and redirect.path";
      const { status: _status, ...place } = one.redirect ?? { path: "" };
      if (!rewrites && one.rewrite_path === undefined && Object.keys(place).length === 0)
        return "a redirect that changes the scheme, host, port or path";
      return (
        atMostOne(one, "to", "redirect", "respond") ??
        atMostOne(one, "strip_prefix", "replace_prefix", "replace_path", "rewrite_path") ??
        checkRegexRewrite(one, rewrites)
      );
    },
  },
);

function checkRegexRewrite(
  one: {
    readonly match?: readonly RuleMatch[];
    readonly rewrite_path?: string;
    readonly respond?: object;
    readonly redirect?: { readonly path?: string };
  },
  replacesPrefix: boolean,
): string | null {
  const hasRegex = (each: RuleMatch): boolean => each.path_regex !== undefined;
  if (replacesPrefix && one.match?.some(hasRegex) === true)
    return "rewrite_path instead of strip_prefix and replace_prefix with path_regex";
  if (one.rewrite_path === undefined) return null;
  if (one.match?.every(hasRegex) !== true)
    return "rewrite_path only with path_regex in every match";
  if ((one.respond ?? one.redirect?.path) === undefined) return null;
  return "rewrite_path only without respond and redirect.path";
}

const ruleList = listOf(rule, 5_000);
const routes: typeof ruleList = {
  ...ruleList,
  read(written) {
    const all = ruleList.read(written);
    return all === undefined || findRegexProblem(all) !== undefined ? undefined : all;
  },
  locate: (written) => ruleList.locate?.(written) ?? findRegexProblem(ruleList.read(written) ?? []),
};

export { methods as RULE_METHODS, path as RULE_PATH };

export const RULE_SETTINGS = {
  routes: defineSetting(routes, { writers: ["token"], label: "owned", syntax: ROUTES_SYNTAX }),
  // Earlier releases ignore a split that they cannot read, and would send a fixed share to the machines.
  split: defineSetting(
    fields(
      { to, sticky },
      {
        required: ["to"],
        check: (one) =>
          one.to.some((each) => each.respond !== undefined)
            ? "respond only in the to of a rule; move this split to a rule in routes"
            : null,
      },
    ),
    { writers: ["token"], label: "owned", syntax: SPLIT_SYNTAX },
  ),
};

/** Counts the matches, conditions, hostnames and destinations in rules, which determine their cost. */
export function countRuleParts(rules: readonly Rule[]): number {
  let count = 0;
  for (const one of rules) {
    const { hostnames = [], listeners = [], match: matches = [{}], to: destinations = [] } = one;
    count += hostnames.length + listeners.length + matches.length + destinations.length;
    for (const { headers: ofHeaders, cookies, query } of matches as readonly RuleMatch[])
      for (const values of [ofHeaders, cookies, query]) count += Object.keys(values ?? {}).length;
  }
  return count;
}

/** Returns the rules that have `upstream_host`, from settings that need not be valid. */
export function hostRulesIn(settings: Readonly<Record<string, unknown>> | null): unknown[] {
  return [settings?.["routes"]].flat().filter((one) => isObject(one) && "upstream_host" in one);
}

type ValueOf<Reader> = Reader extends ValueReader<infer Value> ? Value : never;
export type Rule = ValueOf<typeof rule>;
export type FixedResponse = ValueOf<typeof respond>;
export type RuleMatch = ValueOf<typeof match>;
export type SplitSetting = ValueOf<typeof RULE_SETTINGS.split>;
