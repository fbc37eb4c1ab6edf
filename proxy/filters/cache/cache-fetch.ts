/** Follows a request that the cache has forwarded: stores its response, or applies a 304 to a stale entry. */
import {
  type BodyTap,
  CONTINUE,
  type RequestView,
  type ResponseObserver,
  type ResponseVerdict,
  type ResponseView,
  type REPLY,
} from "../../exchange/filter.ts";
import { isPrivate, type ValuesOf } from "../../http/cache-restrictions.ts";
import { WAS_SKIPPED } from "../../http/content-codings.ts";
import {
  allowedFreshnessOf,
  type Candidate,
  declaredBytesOf,
  identify,
  isExpected,
  isWorthStoring,
} from "./admission.ts";
import { type CacheRequest, CONDITIONS, pathKeyOf } from "./cache-request.ts";
import type { Freshness } from "./freshness.ts";
import { describeForwarded } from "./pass-through.ts";
import { type FetchOutcome, PendingResponse } from "./pending-response.ts";
import {
  conditionsFor,
  describesSameResponse,
  fitsInHead,
  HEAD_BYTES_MAX,
  isUnaffected,
} from "./revalidation.ts";
import { isStorableStatus } from "./storable.ts";
import type { Entry, EntryIdentity } from "./store/cache-store.ts";
import type { EntryWriter } from "./store/entry-writer.ts";
import type { FetchTicket } from "./store/shared-store.ts";
import {
  linesOf,
  type StoredHead,
  storedHeadersOf,
  StoredResponse,
  updateHeaders,
  valuesIn,
} from "./stored-response.ts";
import type { AppCache } from "./thread-cache.ts";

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

interface NewEntry {
  readonly identity: EntryIdentity;
  readonly head: StoredHead;
}

export class CacheFetch implements ResponseObserver {
  readonly #plan: FetchPlan;
  readonly #ticket: FetchTicket;
  readonly #startedAtMs: number;
  /** The client's request, or null for a background fetch. */
  #request: RequestView | null = null;
  /** The client's target if the fetch has removed ignored parameters from it, and otherwise "". */
  #fullTarget = "";
  /** The time at which the fetch times out, or Infinity once a machine has responded. */
  #timeoutAtMs = Infinity;
  #pending: PendingResponse | null = null;
  #writer: EntryWriter | null = null;

  constructor(plan: FetchPlan) {
    const { cache, lookup } = plan;
    this.#plan = plan;
    this.#ticket = cache.thread.store.shared.ticketFor(lookup.app, lookup.url);
    this.#startedAtMs = cache.thread.clock.nowMs;
  }

  /** Fetches the complete response with a copy of `request`, unless this thread is already fetching it. */
  static startInBackground(request: RequestView, plan: FetchPlan): void {
    const { cache, entry, lookup, pendingKey } = plan;
    const { backgroundFetchesByApp: counts, bodyBytesMax, pending } = cache.thread;
    const count = counts.get(lookup.app) ?? 0;
    if (count >= BACKGROUND_FETCHES_MAX || pending.has(pendingKey)) return;
    counts.set(lookup.app, count + 1);
    const observer = new CacheFetch(plan);
    observer.acceptWaiters();
    observer.#prepare(request);
    request.repeatInBackground({
      observer,
      // A request with `no-transform` has the key of the uncompressed variant.
      omitted: lookup.offered === cache.offered ? [...CONDITIONS, "cache-control"] : CONDITIONS,
      added: conditionsFor(entry?.response),
      // The limit includes the head and the chunk framing.
      responseBytesMax: bodyBytesMax * 2 + HEAD_BYTES_MAX,
    });
  }

  /** Fetches with the client's own request. */
  start(request: RequestView): void {
    this.#request = request;
    request.observe(this);
    this.#prepare(request);
    const conditions = conditionsFor(this.#plan.entry?.response);
    if (conditions.length === 0) return;
    // The client's conditions are evaluated against the entry once that has been revalidated.
    request.removeHeader("if-none-match");
    request.removeHeader("if-modified-since");
    for (const [name, value] of conditions) request.addHeader(name, value);
  }

  #prepare(request: RequestView): void {
    const { upstreamTarget } = this.#plan.lookup;
    this.#timeoutAtMs = this.#startedAtMs + request.responseTimeoutMs;
    if (upstreamTarget === request.upstreamTarget) return;
    this.#fullTarget = request.upstreamTarget;
    request.setTarget(upstreamTarget);
  }

