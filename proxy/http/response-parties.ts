/**
 * Collects the cache restrictions of the apps, the rule and the replaying machines on a request's path.
 *
 * The first edge enforces them on the response that the client receives, and its cache obeys them too. The
 * header rules of each region have already enforced those of the last machine and its app.
 */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { applyChanges, type HeaderChanges, type HeaderMap } from "#routing/rules/header-changes.ts";
import {
  affectsSharing,
  asSender,
  changeAnyResponse,
  CONTROLS,
  type EditableHead,
  enforceRestrictions,
  isRestrictive,
  LEVEL,
  type Restriction,
  restrictionOf,
  restrictionOfSetting,
} from "./cache-restrictions.ts";

/** The parts of a filter's `RequestView` that this module uses. */
interface StatefulRequest {
  readonly app: string;
  readonly hostApp: string;
  get(slot: typeof PARTIES): Parties | undefined;
  set(slot: typeof PARTIES, value: Parties): void;
  pinResponseEdit(edit: (response: OutgoingHead) => void): void;
}

interface OutgoingHead extends EditableHead {
  addHeaderLines(lines: Uint8Array): void;
}

/** The response headers of the rule that has matched a request. */
interface ResponseRule {
  readonly changes: HeaderChanges;
  readonly namesPath: boolean;
  /** Returns false while a replay has led the request away from the rule's destination. */
  isActive(): boolean;
}

interface Parties {
  readonly byApp: Map<string, Restriction>;
  readonly ofReplays: Restriction[];
  rule: ResponseRule | null;
}

/** Returns the restriction of an app's `response_headers`, or null if they have none. */
export function restrictionIn(settings: AppSettings): Restriction | null {
  const map = settings["response_headers"] as HeaderMap | undefined;
  if (map === undefined) return null;
  return BY_HEADERS.getOrInsertComputed(map, () => {
    const restriction = restrictionOfSetting(Object.entries(map));
    return isRestrictive(restriction) ? restriction : null;
  });
}

/** Records the restriction in the settings of the request's current app. */
export function addAppParty(request: StatefulRequest, restriction: Restriction): void {
  partiesOf(request).byApp.set(request.app, restriction);
}

/** Applies a rule's changes to the response, within the restrictions of the other parties. */
export function addRuleParty(request: StatefulRequest, rule: ResponseRule): void {
  partiesOf(request).rule = rule;
}

/** Records the restriction of a response that requests a replay. */
export function addReplayParty(
  request: StatefulRequest,
  response: { headerValues(name: string): string[] },
): void {
  const restriction = asSender(restrictionOf((name) => response.headerValues(name)));
  if (isRestrictive(restriction)) partiesOf(request).ofReplays.push(restriction);
}

/** Returns how the rule and the earlier apps restrict the edge's cache, or null if there are none. */
export function restrictionsOnCache(
  request: StatefulRequest,
): { isBypass: boolean; vary: string } | null {
  const parties = request.get(PARTIES);
  if (parties === undefined) return null;
  const { rule } = parties;
  const senders = sendersOf(request, parties, rule);
  const all = [...senders, rule && restrictionOfRule(rule)];
  return {
    isBypass: all.some((one) => one !== null && one.level > LEVEL.none),
    vary: [...new Set(senders.flatMap(({ vary }) => vary))].join(),
  };
}

function partiesOf(request: StatefulRequest): Parties {
  const known = request.get(PARTIES);
  if (known !== undefined) return known;
  const parties: Parties = { byApp: new Map(), ofReplays: [], rule: null };
  request.set(PARTIES, parties);
  request.pinResponseEdit((head) => finishResponse(request, parties, head));
  return parties;
}

function finishResponse(request: StatefulRequest, parties: Parties, head: OutgoingHead): void {
  const { byApp, ofReplays, rule } = parties;
  const ofRule = rule && restrictionOfRule(rule);
  const isActive = rule?.isActive() === true;
  const applied = isActive && isFromApp(head) ? rule : null;
  const all = sendersOf(request, parties, applied);
  if (applied === null || ofRule === null) {
    if (applied !== null) applyChanges(head, applied.changes);
    if (ofRule !== null && !isActive) all.push(asSender(ofRule));
    if (isFromApp(head)) all.push(...ofReplays);
  } else if (applied.namesPath && namesOf(applied.changes).some((one) => CONTROLS.includes(one))) {
    // The rule is about these very pages, so it overrides the machines. It cannot override another app.
    applyChanges(head, applied.changes);
    const ofOtherApp = request.app === request.hostApp ? undefined : byApp.get(request.app);
    all.push(...(ofOtherApp ? [ofOtherApp] : []), ofRule);
  } else {
    const before = changeAnyResponse(head, () => applyChanges(head, applied.changes));
    all.push(...ofReplays, before, ofRule);
  }
  if (all.length > 0) enforceRestrictions(head, all);
}

/** Returns the restrictions of the apps that have passed the request on. */
function sendersOf(
  request: StatefulRequest,
  { byApp }: Parties,
  rule: ResponseRule | null,
): Restriction[] {
  if (byApp.size === 0) return [];
  // A rule's own `Cache-Control` replaces that of the app that has the rule.
  const replaced = rule?.changes.removed.includes("cache-control") === true ? request.hostApp : "";
  const current = request.app;
  return [...byApp].flatMap(([app, one]) => {
    if (app === current) return [];
    return app === replaced ? { ...one, level: LEVEL.none, directives: [] } : asSender(one);
  });
}

/** Returns null if the rule's headers have no effect on caches. */
function restrictionOfRule({ changes }: ResponseRule): Restriction | null {
  return BY_HEADERS.getOrInsertComputed(changes, () =>
    namesOf(changes).some(affectsSharing) ? restrictionOfSetting(changes.added) : null,
  );
}

function namesOf({ removed, added }: HeaderChanges): string[] {
  return [...removed, ...added.map(([name]) => name)];
}

/** A rule's changes skip errors, because a header such as `Cache-Control` would make clients cache them. */
function isFromApp(response: OutgoingHead): boolean {
  if ("isAppResponse" in response) return response.isAppResponse === true;
  // A gateway's errors arrive like the responses of machines.
  return response.editedValues("patina-error").length === 0;
}

const PARTIES: { readonly name: string; readonly value?: Parties } = {
  name: "parties of the response",
};
const BY_HEADERS = new WeakMap<HeaderChanges | HeaderMap, Restriction | null>();
