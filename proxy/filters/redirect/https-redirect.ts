/** Redirects plain HTTP requests to HTTPS. It runs at the first edge, for the app of the request's host. */
import { type HttpsState, waitsForCertificate } from "#base/net/https-state.ts";
import { redirectsToHttps } from "#base/net/public-names.ts";
import { defineSetting } from "#model/settings/setting-definition.ts";
import { flag, oneOf, type ValueReader } from "#model/settings/setting-values.ts";
import {
  CONTINUE,
  defineFilter,
  type FilterThread,
  type RequestSlot,
  type RequestVerdict,
  type RequestView,
} from "../../exchange/filter.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import { declareErrors } from "../../http/proxy-error.ts";

interface Config {
  readonly tls: { readonly redirect_http: boolean | "public"; readonly public_port: number };
  readonly hasAcme?: boolean | undefined;
  /** Never rejects. */
  readonly httpsStateOf?: ((host: string) => HttpsState | Promise<HttpsState>) | undefined;
}

const ERRORS = declareErrors({
  HTTPS_NOT_READY: {
    status: 503,
    meaning: "The site requires HTTPS, but has no certificate yet.",
    effect: "No machine sees the request. `patina status` shows why the certificate is missing.",
    isRetryable: true,
  },
});

const WHEN_READY = oneOf("when_ready");
const redirectChoice: ValueReader<boolean | "when_ready"> = {
  jsonSchema: { anyOf: [flag.jsonSchema, WHEN_READY.jsonSchema] },
  allowed: `${flag.allowed}, or ${WHEN_READY.allowed}`,
  read: (written) => flag.read(written) ?? WHEN_READY.read(written),
};

export const httpsRedirect = defineFilter({
  name: "HTTPS redirect",
  settings: {
    redirect_https: defineSetting(redirectChoice, {
      writers: ["token", "namespace"],
      label: "persistent",
      syntax: null,
    }),
  },
  onInvalid: "ignore",
  errors: ERRORS,
  compile({ redirect_https: appChoice }, { config }: FilterThread<Config>) {
    const { tls, hasAcme, httpsStateOf } = config;
    const setting = appChoice ?? tls.redirect_http;
    if (setting === false) return null;
    const isAppsChoice = appChoice === true || appChoice === "when_ready";
    const needsCertificate = waitsForCertificate(appChoice, hasAcme === true);
    return {
      onRequest(request) {
        if (request.isSubrequest) return CONTINUE;
        const { isEdge, isTrusted } = request.peer;
        // A trusted proxy handles HTTPS itself, unless the app asks for the redirect.
        if (isEdge === true || request.isRerouted || (isTrusted && !isAppsChoice)) return CONTINUE;
        // A proxy that names no scheme may have terminated TLS, and a redirect would then loop.
        if (request.scheme !== "http" || !redirectsToHttps(setting, request.host)) return CONTINUE;
        const check = needsCertificate && !isTrusted ? httpsStateOf : undefined;
        return redirect(request, tls.public_port, check);
      },
    };
  },
  describe(_settings, { dryRun }) {
    dryRun?.reveal("location");
    return null;
  },
});

function redirect(
  request: RequestView,
  port: number,
  httpsStateOf: Config["httpsStateOf"],
): RequestVerdict {
  const { host, method, target } = request;
  // Certificate authorities fetch this path over plain HTTP (RFC 8555 section 8.3).
  if (target.startsWith("/.well-known/acme-challenge/")) return CONTINUE;
  if (host === "") return request.fail(PROXY_ERRORS.REQUEST_HOST_MISSING);
  const state = request.get(LOOKUP)?.state ?? httpsStateOf?.(host) ?? "ready";
  if (state instanceof Promise) {
    const lookup: Lookup = { state: "missing" };
    request.set(LOOKUP, lookup);
    const event = state.then((result) => (lookup.state = result));
    return request.wait(event, WAIT_MS, PROXY_ERRORS.PROXY_OVERLOAD);
  }
  if (state === "off") return CONTINUE;
  // The request must not continue, because the hostname could be published before a machine is picked.
  if (state === "unpublished") return request.fail(PROXY_ERRORS.ROUTE_NO_APP);
  // Browsers cache the redirect, and would show only a failed handshake. Plain HTTP would expose passwords.
  if (state === "missing") return request.fail(ERRORS.HTTPS_NOT_READY);
  const authority = port === HTTPS_PORT ? host : `${host}:${port}`;
  // The URI of `OPTIONS *` has no path (RFC 9110 section 7.1).
  const path = target === "*" ? "" : target;
  // Only 308 makes clients keep the method and the body (RFC 9110 section 15.4.9).
  const status = method === "GET" || method === "HEAD" ? 301 : 308;
  return request.reply({ status, lines: [`location: https://${authority}${path}`] });
}

interface Lookup {
  state: HttpsState;
}

const LOOKUP: RequestSlot<Lookup> = { name: "https-redirect" };
/** Longer than the lookups of a name, its wildcard and its pattern, so it expires only if this thread is overloaded. */
const WAIT_MS = 20_000;
const HTTPS_PORT = 443;
