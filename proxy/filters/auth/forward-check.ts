/**
 * Builds the request for an auth app and interprets its response, following the convention of Traefik's
 * ForwardAuth and Caddy's forward_auth.
 */
import { SIGN_IN_PLACEHOLDER } from "#model/settings/placeholders.ts";
import { isProxyHeader } from "#model/settings/setting-values.ts";
import { CHANGED_REQUEST } from "#routing/rules/rule-effects.ts";
import type {
  Header,
  RequestView,
  SubrequestOptions,
  SubrequestResult,
} from "../../exchange/filter.ts";
import type { ProxyError } from "../../http/proxy-error.ts";
import type { Decision } from "./auth-gate.ts";
import { AUTH_ERRORS } from "./errors.ts";

/**
 * Describes a request to the auth app. `uri` is its normalized path and query. `hasOriginalUrl` adds the
 * headers that auth servers expect from ingress-nginx.
 */
export function checkOf(
  request: RequestView,
  uri: string,
  identityHeaders: readonly string[],
  hasOriginalUrl: boolean,
): Omit<SubrequestOptions, "app" | "service" | "target"> {
  // The machine receives the headers that another app's rule has set, so those must pass the check.
  const all = request.get(CHANGED_REQUEST)?.facts.allHeaders?.() ?? request.allHeaders();
  const headers = all.filter(([written]) => {
    const name = written.replaceAll(/[^a-z0-9]/g, "-");
    // These carry credentials, even if the auth app's response replaces them.
    if (written === "authorization" || written === "cookie") return true;
    if (written === "traceparent" || written === "tracestate") return true;
    return !isProxyHeader(name) && !NOT_COPIED.test(name) && !identityHeaders.includes(name);
  });
  const port = /:\d{1,5}$/.exec(request.headerValues("host")[0] ?? "")?.[0] ?? "";
  // Other spellings of the hostname would not match the auth app's rules for it.
  const host = request.host.replace(/\.$/, "") + port;
  const target = uri === "*" ? "/" : uri;
  const original: Header[] = hasOriginalUrl
    ? [
        ["x-original-url", `${schemeOf(request)}://${host}${target}`],
        ["x-original-uri", target],
        ["x-original-method", request.method],
        ["x-auth-request-redirect", target],
      ]
    : [];
  return {
    host,
    headers,
    ownHeaders: [
      ["x-forwarded-method", request.method],
      ["x-forwarded-uri", target],
      ["x-real-ip", request.clientAddress || "unknown"],
      ...original,
    ],
    responseBytesMax: RESPONSE_BYTES_MAX,
  };
}

/** Returns the URL to sign in at, given the headers of the check's response. */
type SignIn = (headers: readonly Header[]) => string;

/** Reads the request's values for the placeholders in `sign_in_url`. */
export function signInAt(
  template: string,
  request: RequestView,
  host: string,
  uri: string,
): SignIn {
  const target = uri === "*" ? "/" : uri;
  const values: Readonly<Record<string, string>> = {
    scheme: schemeOf(request),
    host,
    method: request.method,
    uri: target,
    escaped_uri: encodeURIComponent(target),
  };
  return (headers) =>
    template.replaceAll(SIGN_IN_PLACEHOLDER, (_all, key: string) => {
      const [, value = ""] = headers.find(([name]) => key === `check.${name}`) ?? [];
      return values[key] ?? escapeBytes(value);
    });
}

/** Percent-encodes a header value, in which each character is one byte. */
function escapeBytes(value: string): string {
  return value.replaceAll(/[^\w.~-]/g, (byte) => `%${Buffer.from(byte, "latin1").toString("hex")}`);
}

/** A trusted proxy may name no scheme, or that of a WebSocket. */
function schemeOf({ scheme, peer }: RequestView): string {
  const isTls = scheme === "" ? peer.listener.isTls : scheme === "https" || scheme === "wss";
  return isTls ? "https" : "http";
}

/** `copied` names the response headers that the upstream receives. A 401 redirects to `signIn`, if set. */
export function decisionOf(
  result: SubrequestResult,
  copied: readonly string[],
  signIn: SignIn | "" | undefined,
): Decision {
  if ("failure" in result) return decisionOfFailure(result);
  const { status, headers, body } = result;
  if (status >= 500) return unavailable(`status ${status}`);
  if (status === 401 && signIn) {
    const cookies = headers.filter(([name]) => name === "set-cookie");
    const lines = linesOf([["location", signIn(headers)], ...cookies]);
    return { reply: { status: 302, lines, isForeign: true } };
  }
  if (status >= 300) {
    const relayed = headers.filter(([name]) => !isProxyHeader(name) && !copied.includes(name));
    return { reply: { status, lines: linesOf(relayed), body, isForeign: true } };
  }
  const valuesOf = (wanted: string): string[] =>
    headers.flatMap(([name, value]) => (name === wanted ? [value] : []));
  const identity = copied.flatMap((name): Header[] => {
    const values = valuesOf(name);
    return values.length === 0 ? [] : [[name, values.join(", ")]];
  });
  return { identity, cookies: valuesOf("set-cookie") };
}

/** Distinguishes a client that the auth app's own filters have rejected from an outage of that app. */
function decisionOfFailure(result: Extract<SubrequestResult, { failure: string }>): Decision {
  const { status = 0, headers = [] } = result.errorResponse ?? {};
  const error = REJECTION_BY_STATUS[status];
  // An invalid rule, missing settings and a suspension also give 403, but no client has caused them.
  if (
    error === undefined ||
    ["ACCESS_RULE_INVALID", "APP_SETTINGS_MISSING", "APP_SUSPENDED"].includes(result.failure)
  )
    return unavailable(result.failure);
  const lines = linesOf(headers.filter(([name]) => REJECTION_HEADERS.includes(name)));
  return { error, hint: `The check failed with ${result.failure}.`, lines };
}

function linesOf(headers: readonly Header[]): string[] {
  return headers.map((header) => header.join(": "));
}

function unavailable(reason: string): Decision {
  return { error: AUTH_ERRORS.AUTH_UNAVAILABLE, hint: `The auth app failed: ${reason}.` };
}

const REJECTION_BY_STATUS: Readonly<Record<number, ProxyError>> = {
  401: AUTH_ERRORS.AUTH_REQUIRED,
  403: AUTH_ERRORS.AUTH_DENIED,
  429: AUTH_ERRORS.AUTH_RATE_LIMITED,
};
/** A rejected client needs these headers to try again. */
const REJECTION_HEADERS = ["www-authenticate", "retry-after", "ratelimit", "ratelimit-policy"];
/**
 * Matches headers about a body or a cached response, which do not apply to the check, and headers with which
 * a client could describe a different request to the auth app.
 */
const NOT_COPIED =
  /^(?:content-|if-|x-original-|x-auth-request-|(?:accept-encoding|range|x-rewrite-url|x-authelia-url)$)/;
/** Leaves room for a sign-in page with inline styles. */
const RESPONSE_BYTES_MAX = 262_144;
