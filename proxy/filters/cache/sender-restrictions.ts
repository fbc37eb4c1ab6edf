/**
 * Keeps users apart when a rule or split sends their requests to another app.
 *
 * The sending app's `response_headers` do not apply to those requests, but its `Vary` and its `private` or
 * `no-store` must still restrict shared caches: the edge's, and any in front of it. Browsers may store the
 * response as the other app specifies, so `no-store` becomes `private`. The filter runs at the first edge.
 */
import type { AppSettings } from "#base/settings/settings-schema.ts";
import type { HeaderMap } from "../../../routing/rules/header-changes.ts";
import { RULE_EFFECTS } from "../../../routing/rules/rule-effects.ts";
import {
  CONTINUE,
  defineFilter,
  type OutgoingHead,
  type RequestSlot,
  type RequestView,
} from "../../exchange/filter.ts";
import { parseCacheControl } from "./directives.ts";
import { isPrivate } from "./freshness.ts";

interface Restrictions {
  /** The lower-case names in `Vary`. */
  readonly vary: readonly string[];
  readonly isPrivate: boolean;
}

export const senderRestrictions = defineFilter({
  name: "cache restrictions",
  // `response_headers` belongs to the header rules. Naming it here would reorder the stored settings.
  settings: {},
  onInvalid: "ignore",
  compile(settings, thread) {
    if (restrictionsOf(settings) === null) return null;
    return {
      onRequest(request) {
        if (request.peer.isEdge === true || request.isSubrequest) return CONTINUE;
        const { app } = request;
        // The platform's defaults apply to the other app anyway, unless it overrides them.
        const own = restrictionsOf(thread.ownSettingsOf(app));
        if (own === null) return CONTINUE;
        const earlier = request.get(BY_APP);
        request.set(BY_APP, (earlier ?? new Map<string, Restrictions>()).set(app, own));
        if (earlier === undefined) request.pinResponseEdit((head) => restrict(head, request));
        return CONTINUE;
      },
    };
  },
});

/** Returns the restrictions of an app's `response_headers`, or null if they have none. */
export function restrictionsOf(settings: AppSettings): Restrictions | null {
  const map = settings["response_headers"] as HeaderMap | undefined;
  return map === undefined ? null : BY_HEADERS.getOrInsertComputed(map, parseRestrictions);
}

/** Returns the combined restrictions of the apps that have routed a request to its app, or null. */
export function restrictionsOfSenders(request: RequestView): Restrictions | null {
  const byApp = request.get(BY_APP);
  // A replayed request bypasses the cache, and has only the settings of its new app.
  if (byApp === undefined || request.isRoutedByHost || request.isRerouted) return null;
  const senders = [...byApp].filter(([app]) => app !== request.app);
  if (senders.length === 0) return null;
  // A rule's own `Cache-Control` replaces that of the app that has the rule.
  const isReplaced = request.get(RULE_EFFECTS)?.response?.removed.includes("cache-control");
  const replaced = isReplaced === true ? request.hostApp : "";
  return {
    vary: [...new Set(senders.flatMap(([, { vary }]) => vary))],
    isPrivate: senders.some(([app, one]) => one.isPrivate && app !== replaced),
  };
}

/** A `CDN-Cache-Control` in the same setting is deliberate, and still overrides `Cache-Control`. */
function parseRestrictions(map: HeaderMap): Restrictions | null {
  const valuesOf = (name: string): string[] => [map[name] ?? []].flat();
  const found = { vary: namesIn(valuesOf("vary")), isPrivate: isPrivate(valuesOf) };
  return found.isPrivate || found.vary.length > 0 ? found : null;
}

function restrict(response: OutgoingHead, request: RequestView): void {
  const restrictions = restrictionsOfSenders(request);
  if (restrictions === null) return;
  const listed = namesIn(response.editedValues("vary"));
  const missing = restrictions.vary.filter((name) => !listed.includes(name));
  if (missing.length > 0) response.addHeader("vary", missing.join(", "));
  if (!restrictions.isPrivate) return;
  if (!parseCacheControl(response.editedValues("cache-control")).has("private"))
    response.addHeader("cache-control", "private");
  // A CDN would obey this header instead.
  response.removeHeader("cdn-cache-control");
}

function namesIn(values: readonly string[]): string[] {
  return (
    values
      .join()
      .toLowerCase()
      .match(/[^\s,]+/g) ?? []
  );
}

const BY_APP: RequestSlot<Map<string, Restrictions>> = { name: "cache restrictions" };
const BY_HEADERS = new WeakMap<HeaderMap, Restrictions | null>();
