/** Looks up one app's requests, and decides whether each is served, waits for a fetch or is forwarded. */
import { RULE_EFFECTS } from "#routing/rules/rule-effects.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import {
  CONTINUE,
  type Filter,
  type Header,
  type OutgoingHead,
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
import { isLikelyUncacheable, keepingParameters, restoreInRedirect } from "./ignored-query.ts";
import { describing, invalidating, proving } from "./pass-through.ts";
import { type PendingResponse, WAIT_MS_MAX } from "./pending-response.ts";
import { conditionsFor } from "./revalidation.ts";
import type { Entry } from "./store/cache-store.ts";
import { CACHE_NAME } from "./stored-response.ts";
import type { AppCache } from "./thread-cache.ts";

interface Waits {
  /** The number of times that the request may still wait for a fetch with this `context`. */
  left: number;
  context: string;
  readonly sinceMs: number;
  hasTimedOut: boolean;
}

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
    // A rule's tags are added after the cache has removed those of the machine.
    if (request.get(RULE_EFFECTS)?.response?.added.some(isTag) === true)
      request.pinResponseEdit(removeTags);
    if (!isSafe) return observe(request, this.#invalidating);
    if (!isRead) return observe(request, OTHER_METHOD);
    const lookup = new CacheRequest(request, this.#cache, method === "HEAD");
    if (!lookup.isBypass && !this.#cache.thread.store.shared.isSuspended)
      return this.#lookUp(request, lookup);
    return bypass(request, lookup.bypassedBy);
  }

  onError(request: RequestView, { status }: ProxyError): typeof CONTINUE | typeof REPLY {
    return request.get(FETCH)?.onError(request, status) ?? CONTINUE;
  }

  #lookUp(request: RequestView, lookup: CacheRequest): RequestVerdict {
    const { clock, store } = this.#cache.thread;
    const { nowMs } = clock;
    // The variant under the URL's newest Vary rule, by which concurrent misses are grouped.
    let variant: string | undefined;
    const entry = store.find(lookup, (rule) => {
      const own = rule.variantOf(request, lookup);
      variant ??= own;
      return lookup.context + own;
    });
    if (entry === null || (lookup.isAuthenticated && !entry.response.freshness.isPublic))
      return this.#forward(request, this.#plan(request, lookup, null, variant));
    const { response } = entry;
    const isFresh = response.isUsableAt(nowMs, 0);
    const isUsable =
      isFresh || response.isUsableAt(nowMs, response.freshness.whileRevalidateSeconds);
    const { dryRun } = request;
    if (lookup.range !== "" && !response.hasStableBytes) return bypass(request, "the header range");
    if (dryRun === null && !store.canSend(entry)) return bypass(request, "");
    if (!isUsable || (lookup.directives !== null && !satisfiesClient(lookup, entry, nowMs)))
      return this.#forward(request, this.#plan(request, lookup, entry, variant));
    if (response.status >= 300 && lookup.upstreamTarget !== request.upstreamTarget)
      restoreInRedirect(request, lookup.upstreamTarget);
    if (dryRun === null) {
      if (!isFresh && store.claimRefresh(entry, REFRESH_INTERVAL_MS))
        CacheFetch.startInBackground(request, this.#plan(request, lookup, entry, variant));
      store.touch(entry);
    } else dryRun.note(`hit, ${freshnessText(entry, nowMs)}`);
    request.cacheResult = isFresh ? "hit" : "stale";
    const outcome = request.get(WAITS) === undefined ? "hit" : "fwd=miss; collapsed";
    return request.replyStored(response.replyTo(lookup, nowMs, outcome));
  }

  #plan(request: RequestView, lookup: CacheRequest, entry: Entry | null, variant = ""): FetchPlan {
    const { clock, pending } = this.#cache.thread;
    const { app, context, isAuthenticated, revision, url } = lookup;
    // A URL can be cacheable for anonymous clients and private for the others.
    const baseKey = `${app}\n${revision}\n${url}\n${isAuthenticated ? "+" : "-"}${context}`;
    let pendingKey = baseKey + variant;
    const arriving = pending.get(pendingKey)?.variant;
    if (arriving) {
      const wanted = arriving.rule.variantOf(request, lookup);
      if (context + wanted !== arriving.key) pendingKey = baseKey + wanted;
    }
    const isFresh = entry?.response.isUsableAt(clock.nowMs, 0) === true;
    const ofMiss = variant === "" ? "uri-miss" : "vary-miss";
    const reason = entry === null ? ofMiss : isFresh ? "request" : "stale";
    return { cache: this.#cache, lookup, entry, pendingKey, reason };
  }

  #forward(request: RequestView, plan: FetchPlan): RequestVerdict {
    request.cacheResult = "miss";
    request.dryRun?.note(`miss, because ${MISS_REASONS[plan.reason]}`);
    if (plan.lookup.directives?.has("only-if-cached") === true) return request.reply(NOT_CACHED);
    const { entry, lookup } = plan;
    const hasIgnored = lookup.upstreamTarget !== request.upstreamTarget;
    if (hasIgnored && entry === null && (lookup.isHead || isLikelyUncacheable(plan)))
      return observe(request, keepingParameters(plan));
    const canShare = this.#canShare(request, plan);
    const pending = canShare ? this.#pendingOf(plan) : null;
    if (pending !== null) return waitFor(request, pending, lookup.context);
    // A request starts over if a 304 was of no use. Without the entry, that cannot happen twice.
    const fetch = new CacheFetch(
      request.get(FETCH) === undefined ? plan : { ...plan, entry: null },
    );
    if (canShare) fetch.acceptWaiters();
    if (hasIgnored) restoreInRedirect(request, lookup.upstreamTarget);
    fetch.start(request);
    request.set(FETCH, fetch);
    return deductWait(request);
  }

  /** Returns false if this request and another one would probably not benefit from one fetch. */
  #canShare(request: RequestView, { entry, lookup, pendingKey }: FetchPlan): boolean {
    // The pending fetch may be this request's own earlier pass.
    if (request.hasPassedHere || request.dryRun !== null) return false;
    const waits = request.get(WAITS);
    // A failed fetch says nothing about the version to which a split has failed over since.
    if (waits?.left === 0 && waits.context === lookup.context) return false;
    if (entry?.response.freshness.lifetimeSeconds === 0) return false;
    if (lookup.directives?.has("no-cache") === true || lookup.directives?.get("max-age") === 0)
      return false;
    // The machine can respond to these requests long before the complete body has arrived.
    if (lookup.isHead || lookup.range !== "") return false;
    const isConditional = lookup.ifNoneMatch !== "" || lookup.ifModifiedSince !== "";
    if (isConditional && conditionsFor(entry?.response).length === 0) return false;
    // Most responses to such requests are private, so only a public entry justifies a wait.
    if (lookup.isAuthenticated && entry === null) return false;
    return !this.#cache.thread.uncacheable.has(pendingKey);
  }

  #pendingOf({ lookup, pendingKey }: FetchPlan): PendingResponse | null {
    const { pending, store } = this.#cache.thread;
    const found = pending.get(pendingKey);
    if (found === undefined || !store.shared.isValid(found.ticket)) return null;
    const { purgeSerial } = store.shared.ticketFor(lookup.app, lookup.url);
    return purgeSerial === found.ticket.purgeSerial ? found : null;
  }
}

