/** Writes the response headers of the CORS protocol (Fetch standard, "CORS protocol") for one app. */
import type { OutgoingHead } from "../../exchange/filter.ts";
import { addVary } from "../../http/vary.ts";
import type { RequestFacts } from "#routing/rules/rule-request.ts";
import type { CorsSetting } from "./cors-setting.ts";
import { OriginSet } from "./origins.ts";

/** The method and header names that a preflight requests. A value that is malformed is "". */
interface Preflight {
  readonly method: string;
  readonly headers: string;
}

/** Returns null unless the request is a preflight. Any other OPTIONS request belongs to the app. */
export function preflightOf(request: RequestFacts): Preflight | null {
  if (request.method !== "OPTIONS" || request.headerValues("origin").length === 0) return null;
  const [method] = request.headerValues("access-control-request-method");
  if (method === undefined) return null;
  const headers = request.headerValues("access-control-request-headers").join();
  return {
    method: METHOD.test(method) ? method : "",
    headers: NAMES.test(headers) ? headers : "",
  };
}

export class CorsPolicy {
  readonly #origins: OriginSet;
  readonly #hasCredentials: boolean;
  /** Null if every method is allowed. */
  readonly #methods: string | null;
  /** Null if every request header is allowed. */
  readonly #headers: string | null;
  readonly #exposed: string;
  readonly #exposedOnErrors: string;
  readonly #maxAge: string;

  constructor(setting: CorsSetting) {
    const { expose_headers: exposed = [], max_age_ms: maxAgeMs = MAX_AGE_MS } = setting;
    this.#origins = new OriginSet(setting.origins);
    this.#hasCredentials = setting.credentials === true;
    this.#methods = listText(setting.methods);
    this.#headers = listText(setting.headers);
    this.#exposed = exposed.join(", ");
    this.#exposedOnErrors = [...new Set([...exposed, ...ABOUT_ERRORS])].join(", ");
    this.#maxAge = String(maxAgeMs / 1_000);
  }

  /** Returns the value of `Access-Control-Allow-Origin`, or null if the origin is missing or denied. */
  allowedOrigin(request: RequestFacts): string | null {
    return this.#origins.allow(request.headerValues("origin"));
  }

  /** Replaces the CORS headers of a response. `origin` is the result of `allowedOrigin`. */
  editResponse(response: OutgoingHead, origin: string | null): void {
    // Without `Vary`, a cache would reuse a response that has no CORS headers for an allowed origin.
    if (!this.#origins.allowsAll) addVary(response, "origin");
    this.#replaceOrigin(response, origin);
    const exposed = response.status >= 400 ? this.#exposedOnErrors : this.#exposed;
    if (origin !== null) addUnlessEmpty(response, "access-control-expose-headers", exposed);
  }

  /**
   * Lists what is allowed, and leaves the comparison to the browser, which then names the denied method or
   * header. "Any" repeats the request, because `*` covers neither credentials nor `Authorization`.
   */
  editPreflight(response: OutgoingHead, origin: string, { method, headers }: Preflight): void {
    addVary(response, "origin", "access-control-request-method", "access-control-request-headers");
    this.#replaceOrigin(response, origin);
    addUnlessEmpty(response, "access-control-allow-methods", this.#methods ?? method);
    addUnlessEmpty(response, "access-control-allow-headers", this.#headers ?? headers);
    response.addHeader("access-control-max-age", this.#maxAge);
  }

  #replaceOrigin(response: OutgoingHead, origin: string | null): void {
    for (const name of RESPONSE_HEADERS) response.removeHeader(name);
    if (origin === null) return;
    response.addHeader("access-control-allow-origin", origin);
    if (this.#hasCredentials) response.addHeader("access-control-allow-credentials", "true");
  }
}

function listText(names: readonly string[] | undefined): string | null {
  return names === undefined || names.includes("*") ? null : names.join(", ");
}

function addUnlessEmpty(response: OutgoingHead, name: string, value: string): void {
  if (value !== "") response.addHeader(name, value);
}

const RESPONSE_HEADERS = [
  "access-control-allow-origin",
  "access-control-allow-credentials",
  "access-control-allow-methods",
  "access-control-allow-headers",
  "access-control-expose-headers",
  "access-control-max-age",
];
/** A script needs these headers to handle an error, and browsers hide them by default. */
const ABOUT_ERRORS = [
  "patina-error",
  "x-request-id",
  "retry-after",
  "ratelimit",
  "ratelimit-policy",
  "www-authenticate",
];
const METHOD = /^[\w!#$%&'*+.^`|~-]{1,64}$/;
const NAMES = /^[\w!#$%&'*+.^`|~, -]{1,4096}$/;
/** Browsers default to 5 seconds. Ten minutes also bounds how long a removed origin's preflight lasts. */
const MAX_AGE_MS = 600_000;
