/** Looks up one app's requests, and decides whether each is served, waits for a fetch or is forwarded. */
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import {
  CONTINUE,
  type Filter,
  type REPLY,
  type RequestSlot,
  type RequestVerdict,
  type RequestView,
  type ResponseObserver,
  type Verdict,
} from "../../exchange/filter.ts";
import type { ProxyError } from "../../http/proxy-error.ts";
import { CacheFetch, type FetchPlan } from "./cache-fetch.ts";
import { CacheRequest } from "./cache-request.ts";
import type { Entry, Resource } from "./entries.ts";
import { describing, invalidating, proving } from "./pass-through.ts";
import { type PendingResponse, WAIT_MS_MAX } from "./pending-response.ts";
import { conditionsFor } from "./revalidation.ts";
import { CACHE_NAME } from "./stored-response.ts";
import type { AppCache } from "./thread-cache.ts";
import { NO_VARY, type VaryRule } from "./variants.ts";

export class CacheFilter implements Filter {
  readonly #cache: AppCache;
  readonly #invalidating: ResponseObserver;

  constructor(cache: AppCache) {
    this.#cache = cache;
    this.#invalidating = invalidating(cache);
  }

  onRequest(request: RequestView): RequestVerdict {
    // An auth check decides about one client, so its response is never stored.
    if (request.isSubrequest) return CONTINUE;
    const { method } = request;
    const isRead = method === "GET" || method === "HEAD";
    const isSafe = isRead || method === "OPTIONS" || method === "TRACE";
    if (isSafe && request.peer.isEdge === true)
      return observe(request, proving(request, this.#cache));
    if (!this.#cache.thread.isOn) return CONTINUE;
    if (!isSafe) return observe(request, this.#invalidating);
    if (!isRead) return observe(request, OTHER_METHOD);
    const { inbox } = this.#cache.thread;
    inbox.poll();
    const lookup = new CacheRequest(request, this.#cache, method === "HEAD");
    if (!lookup.isBypass && !inbox.isSuspended) {
      // A machine that saw an ignored parameter could put one client's value into everyone's response.
      if (lookup.upstreamTarget !== request.upstreamTarget)
        request.setTarget(lookup.upstreamTarget);
      return this.#lookUp(request, lookup);
    }
    request.cacheResult = "bypass";
    return observe(request, BYPASS);
  }

  onError(request: RequestView, { status }: ProxyError): typeof CONTINUE | typeof REPLY {
    return request.get(FETCH)?.onError(request, status) ?? CONTINUE;
  }

  #lookUp(request: RequestView, lookup: CacheRequest): RequestVerdict {
    const { revision, thread } = this.#cache;
    const { nowMs } = thread.clock;
    const resource = thread.store.find(lookup.app, revision, lookup.url);
    const entry = resource && this.#findEntry(request, lookup, resource);
    if (entry === null) return this.#forward(request, this.#plan(request, lookup, resource, null));
    const { response } = entry;
    const isFresh = response.isUsableAt(nowMs, 0);
    const isUsable =
      isFresh || response.isUsableAt(nowMs, response.freshness.whileRevalidateSeconds);
    if ((lookup.range !== "" && !response.hasStableBytes) || !thread.store.canSend(entry)) {
      request.cacheResult = "bypass";
      return observe(request, BYPASS);
    }
    if (!isUsable || (lookup.directives !== null && !satisfiesClient(lookup, entry, nowMs)))
      return this.#forward(request, this.#plan(request, lookup, resource, entry));
    if (!isFresh) this.#refresh(request, this.#plan(request, lookup, resource, entry), entry);
    thread.store.touch(entry);
    request.cacheResult = isFresh ? "hit" : "stale";
    const outcome = request.get(WAITS) === undefined ? "hit" : "fwd=miss; collapsed";
    return request.replyStored(response.replyTo(lookup, nowMs, outcome));
  }

  #findEntry(request: RequestView, lookup: CacheRequest, resource: Resource): Entry | null {
    for (const { rule } of resource.varyGroups) {
      const entry = resource.entries.get(lookup.context + rule.variantOf(request, lookup));
      if (entry === undefined || !this.#cache.thread.store.isValid(entry)) continue;
      return !lookup.isAuthenticated || entry.response.freshness.isPublic ? entry : null;
    }
    return null;
  }

  #plan(
    request: RequestView,
    lookup: CacheRequest,
    resource: Resource | null,
    entry: Entry | null,
  ): FetchPlan {
    // A URL can be cacheable for anonymous clients and private for the others.
    const baseKey = `${lookup.isAuthenticated ? "+" : "-"}${lookup.context}`;
    let variant = resource?.varyGroups[0]?.rule.variantOf(request, lookup) ?? "";
    const arriving = resource?.pending?.get(baseKey + variant)?.variant;
    if (arriving) {
      const wanted = arriving.rule.variantOf(request, lookup);
      if (lookup.context + wanted !== arriving.key) variant = wanted;
    }
    const pendingKey = baseKey + variant;
    const isFresh = entry?.response.isUsableAt(this.#cache.thread.clock.nowMs, 0) === true;
    const ofMiss = variant === "" ? "uri-miss" : "vary-miss";
    const reason = entry === null ? ofMiss : isFresh ? "request" : "stale";
    return { cache: this.#cache, lookup, entry, pendingKey, reason };
  }

  #refresh(request: RequestView, plan: FetchPlan, entry: Entry): void {
    const { nowMs } = this.#cache.thread.clock;
    if (nowMs < entry.refreshAtMs || entry.resource.pending?.has(plan.pendingKey) === true) return;
    entry.refreshAtMs = nowMs + REFRESH_INTERVAL_MS;
    CacheFetch.startInBackground(request, plan, entry.resource);
  }

  #forward(request: RequestView, plan: FetchPlan): RequestVerdict {
    const { lookup } = plan;
    request.cacheResult = "miss";
    const copied = this.#copyFromSibling(request, plan);
    if (copied !== null) return wait(request, copied);
    if (lookup.directives?.has("only-if-cached") === true) return request.reply(NOT_CACHED);
    const canShare = this.#canShare(request, plan);
    const pending = canShare ? this.#pendingOf(plan) : null;
    if (pending !== null) return waitFor(request, pending);
    // A request starts over if a 304 was of no use. Without the entry, that cannot happen twice.
    const fetch = new CacheFetch(
      request.get(FETCH) === undefined ? plan : { ...plan, entry: null },
    );
    if (canShare) fetch.acceptWaiters();
    fetch.start(request);
    request.set(FETCH, fetch);
    return CONTINUE;
  }

  /** Returns null if the request cannot expect a usable response from another thread. */
  #copyFromSibling(
    request: RequestView,
    { entry, lookup, reason }: FetchPlan,
  ): Promise<void> | null {
    const { revision, thread } = this.#cache;
    if (thread.siblings === null || reason === "request") return null;
    if (request.get(FETCH) !== undefined || entry?.response.freshness.lifetimeSeconds === 0)
      return null;
    const earlier = request.get(COPY);
    if (earlier?.retryWith === null) return null;
    const { app, url } = lookup;
    const resource = thread.store.find(app, revision, url);
    const rule = earlier?.retryWith ?? resource?.varyGroups[0]?.rule ?? NO_VARY;
    const key = lookup.context + rule.variantOf(request, lookup);
    // This thread has the response, but an authenticated request may not use it.
    if (entry === null && resource?.entries.has(key) === true) return null;
    const copied = thread.siblings.copy({ app, revision, url, key, mustBeFresh: entry !== null });
    if (copied === null) return null;
    const attempt: CopyAttempt = { retryWith: null };
    request.set(COPY, attempt);
    return copied.then((actual) => {
      if (earlier === undefined && actual?.id !== rule.id) attempt.retryWith = actual;
    });
  }

  /** Returns false if this request and another one would probably not benefit from one fetch. */
  #canShare(request: RequestView, { entry, lookup, pendingKey }: FetchPlan): boolean {
    if (request.get(WAITS)?.left === 0 || entry?.response.freshness.lifetimeSeconds === 0)
      return false;
    if (lookup.directives?.has("no-cache") === true || lookup.directives?.get("max-age") === 0)
      return false;
    // The machine can respond to these requests long before the complete body has arrived.
    if (lookup.isHead || lookup.range !== "") return false;
    const isConditional = lookup.ifNoneMatch !== "" || lookup.ifModifiedSince !== "";
    if (isConditional && conditionsFor(entry?.response).length === 0) return false;
    // Most responses to such requests are private, so only a public entry justifies a wait.
    if (lookup.isAuthenticated && entry === null) return false;
    return !this.#cache.thread.uncacheable.has(lookup, pendingKey);
  }

  #pendingOf({ lookup, pendingKey }: FetchPlan): PendingResponse | null {
    const resource = this.#cache.thread.store.find(lookup.app, this.#cache.revision, lookup.url);
    const pending = resource?.pending?.get(pendingKey);
    if (resource === null || pending === undefined) return null;
    return pending.purgeSerial === resource.partition.purges.serial ? pending : null;
  }
}