function observe(request: RequestView, observer: ResponseObserver): Verdict {
  request.observe(observer);
  return CONTINUE;
}

/** `cause` names a header or an option, or is "". */
function bypass(request: RequestView, cause: string): Verdict {
  request.cacheResult = "bypass";
  request.dryRun?.note(cause === "" ? "bypassed" : `bypassed because of ${cause}`);
  return observe(request, BYPASS);
}

function freshnessText({ response }: Entry, nowMs: number): string {
  const seconds = response.freshness.lifetimeSeconds - Math.floor(response.ageAt(nowMs));
  return seconds > 0 ? `fresh for ${seconds} s` : `stale for ${Math.abs(seconds)} s`;
}

function waitFor(request: RequestView, pending: PendingResponse, context: string): RequestVerdict {
  const waits = request.get(WAITS) ?? {
    left: WAITS_MAX,
    sinceMs: request.elapsedMs,
    hasTimedOut: false,
    context,
  };
  if (waits.context !== context) {
    waits.context = context;
    waits.left = WAITS_MAX;
  }
  request.set(WAITS, waits);
  const event = pending.join().then((outcome) => {
    if (outcome !== "varies") waits.left = outcome === "retry" ? waits.left - 1 : 0;
    waits.hasTimedOut = outcome === "timed-out";
  });
  // The fetch has a shorter timer, after which the request continues instead of failing.
  return request.wait(event, WAIT_MS_MAX * 6, PROXY_ERRORS.ROUTE_QUEUE_TIMEOUT);
}

/** After the shared fetch has timed out, a request has only the rest of its own response timeout. */
function deductWait(request: RequestView): Verdict {
  const waits = request.get(WAITS);
  if (waits?.hasTimedOut !== true) return CONTINUE;
  waits.hasTimedOut = false;
  const responseMs = Math.floor(request.responseTimeoutMs - (request.elapsedMs - waits.sinceMs));
  if (responseMs < TIMEOUT_MS_MIN) return request.fail(PROXY_ERRORS.UPSTREAM_RESPONSE_TIMEOUT);
  request.overrideUpstream({ host: "", responseMs, bodyMs: 0 });
  return CONTINUE;
}

function isTag([name]: Header): boolean {
  return name === "cache-tag";
}

function removeTags(response: OutgoingHead): void {
  response.removeHeader("cache-tag");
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

const MISS_REASONS: Readonly<Record<FetchPlan["reason"], string>> = {
  "uri-miss": "no response is stored",
  "vary-miss": "no stored response matches the headers in Vary",
  stale: "the stored response is stale",
  request: "the request's Cache-Control rules out the stored response",
};
const FETCH: RequestSlot<CacheFetch> = { name: "cache fetch" };
const WAITS: RequestSlot<Waits> = { name: "waits for a cache fetch" };
/** Deadlines are checked only this often. */
const TIMEOUT_MS_MIN = 100;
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
