/** Follows a request that the cache has forwarded: stores its response, or applies a 304 to a stale entry. */
import {
  CONTINUE,
  type Header,
  type RequestView,
  type ResponseObserver,
  type ResponseVerdict,
  type ResponseView,
  type REPLY,
} from "../../exchange/filter.ts";
import { WAS_SKIPPED } from "../../http/content-codings.ts";
import { BodyCollector } from "./body-collector.ts";
import {
  type CacheRequest,
  CONDITIONS,
  isBoundToMachine,
  KEY_LENGTH_MAX,
} from "./cache-request.ts";
import type { NewEntry } from "./cache-store.ts";
import type { Entry, Resource } from "./entries.ts";
import {
  type Arrival,
  type Freshness,
  freshnessOf,
  isPrivate,
  type ValuesOf,
} from "./freshness.ts";
import { describeForwarded } from "./pass-through.ts";
import { type FetchOutcome, PendingResponse } from "./pending-response.ts";
import { hasProof } from "./provenance.ts";
import { tagHashesOf } from "./purge-log.ts";
import {
  conditionsFor,
  describesSameResponse,
  fitsInHead,
  HEAD_BYTES_MAX,
} from "./revalidation.ts";
import { isForbiddenByUpstream, isStorableStatus, setsCookie } from "./storable.ts";
import {
  type StoredBody,
  storedHeadersOf,
  StoredResponse,
  updateHeaders,
  valuesIn,
} from "./stored-response.ts";
import type { AppCache } from "./thread-cache.ts";
import { varyIdOf, varyNamesOf, varyRuleOf } from "./variants.ts";

export interface FetchPlan {
  readonly cache: AppCache;
  readonly lookup: CacheRequest;
  /** The matching entry that could not be served, if there is one. */
  readonly entry: Entry | null;
  /** Requests with the same key can share a fetch. */
  readonly pendingKey: string;
  /** The value of `fwd` in `Cache-Status`. */
  readonly reason: "uri-miss" | "vary-miss" | "stale" | "request";
}

export class CacheFetch implements ResponseObserver {
  readonly #plan: FetchPlan;
  readonly #resource: Resource;
  readonly #purgeSerial: number;
  readonly #startedAtMs: number;
  /** The client's request, or null for a background fetch. */
  #request: RequestView | null = null;
  #pending: PendingResponse | null = null;
  #collector: BodyCollector | null = null;

  constructor(plan: FetchPlan) {
    const { cache, lookup } = plan;
    this.#plan = plan;
    this.#resource = cache.thread.store.beginFetch(lookup.app, cache.revision, lookup.url);
    this.#purgeSerial = this.#resource.partition.purges.serial;
    this.#startedAtMs = cache.thread.clock.nowMs;
  }

  /** Fetches the complete response with a copy of `request`, unless the app has too many such fetches. */
  static startInBackground(request: RequestView, plan: FetchPlan, resource: Resource): boolean {
    if (resource.partition.backgroundFetches >= BACKGROUND_FETCHES_MAX) return false;
    const observer = new CacheFetch(plan);
    observer.#resource.partition.backgroundFetches += 1;
    observer.acceptWaiters();
    request.repeatInBackground({
      observer,
      omitted: [...CONDITIONS, "cache-control"],
      added: [
        ...conditionsFor(plan.entry?.response),
        ...(plan.lookup.offered === plan.cache.offered ? [] : [NO_TRANSFORM]),
      ],
      // The limit includes the head and the chunk framing.
      responseBytesMax: plan.cache.thread.bodyBytesMax * 2 + HEAD_BYTES_MAX,
    });
    return true;
  }