  acceptWaiters(): void {
    this.#pending = new PendingResponse(this.#ticket, () => this.#settle("uncacheable"));
    this.#plan.cache.thread.pending.set(this.#plan.pendingKey, this.#pending);
  }

  onResponse(request: RequestView, response: ResponseView): ResponseVerdict {
    const { cache, lookup } = this.#plan;
    const verdict = this.#handleResponse(request, response);
    // The entry can still be fresh, and so can the URL's other variants.
    if (this.#hasBecomePrivate(response))
      cache.thread.store.shared.purge({ app: lookup.app, kind: "url", value: lookup.url });
    return verdict;
  }

  /** A URL can be public for anonymous clients and private for the others, but a 304 is about the entry. */
  #hasBecomePrivate(response: ResponseView): boolean {
    const { entry, lookup } = this.#plan;
    const { status } = response;
    if (entry === null || (status !== 304 && lookup.isAuthenticated)) return false;
    const isAboutPage = status < 400 || GONE_STATUSES.includes(status);
    return isAboutPage && isPrivate((name) => response.editedValues(name));
  }

  #handleResponse(request: RequestView, response: ResponseView): ResponseVerdict {
    const { cache, entry, lookup, reason } = this.#plan;
    const { status } = response;
    // A gateway reports its own timeout with a 504.
    if (status !== 504) this.#timeoutAtMs = Infinity;
    const valuesOf: ValuesOf = (name) => response.editedValues(name);
    const delaySeconds = (cache.thread.clock.nowMs - this.#startedAtMs) / 1_000;
    const candidate = { cache, lookup, request, response, status, valuesOf, delaySeconds };
    if (status === 304 && entry !== null && conditionsFor(entry.response).length > 0)
      return this.#revalidate(candidate, entry);
    if (response.upstream.appId === lookup.app && STALE_IF_ERROR_STATUSES.includes(status)) {
      const verdict = this.#serveStale(request, `fwd=stale; fwd-status=${status}`);
      if (verdict !== CONTINUE) return verdict;
    }
    const added = lookup.isHead && this.#request !== null ? null : this.#admit(candidate);
    describeForwarded(
      response,
      `fwd=${reason}${added === null ? "" : this.#store(response, added)}`,
    );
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
    // A rerouted request bypasses the cache, so it needs its parameters again.
    if (isRerouted && this.#fullTarget !== "") this.#request?.setTarget(this.#fullTarget);
    this.#settle(this.#request === null ? "failed" : "retry");
    this.#writer?.close();
    if (this.#request === null) {
      const { cache, lookup } = this.#plan;
      const counts = cache.thread.backgroundFetchesByApp;
      const left = (counts.get(lookup.app) as number) - 1;
      if (left === 0) counts.delete(lookup.app);
      else counts.set(lookup.app, left);
    }
    this.#request = null;
  }

  /** Returns the entry to store. If there is none, it has released the waiters. */
  #admit(candidate: Candidate): NewEntry | null {
    const { cache, lookup, request, response, status, valuesOf } = candidate;
    const { bodyBytesMax, clock, uncacheable } = cache.thread;
    const freshness = allowedFreshnessOf(candidate);
    const found = freshness && identify(candidate);
    const isAllowed = isStorableStatus(status) || status === 206 || status === 304;
    const fits = declaredBytesOf(response) <= bodyBytesMax;
    const isOwnRequest = this.#request !== null;
    if (!freshness || !found || !isAllowed || !fits || !isExpected(candidate)) {
      // A 304 need not repeat the headers that would make the complete response cacheable.
      const isUnknown = status === 304 && !lookup.isAuthenticated && !isPrivate(valuesOf);
      if (status >= 500 || isUnknown) this.#settle("failed");
      else this.#reject();
    } else if (status === 206 || status === 304 || (lookup.range !== "" && isOwnRequest)) {
      // Compression skips a request with `Range`, so even a 200 is not what other clients would receive.
      this.#settle("failed");
      const isUseful = isOwnRequest && freshness.lifetimeSeconds > freshness.ageSeconds;
      if (isUseful && !uncacheable.hasRecent(this.#plan.pendingKey))
        CacheFetch.startInBackground(request, this.#plan);
    } else if (!isWorthStoring(freshness, valuesOf)) this.#reject();
    // An uncompressed body would outlast the overload that has caused it.
    else if (request.get(WAS_SKIPPED) === true) this.#settle("failed");
    else {
      // No waiter should wait for a body that it cannot use.
      if (!isServable(freshness)) this.#settle("uncacheable");
      // A waiter that gives up on a slow body still needs time for its own request.
      this.#pending?.limitWait(request.responseTimeoutMs / 2);
      this.#pending?.announce(found.rule, found.identity.key);
      const lines = linesOf(storedHeadersOf(response.allEditedHeaders()));
      return {
        identity: found.identity,
        head: { status, lines, freshness, receivedAtMs: clock.nowMs },
      };
    }
    return null;
  }

  /** Starts to copy the body into the store. Returns the rest of `Cache-Status`. */
  #store(response: ResponseView, added: NewEntry): string {
    const { bodyBytesMax, store } = this.#plan.cache.thread;
    const declaredBytes = response.hasBody ? declaredBytesOf(response) : 0;
    const writer = (this.#writer = store.open(this.#ticket, added, declaredBytes));
    if (writer === null) {
      this.#supersede();
      this.#settle("failed");
      return "";
    }
    response.tapBody(this.#tapFor(writer, added));
    const knownBytes = declaredBytes || (response.completeBodyBytes ?? Infinity);
    return knownBytes <= bodyBytesMax ? "; stored" : "; detail=storing";
  }

  #tapFor(writer: EntryWriter, added: NewEntry): BodyTap {
    const { bodyBytesMax: bytesMax } = this.#plan.cache.thread;
    let length = 0;
    return {
      bytesMax,
      write: (bytes, start, end) => {
        length += end - start;
        if (length <= bytesMax && writer.write(bytes, start, end)) return true;
        writer.close();
        this.#reject();
        return false;
      },
      end: () => this.#commit(writer, added),
    };
  }

  #revalidate(received: Candidate, entry: Entry): ResponseVerdict {
    const { cache, lookup, request, response } = received;
    const { clock, store } = cache.thread;
    const { status, body } = entry.response;
    const sent = response.allEditedHeaders();
    const headers = updateHeaders(entry.response.headers, sent);
    const cookies = sent.filter(([name]) => name === "set-cookie");
    const isUsable =
      isExpected(received) &&
      describesSameResponse(entry.response, response) &&
      fitsInHead([...headers, ...cookies]);
    // Another thread may have replaced the entry, in which case the repeated lookup finds the new one.
    if (!isUsable || !store.isValid(entry) || !store.canSend(entry)) {
      if (!isUsable) store.remove(entry);
      return this.#request === null ? CONTINUE : request.restart();
    }
    const valuesOf: ValuesOf = (name) => valuesIn(OF_THE_304.includes(name) ? sent : headers)(name);
    const candidate = { ...received, status, valuesOf };
    const freshness = allowedFreshnessOf(candidate);
    const identity = freshness && identify(candidate)?.identity;
    const lines = linesOf(headers);
    const head = { status, lines, freshness: freshness ?? UNCACHEABLE, receivedAtMs: clock.nowMs };
    const updated = new StoredResponse(head, body);
    store.touch(entry);
    if (!identity) this.#reject();
    else {
      const tags = valuesOf("cache-tag").length === 0 ? entry.tags : identity.tags;
      if (isUnaffected(entry, { tags, response: updated })) this.#settle("uncacheable");
      else this.#renew(entry, { identity: { ...identity, tags }, head });
    }
    if (this.#request === null) return CONTINUE;
    request.cacheResult = "revalidated";
    const reply = updated.replyTo(lookup, clock.nowMs, `fwd=${this.#plan.reason}; fwd-status=304`);
    return request.replyStored({ ...reply, lines: reply.lines + linesOf(cookies) });
  }

  /** Stores a copy of the body with the new head, because other threads may be reading the entry. */
  #renew({ response: { body } }: Entry, added: NewEntry): void {
    const writer = this.#plan.cache.thread.store.open(this.#ticket, added, body.length);
    this.#writer = writer;
    if (writer !== null && body.chunks.every((chunk) => writer.write(chunk, 0, chunk.length)))
      this.#commit(writer, added);
    else this.#settle("failed");
  }

  #serveStale(request: RequestView, outcome: string): typeof CONTINUE | typeof REPLY {
    const { cache, entry, lookup } = this.#plan;
    const { clock, store } = cache.thread;
    if (entry === null || entry.response.freshness.ifErrorSeconds === 0) return CONTINUE;
    // Another thread may have replaced the entry since the lookup.
    const current = store.find(lookup, () => entry.key);
    if (current === null || (lookup.isAuthenticated && !current.response.freshness.isPublic))
      return CONTINUE;
    const { response } = current;
    if (!response.isUsableAt(clock.nowMs, response.freshness.ifErrorSeconds)) return CONTINUE;
    if (request.dryRun === null) {
      if (!store.canSend(current)) return CONTINUE;
      store.touch(current);
    } else request.dryRun.note("serves the stale response, because of stale-if-error");
    this.#settle("failed");
    if (this.#request !== null) request.cacheResult = "stale";
    return request.replyStored(response.replyTo(lookup, clock.nowMs, outcome));
  }

  #commit(writer: EntryWriter, { head, identity }: NewEntry): void {
    const { cache, entry, pendingKey } = this.#plan;
    const isStored = writer.commit();
    if (!isStored || entry?.key !== identity.key) this.#supersede();
    if (!isServable(head.freshness)) return this.#settle("uncacheable");
    cache.thread.uncacheable.delete(pendingKey);
    this.#settle("retry");
  }

  #reject(): void {
    this.#supersede();
    this.#settle("uncacheable");
  }

