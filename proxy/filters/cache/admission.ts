/**
 * Decides whether a fetched response may be stored, for how long, and under which key.
 *
 * A rule's response headers are added after the cache, to each hit. They restrict the cache exactly like the
 * app's own `response_headers`, but never extend what it may do, because the rule can belong to another app.
 */
import { changeValues } from "#routing/rules/header-changes.ts";
import { RULE_EFFECTS } from "#routing/rules/rule-effects.ts";
import type { RequestView, ResponseView } from "../../exchange/filter.ts";
import type { ValuesOf } from "../../http/cache-restrictions.ts";
import { type CacheRequest, isBoundToMachine, KEY_LENGTH_MAX } from "./cache-request.ts";
import { type Freshness, freshnessOf, hasInstructions } from "./freshness.ts";
import { hasProof } from "./provenance.ts";
import { isForbiddenByUpstream, setsCookie } from "./storable.ts";
import type { EntryIdentity } from "./store/cache-store.ts";
import { tagHashesOf } from "./store/purge-log.ts";
import type { AppCache } from "./thread-cache.ts";
import { varyIdOf, varyNamesOf, type VaryRule, varyRuleOf } from "./variants.ts";

/** A response that has arrived for a lookup. */
export interface Candidate {
  readonly cache: AppCache;
  readonly lookup: CacheRequest;
  readonly request: RequestView;
  readonly response: ResponseView;
  /** The status and headers that would be stored. After a 304, they include those of the entry. */
  readonly status: number;
  readonly valuesOf: ValuesOf;
  /** Time since the request was sent. */
  readonly delaySeconds: number;
}

/** Returns whether the app, settings and machine that the cache key stands for have sent the response. */
export function isExpected({ lookup, request, response }: Candidate): boolean {
  const { appId, isGateway } = response.upstream;
  // The hostname may have moved to another app since the lookup.
  if (appId !== lookup.app || (isGateway && !hasProof(response, lookup))) return false;
  // A new sticky cookie means that another machine has responded, which may run another version.
  return !isBoundToMachine(request) || response.editedValues("set-cookie").length === 0;
}

/** Returns null if this request must not store the response. */
export function allowedFreshnessOf(candidate: Candidate): Freshness | null {
  const { cache, delaySeconds, lookup, response, valuesOf } = candidate;
  const arrival = { nowSeconds: Math.floor(Date.now() / 1_000), delaySeconds };
  let freshness = freshnessOf(valuesOf, arrival, defaultLifetimeOf(candidate, valuesOf));
  const ruled = valuesAfterRule(candidate);
  if (freshness !== null && ruled !== null) {
    // A default lifetime must not replace instructions that the rule has removed.
    const seconds = hasInstructions(valuesOf) ? undefined : defaultLifetimeOf(candidate, ruled);
    freshness = stricterOf(freshness, freshnessOf(ruled, arrival, seconds));
  }
  if (freshness === null || (lookup.isAuthenticated && !freshness.isPublic)) return null;
  if (setsCookie(response, cache.stickyCookie)) return null;
  return isForbiddenByUpstream(response, arrival) ? null : freshness;
}

/** Returns null if no lookup could find the response, or if a purge could miss it. */
export function identify(
  candidate: Candidate,
): { readonly identity: EntryIdentity; readonly rule: VaryRule } | null {
  const { lookup, request, valuesOf } = candidate;
  const ruled = valuesAfterRule(candidate);
  // A rule can only add to `Vary`, but it can replace the tags.
  const names = varyNamesOf([...(ruled ?? valuesOf)("vary"), lookup.sendersVary]);
  const ownTags = valuesOf("cache-tag");
  const tags = tagHashesOf(ruled ? [...new Set([...ownTags, ...ruled("cache-tag")])] : ownTags);
  if (names === null || tags === null) return null;
  const rule = varyRuleOf(varyIdOf(names, lookup, valuesOf("content-encoding").join()));
  const key = lookup.context + rule.variantOf(request, lookup);
  if (key.length > KEY_LENGTH_MAX) return null;
  const { app, revision, upstreamTarget, url } = lookup;
  return { identity: { app, revision, url, upstreamTarget, key, varyId: rule.id, tags }, rule };
}

/**
 * Returns whether a response that arrives stale can be served stale or revalidated. A date does not identify
 * a response that needs validation for every request, because each user may have another file at that URL.
 */
export function isWorthStoring(freshness: Freshness, valuesOf: ValuesOf): boolean {
  const graceSeconds = Math.max(freshness.whileRevalidateSeconds, freshness.ifErrorSeconds);
  if (freshness.ageSeconds < freshness.lifetimeSeconds + graceSeconds) return true;
  if (valuesOf("etag").length > 0) return true;
  return freshness.lifetimeSeconds > 0 && valuesOf("last-modified").length > 0;
}

/** Returns the size of the complete body, or 0 if it is not known yet. */
export function declaredBytesOf(response: ResponseView): number {
  if (response.status !== 206)
    return parseInt(response.editedValues("content-length").join(), 10) || 0;
  return Number(/\/(\d+)$/.exec(response.editedValues("content-range").join())?.[1] ?? Infinity);
}

/** Returns the headers as the client receives them, or null if no rule changes them. */
function valuesAfterRule({ request, valuesOf }: Candidate): ValuesOf | null {
  const changes = request.get(RULE_EFFECTS)?.response ?? null;
  return changes && ((name) => changeValues(name, valuesOf(name), changes));
}

function stricterOf(one: Freshness, other: Freshness | null): Freshness | null {
  if (other === null) return null;
  return {
    ageSeconds: Math.max(one.ageSeconds, other.ageSeconds),
    lifetimeSeconds: Math.min(one.lifetimeSeconds, other.lifetimeSeconds),
    whileRevalidateSeconds: Math.min(one.whileRevalidateSeconds, other.whileRevalidateSeconds),
    ifErrorSeconds: Math.min(one.ifErrorSeconds, other.ifErrorSeconds),
    isPublic: one.isPublic && other.isPublic,
  };
}

function defaultLifetimeOf(candidate: Candidate, valuesOf: ValuesOf): number | undefined {
  const { cache, lookup, request, status } = candidate;
  if (status !== 200 && status !== 206 && status !== 304) return undefined;
  // Another app's rule must not be able to give one of this app's pages the path of an asset.
  const isOwnPath = request.isRoutedByHost || request.hostApp === lookup.app;
  // With `replace_path`, any client could choose the extension.
  const isReplaced = request.get(RULE_EFFECTS)?.replacesPath === true;
  const target = isOwnPath && !isReplaced ? request.target : request.upstreamTarget;
  const contentType = status === 304 ? null : valuesOf("content-type").join();
  return cache.rules.defaultLifetimeOf(target, contentType);
}