  /** Fetches with the client's own request. */
  start(request: RequestView): void {
    this.#request = request;
    request.observe(this);
    const validators = conditionsFor(this.#plan.entry?.response);
    if (validators.length === 0) return;
    // The client's conditions are evaluated against the entry once that has been revalidated.
    request.removeHeader("if-none-match");
    request.removeHeader("if-modified-since");
    for (const [name, value] of validators) request.addHeader(name, value);
  }

  acceptWaiters(): void {
    this.#pending = new PendingResponse(this.#purgeSerial, () => this.#settle("uncacheable"));
    (this.#resource.pending ??= new Map()).set(this.#plan.pendingKey, this.#pending);
  }

  onResponse(request: RequestView, response: ResponseView): ResponseVerdict {
    const { entry, lookup, reason } = this.#plan;
    const { status } = response;
    // The hostname may have moved to another app since the lookup.
    const isOwn = response.upstream.appId === lookup.app;
    if (status === 304 && entry !== null && conditionsFor(entry.response).length > 0)
      return this.#revalidate(request, response, entry);
    if (isOwn && STALE_IF_ERROR_STATUSES.includes(status)) {
      const verdict = this.#serveStale(request, `fwd=stale; fwd-status=${status}`);
      if (verdict !== CONTINUE) return verdict;
    }
    describeForwarded(response, `fwd=${reason}${this.#store(request, response)}`);
    return CONTINUE;
  }

  /** Handles an error of the edge. A background fetch inherits its request's slots, and is not affected. */
  onError(request: RequestView, status: number): typeof CONTINUE | typeof REPLY {
    if (request !== this.#request) return CONTINUE;
    this.#settle("failed");
    return STALE_IF_ERROR_STATUSES.includes(status)
      ? this.#serveStale(request, "fwd=stale")
      : CONTINUE;
  }

  onEnd(isRerouted: boolean): void {
    if (isRerouted) this.#reject();
    this.#settle(this.#request === null ? "failed" : "retry");
    this.#collector?.discard();
    if (this.#request === null) this.#resource.partition.backgroundFetches -= 1;
    this.#request = null;
    this.#plan.cache.thread.store.endFetch(this.#resource);
  }

  /** Starts to collect the body if the response is cacheable. Returns the rest of `Cache-Status`. */
  #store(request: RequestView, response: ResponseView): string {
    const { cache, lookup } = this.#plan;
    const { status } = response;
    const isBackground = this.#request === null;
    if (lookup.isHead && !isBackground) return "";
    const valuesOf: ValuesOf = (name) => response.editedValues(name);
    const freshness = this.#freshnessOf(
      response,
      valuesOf,
      this.#defaultOf(request, status, valuesOf),
    );
    const identity = freshness && this.#identify(request, valuesOf);
    const declaredBytes = declaredBytesOf(response);
    const isAllowed = isStorableStatus(status) || status === 206 || status === 304;
    const fits = declaredBytes <= cache.thread.bodyBytesMax;
    if (!freshness || !identity || !isAllowed || !fits || !this.#isExpected(request, response)) {
      // A 304 need not repeat the headers that would make the complete response cacheable.
      const isUnknown = status === 304 && !lookup.isAuthenticated && !isPrivate(valuesOf);
      if (status >= 500 || isUnknown) this.#settle("failed");
      else this.#reject();
      return "";
    }
    // Compression skips a request with `Range`, so even a 200 is not what other clients would receive.
    if (status === 206 || status === 304 || (lookup.range !== "" && !isBackground)) {
      const isUseful = !isBackground && freshness.lifetimeSeconds > freshness.ageSeconds;
      const isFetched = isUseful && this.#fetchComplete(request);
      this.#settle(isFetched ? "retry" : "failed");
      return "";
    }
    if (!isWorthStoring(freshness, valuesOf)) {
      this.#reject();
      return "";
    }
    // The uncompressed body would outlast the overload that has caused it.
    if (request.get(WAS_SKIPPED) === true) {
      this.#settle("failed");
      return "";
    }
    if (freshness.ageSeconds >= freshness.lifetimeSeconds + freshness.whileRevalidateSeconds)
      this.#settle("uncacheable");
    // Waiters for another variant need not wait for this body.
    this.#pending?.announce(identity.varyRule, identity.key);
    const headers = storedHeadersOf(response.allEditedHeaders());
    const parts = { status, headers, freshness, receivedAtMs: cache.thread.clock.nowMs };
    const commit = (body: StoredBody | null): void => {
      if (body === null) this.#reject();
      else this.#commit({ ...identity, response: new StoredResponse(parts, body) });
    };
    this.#collector = new BodyCollector({
      store: cache.thread.store,
      partition: this.#resource.partition,
      bytesMax: cache.thread.bodyBytesMax,
      expectedBytes: declaredBytes,
      onEnd: commit,
    });
    response.tapBody(this.#collector);
    const knownBytes = declaredBytes || (response.completeBodyBytes ?? Infinity);
    return knownBytes <= cache.thread.bodyBytesMax ? "; stored" : "; detail=storing";
  }

  #fetchComplete(request: RequestView): boolean {
    const { cache, lookup, pendingKey } = this.#plan;
    if (cache.thread.uncacheable.hasRecent(lookup, pendingKey)) return false;
    const other = this.#resource.pending?.get(pendingKey);
    if (other !== undefined && other !== this.#pending) return true;
    return CacheFetch.startInBackground(request, this.#plan, this.#resource);
  }

  #revalidate(request: RequestView, response: ResponseView, entry: Entry): ResponseVerdict {
    const { cache, lookup, reason } = this.#plan;
    const { clock, inbox, store } = cache.thread;
    inbox.poll();
    const stored = entry.response;
    const received = response.allEditedHeaders();
    const headers = updateHeaders(stored.headers, received);
    const cookies = received.filter(([name]) => name === "set-cookie");
    const isUsable =
      this.#isExpected(request, response) &&
      describesSameResponse(stored, response) &&
      fitsInHead([...headers, ...cookies]);
    if (!store.isValid(entry) || !store.canSend(entry) || !isUsable) {
      this.#discard(entry);
      return this.#request === null ? CONTINUE : request.restart();
    }
    const valuesOf: ValuesOf = (name) => valuesIn(name === "age" ? received : headers)(name);
    const freshness = this.#freshnessOf(
      response,
      valuesOf,
      this.#defaultOf(request, stored.status, valuesOf),
    );
    const parts = { status: stored.status, headers, receivedAtMs: clock.nowMs };
    const updated = new StoredResponse(
      { ...parts, freshness: freshness ?? UNCACHEABLE },
      stored.body,
    );
    const identity = freshness && this.#identify(request, valuesOf);
    const sentTags = response.editedValues("cache-tag");
    const tags = sentTags.length === 0 ? entry.tags : tagHashesOf(sentTags);
    if (!identity || tags === null) this.#reject();
    else {
      store.touch(entry);
      this.#commit({ ...identity, tags, response: updated });
    }
    if (this.#request === null) return CONTINUE;
    request.cacheResult = "revalidated";
    const reply = updated.replyTo(lookup, clock.nowMs, `fwd=${reason}; fwd-status=304`);
    const lines = cookies.map(([name, value]) => `${name}: ${value}\r\n`).join("");
    return request.replyStored({ ...reply, lines: reply.lines + lines });
  }

  #serveStale(request: RequestView, outcome: string): typeof CONTINUE | typeof REPLY {
    const { cache, entry, lookup } = this.#plan;
    const { clock, inbox, store } = cache.thread;
    const graceSeconds = entry?.response.freshness.ifErrorSeconds ?? 0;
    if (entry === null || graceSeconds === 0 || !store.canSend(entry)) return CONTINUE;
    inbox.poll();
    if (!entry.response.isUsableAt(clock.nowMs, graceSeconds) || !store.isValid(entry))
      return CONTINUE;
    this.#settle("failed");
    store.touch(entry);
    if (this.#request !== null) request.cacheResult = "stale";
    return request.replyStored(entry.response.replyTo(lookup, clock.nowMs, outcome));
  }

  /** Returns whether the app, settings and machine that the cache key stands for have sent the response. */
  #isExpected(request: RequestView, response: ResponseView): boolean {
    const { lookup } = this.#plan;
    const { appId, isGateway } = response.upstream;
    if (appId !== lookup.app || (isGateway && !hasProof(response, lookup))) return false;
    // A new sticky cookie means that another machine has responded, which may run another version.
    return !isBoundToMachine(request) || response.editedValues("set-cookie").length === 0;
  }

