/**
 * Limits the effect of `ignore_query` to the responses that are cached.
 *
 * A machine that saw an ignored parameter could put one client's value into everyone's response. A request
 * therefore either omits the parameters or does not store its response. The edge learns from the first
 * response that a path is not cacheable. It does not resend that request, because a link may work only once.
 */
import {
  CONTINUE,
  type RequestView,
  type ResponseObserver,
  type ResponseView,
} from "../../exchange/filter.ts";
import {
  allowedFreshnessOf,
  declaredBytesOf,
  identify,
  isExpected,
  isWorthStoring,
} from "./admission.ts";
import type { FetchPlan } from "./cache-fetch.ts";
import { pathKeyOf } from "./cache-request.ts";
import { describeForwarded } from "./pass-through.ts";
import { isStorableStatus } from "./storable.ts";

/** Returns whether the last response for a request's URL or path was not cacheable. */
export function isLikelyUncacheable(plan: FetchPlan): boolean {
  const { uncacheable } = plan.cache.thread;
  return uncacheable.has(plan.pendingKey) || uncacheable.has(pathKeyOf(plan.lookup));
}

/** Observes a request that keeps its ignored parameters, and notices when its URL becomes cacheable. */
export function keepingParameters(plan: FetchPlan): ResponseObserver {
  return {
    onResponse(request, response) {
      if (isCacheable(plan, request, response)) {
        plan.cache.thread.uncacheable.delete(plan.pendingKey);
        plan.cache.thread.uncacheable.delete(pathKeyOf(plan.lookup));
      }
      describeForwarded(response, `fwd=${plan.reason}`);
      return CONTINUE;
    },
    onEnd: () => undefined,
  };
}

/**
 * Adds the ignored parameters to a redirect within the site, if it has kept the rest of the query. Call it
 * before they are removed from the request. `sent` is the target without them.
 */
export function restoreInRedirect(request: RequestView, sent: string): void {
  const { host, upstreamTarget } = request;
  request.pinResponseEdit((response) => {
    if (response.status < 300 || response.status >= 400 || request.isRerouted) return;
    const [location, other] = response.editedValues("location");
    if (location === undefined || other !== undefined || !isWithinSite(location, host)) return;
    const [, url = "", fragment = ""] = /^([^#]*)(.*)$/s.exec(location) ?? [];
    const kept = new Set(parametersOf(sent));
    const present = parametersOf(url);
    if (!kept.isSubsetOf(new Set(present))) return;
    const taken = new Set(present.map(nameOf));
    const lost = parametersOf(upstreamTarget).filter(
      (parameter) => !kept.has(parameter) && !taken.has(nameOf(parameter)),
    );
    if (lost.length === 0) return;
    response.removeHeader("location");
    response.addHeader(
      "location",
      `${url}${url.includes("?") ? "&" : "?"}${lost.join("&")}${fragment}`,
    );
  });
}

function isCacheable(
  { cache, lookup }: FetchPlan,
  request: RequestView,
  response: ResponseView,
): boolean {
  const { status } = response;
  const valuesOf = (name: string): string[] => response.editedValues(name);
  const candidate = { cache, lookup, request, response, status, valuesOf, delaySeconds: 0 };
  const freshness = allowedFreshnessOf(candidate);
  return (
    freshness !== null &&
    isWorthStoring(freshness, valuesOf) &&
    (isStorableStatus(status) || status === 206 || status === 304) &&
    declaredBytesOf(response) <= cache.thread.bodyBytesMax &&
    identify(candidate) !== null &&
    isExpected(candidate)
  );
}

/** Accepts the request's host, with or without `www.`. Another site must not receive the parameters. */
function isWithinSite(location: string, host: string): boolean {
  const target = URL.parse(location, `http://${host}/`)?.hostname;
  return target?.replace(WWW, "") === host.replace(WWW, "");
}

function parametersOf(url: string): string[] {
  const queryAt = url.indexOf("?");
  return queryAt < 0
    ? []
    : url
        .slice(queryAt + 1)
        .split("&")
        .filter(Boolean);
}

function nameOf(parameter: string): string {
  return parameter.split("=", 1)[0] as string;
}

const WWW = /^www\./;