function observe(request: RequestView, observer: ResponseObserver): Verdict {
  request.observe(observer);
  return CONTINUE;
}

function waitFor(request: RequestView, pending: PendingResponse): RequestVerdict {
  const waits = request.get(WAITS) ?? { left: WAITS_MAX };
  request.set(WAITS, waits);
  const event = pending.join().then((outcome) => {
    if (outcome !== "varies") waits.left = outcome === "retry" ? waits.left - 1 : 0;
  });
  return wait(request, event);
}

/** Fetches and copies have separate timers, after which the request continues instead of failing. */
function wait(request: RequestView, event: Promise<void>): RequestVerdict {
  return request.wait(event, WAIT_MS_MAX * 6, PROXY_ERRORS.ROUTE_QUEUE_TIMEOUT);
}

/** Applies the request directives of RFC 9111 section 5.2.1. */
function satisfiesClient(
  { directives }: CacheRequest,
  { response }: Entry,
  nowMs: number,
): boolean {
  if (directives === null) return true;
  const age = response.ageAt(nowMs);
  const left = response.freshness.lifetimeSeconds - age;
  const maxAge = directives.get("max-age") ?? NaN;
  const minFresh = directives.get("min-fresh") ?? NaN;
  // A client that limits the age does not want a stale response either.
  return !(
    directives.has("no-cache") ||
    age >= maxAge ||
    (maxAge >= 0 && left <= 0) ||
    left < minFresh
  );
}

interface CopyAttempt {
  /** The URL's actual rule, if the first attempt has assumed another one. Null ends the attempts. */
  retryWith: VaryRule | null;
}

const COPY: RequestSlot<CopyAttempt> = { name: "copy from another thread's cache" };
const FETCH: RequestSlot<CacheFetch> = { name: "cache fetch" };
const WAITS: RequestSlot<{ left: number }> = { name: "remaining waits for a cache fetch" };
const BYPASS = describing("fwd=bypass");
const OTHER_METHOD = describing("fwd=method");
const NOT_CACHED = {
  status: 504,
  lines: ["cache-control: no-store", `cache-status: ${CACHE_NAME}; detail=only-if-cached`],
};
/** A request waits again if the response was for another variant, or if the fetching client has left. */
const WAITS_MAX = 3;
/** Keeps the hits on a stale entry from flooding a machine whose refreshes fail. */
const REFRESH_INTERVAL_MS = 1_000;