  #defaultOf(request: RequestView, status: number, valuesOf: ValuesOf): number | undefined {
    if (status !== 200 && status !== 206 && status !== 304) return undefined;
    // Another app's rule must not be able to give one of this app's pages the path of an asset.
    const isOwnPath = request.isRoutedByHost || request.hostApp === this.#plan.lookup.app;
    const target = isOwnPath ? request.target : request.upstreamTarget;
    return this.#plan.cache.rules.defaultLifetimeOf(target, valuesOf("content-type").join());
  }

  /** Returns null if this request must not store the response. */
  #freshnessOf(
    response: ResponseView,
    valuesOf: ValuesOf,
    defaultSeconds: number | undefined,
  ): Freshness | null {
    const { cache, lookup } = this.#plan;
    const arrival: Arrival = {
      nowSeconds: Math.floor(Date.now() / 1_000),
      delaySeconds: (cache.thread.clock.nowMs - this.#startedAtMs) / 1_000,
    };
    const freshness = freshnessOf(valuesOf, arrival, defaultSeconds);
    if (freshness === null || (lookup.isAuthenticated && !freshness.isPublic)) return null;
    if (setsCookie(response, cache.stickyCookie)) return null;
    return isForbiddenByUpstream(response, arrival) ? null : freshness;
  }

  /** Returns null if no lookup could find the response, or if a purge could miss it. */
  #identify(request: RequestView, valuesOf: ValuesOf): Omit<NewEntry, "response"> | null {
    const names = varyNamesOf(valuesOf("vary"));
    const tags = tagHashesOf(valuesOf("cache-tag"));
    if (names === null || tags === null) return null;
    const { lookup } = this.#plan;
    const varyRule = varyRuleOf(varyIdOf(names, lookup, valuesOf("content-encoding").join()));
    const key = lookup.context + varyRule.variantOf(request, lookup);
    if (key.length > KEY_LENGTH_MAX) return null;
    return { url: this.#resource.url, key, varyRule, tags, purgeSerial: this.#purgeSerial };
  }

  #commit(added: NewEntry): void {
    const { cache, lookup, pendingKey } = this.#plan;
    const { clock, siblings, store, uncacheable } = cache.thread;
    const { response } = added;
    const isStored = store.add(this.#resource, added);
    if (isStored) siblings?.offer(lookup.app, lookup.context, added);
    if (isStored && !response.isUsableAt(clock.nowMs, response.freshness.whileRevalidateSeconds))
      return this.#settle("uncacheable");
    uncacheable.delete(lookup, pendingKey);
    this.#settle("retry");
  }

  /** Handles a response that is not stored. It supersedes the stale entry, unless it was for one user. */
  #reject(): void {
    const { entry, lookup, reason } = this.#plan;
    if (entry !== null && reason === "stale" && !lookup.isAuthenticated) this.#discard(entry);
    this.#settle("uncacheable");
  }

  #discard(entry: Entry): void {
    const { cache, lookup } = this.#plan;
    cache.thread.store.remove(entry);
    cache.thread.siblings?.withdraw({ app: lookup.app, url: entry.url, key: entry.key });
  }

  #settle(outcome: FetchOutcome): void {
    const { cache, lookup, pendingKey } = this.#plan;
    const { uncacheable } = cache.thread;
    const pending = this.#pending;
    if (outcome === "uncacheable") {
      uncacheable.add(lookup, pendingKey);
    }
    if (pending === null) return;
    this.#pending = null;
    const all = this.#resource.pending;
    if (all?.get(pendingKey) === pending) all.delete(pendingKey);
    if (all?.size === 0) this.#resource.pending = null;
    pending.settle(outcome);
  }
}