  /** Removes the stale entry after a response that has not replaced it, unless that was for one user. */
  #supersede(): void {
    const { cache, entry, lookup, reason } = this.#plan;
    if (entry !== null && reason === "stale" && !lookup.isAuthenticated)
      cache.thread.store.remove(entry);
  }

  #settle(outcome: FetchOutcome): void {
    const { cache, pendingKey } = this.#plan;
    const { clock, pending, uncacheable } = cache.thread;
    if (outcome === "uncacheable") uncacheable.add(pendingKey);
    if (outcome === "uncacheable" && this.#fullTarget !== "")
      uncacheable.add(pathKeyOf(this.#plan.lookup));
    if (this.#pending === null) return;
    if (pending.get(pendingKey) === this.#pending) pending.delete(pendingKey);
    const hasTimedOut = outcome === "failed" && clock.nowMs >= this.#timeoutAtMs;
    this.#pending.settle(hasTimedOut ? "timed-out" : outcome);
    this.#pending = null;
  }
}

/** Returns whether a response can be served without validation when it arrives. */
function isServable({ ageSeconds, lifetimeSeconds, whileRevalidateSeconds }: Freshness): boolean {
  return ageSeconds < lifetimeSeconds + whileRevalidateSeconds;
}

/** The errors that show that a page is no longer public. */
const GONE_STATUSES = [401, 403, 404, 410];
/** See RFC 5861 section 4. */
const STALE_IF_ERROR_STATUSES = [500, 502, 503, 504];
/** Limit per app and thread. No client connection bounds these fetches. */
const BACKGROUND_FETCHES_MAX = 64;
/** The headers that matter to the cache although they are not stored. */
const OF_THE_304 = ["age", "cache-tag"];
const UNCACHEABLE: Freshness = {
  ageSeconds: 0,
  lifetimeSeconds: 0,
  whileRevalidateSeconds: 0,
  ifErrorSeconds: 0,
  isPublic: false,
};
