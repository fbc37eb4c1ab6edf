/** Observes the responses of requests that neither use nor fill the cache. */
import {
  CONTINUE,
  type RequestView,
  type ResponseObserver,
  type ResponseView,
} from "../../exchange/filter.ts";
import { addProof } from "./provenance.ts";
import { isForbiddenByUpstream } from "./storable.ts";
import { CACHE_NAME } from "./stored-response.ts";
import type { AppCache } from "./thread-cache.ts";

/** Adds `Cache-Status` to an upstream's response, and removes the tags, which are meant for the edge. */
export function describeForwarded(response: ResponseView, outcome: string): void {
  response.removeHeader("cache-tag");
  response.addHeader("cache-status", `${CACHE_NAME}; ${outcome}`);
}

export function describing(outcome: string): ResponseObserver {
  return observing((_request, response) => describeForwarded(response, outcome));
}

/** Purges the URLs that a successful unsafe request may have changed (RFC 9111 section 4.4). */
export function invalidating({ rules, thread }: AppCache): ResponseObserver {
  return observing((request, response) => {
    const app = response.upstream.appId;
    for (const url of response.status < 400 ? changedUrlsOf(request, response) : [])
      thread.store.shared.purge({ app, kind: "url", value: rules.withoutIgnored(url) });
    if (request.peer.isEdge !== true) describeForwarded(response, "fwd=method");
  });
}

/**
 * Runs at a gateway, and adds the proof that lets the first edge store a response. That edge sees the
 * response after header rules and with new framing, so only the gateway can check the machine's own head.
 */
export function proving(request: RequestView, { digest, digests }: AppCache): ResponseObserver {
  const { app, service } = request;
  const provenance = { app, service, digest, routingApp: digests.routingAppOf(request) };
  return observing((_request, response) => {
    const arrival = { nowSeconds: Math.floor(Date.now() / 1_000), delaySeconds: 0 };
    if (response.upstream.appId === app && !isForbiddenByUpstream(response, arrival))
      addProof(response, provenance);
  });
}

function changedUrlsOf({ host, target }: RequestView, response: ResponseView): string[] {
  const named = ["location", "content-location"].flatMap((name) => {
    const [reference] = response.editedValues(name);
    const url = reference === undefined ? null : URL.parse(reference, `http://${host}${target}`);
    return url?.hostname === host ? host + url.pathname + url.search : [];
  });
  return [host + target, ...named];
}

function observing(edit: (request: RequestView, response: ResponseView) => void): ResponseObserver {
  return {
    onResponse(request, response) {
      edit(request, response);
      return CONTINUE;
    },
    onEnd: () => undefined,
  };
}