/**
 * Returns whether a response that arrives stale can be served stale or revalidated. A date does not identify
 * a response that needs validation for every request, because each user may have another file at that URL.
 */
function isWorthStoring(freshness: Freshness, valuesOf: ValuesOf): boolean {
  const graceSeconds = Math.max(freshness.whileRevalidateSeconds, freshness.ifErrorSeconds);
  if (freshness.ageSeconds < freshness.lifetimeSeconds + graceSeconds) return true;
  if (valuesOf("etag").length > 0) return true;
  return freshness.lifetimeSeconds > 0 && valuesOf("last-modified").length > 0;
}

/** Returns the size of the complete body, or 0 if it is not known yet. */
function declaredBytesOf(response: ResponseView): number {
  if (response.status !== 206)
    return parseInt(response.editedValues("content-length").join(), 10) || 0;
  return Number(/\/(\d+)$/.exec(response.editedValues("content-range").join())?.[1] ?? Infinity);
}

/** See RFC 5861 section 4. */
const STALE_IF_ERROR_STATUSES = [500, 502, 503, 504];
/** Limit per app and thread. No client connection bounds these fetches. */
const BACKGROUND_FETCHES_MAX = 64;
/** Keeps a background fetch uncompressed, like the request whose key it has. */
const NO_TRANSFORM: Header = ["cache-control", "no-transform"];
const UNCACHEABLE: Freshness = {
  ageSeconds: 0,
  lifetimeSeconds: 0,
  whileRevalidateSeconds: 0,
  ifErrorSeconds: 0,
  isPublic: false,
};
