/**
 * Applies a rule's changes to the path and the headers of one request, at the first edge.
 *
 * Like an app's settings, the changes belong to one app: the rule's destination. A replay to another app
 * suspends them, and a replay back resumes them. Only removed request headers and cache restrictions remain.
 * A `split` setting that leads to another app suspends only the request headers, which can be secret.
 *
 * Unlike an app's settings, a rule can lead to another app. It therefore has no more power than the client:
 * it cannot change an identity that the edge has established, and the next app's authentication, limits and
 * blocking rules check the changed request.
 */
import type { PrefixRewrite } from "#routing/rules/app-rules.ts";
import { createChanges, type Header, type HeaderChanges } from "#routing/rules/header-changes.ts";
import { normalizePath } from "#routing/rules/request-path.ts";
import { CHANGED_REQUEST, changeRequest, type RuleEffects } from "#routing/rules/rule-effects.ts";
import { headerKeyOf, replaceRuleRequest, ruleRequestOf } from "#routing/rules/rule-request.ts";
import type { RequestView } from "../../exchange/filter.ts";
import { addRuleParty } from "../../http/response-parties.ts";
import { CHOSEN } from "./chosen-route.ts";
import { forgetRewrite, recordRewrite } from "./rewritten-prefix.ts";

interface Changes {
  readonly rewrite: PrefixRewrite | null;
  readonly effects: RuleEffects | null;
}

export class AppliedRule {
  readonly #request: RequestView;
  readonly #changes: Changes;
  /** The app that the rule names, or otherwise the app that has the rule. */
  readonly #app: string;
  /** The request header changes that the rule is allowed to make. */
  #headers: HeaderChanges | null = null;
  #isForeign = false;
  /** The added request headers, while another app has the request. */
  #suspendedHeaders: readonly Header[] | null = null;
  /** The destination's target, after a replay to another app. */
  #suspendedTarget: string | null = null;

  constructor(request: RequestView, changes: Changes, app: string) {
    this.#request = request;
    this.#changes = changes;
    this.#app = app;
  }

  /** Call it after the route has been chosen. `addressHeader` is `proxy.client_address_header`, or "". */
  start(addressHeader: string): void {
    const request = this.#request;
    const { effects, rewrite } = this.#changes;
    if (rewrite !== null) recordRewrite(request, rewrite);
    request.onReroute(() => this.#followRoute());
    if (effects === null) return;
    if (effects.request !== null) {
      this.#headers = withoutReserved(effects.request, request, addressHeader);
      this.#isForeign = request.get(CHOSEN)?.isForeign === true;
      // Unlike added lines, pinned ones survive the way to another app, whose filters can remove them.
      for (const name of this.#headers.removed) request.removeHeader(name);
      for (const [name, value] of this.#headers.added) request.pinHeader(name, value);
      this.#showToFilters(this.#headers);
    }
    const { response: changes, namesPath } = effects;
    if (changes === null) return;
    addRuleParty(request, { changes, namesPath, isActive: () => this.#suspendedTarget === null });
  }

  #followRoute(): void {
    const request = this.#request;
    if (request.app === this.#app) this.#resumeHeaders();
    else this.#suspendHeaders();
    if (!request.isRerouted) return;
    const isAtDestination = request.app === (request.get(CHOSEN)?.app ?? this.#app);
    if (isAtDestination) this.#resumePath();
    else this.#suspendPath();
  }

  #suspendHeaders(): void {
    const headers = this.#headers;
    if (headers === null || this.#suspendedHeaders !== null) return;
    this.#suspendedHeaders = headers.added.filter((header) => this.#request.unpinHeader(...header));
    this.#showToFilters(createChanges(headers.removed, []));
  }

  #resumeHeaders(): void {
    const request = this.#request;
    const added = this.#suspendedHeaders;
    if (this.#headers === null || added === null) return;
    this.#suspendedHeaders = null;
    const { removed } = this.#headers;
    // The other app's authentication may have set a header that the rule replaces.
    for (const [name] of added) if (removed.includes(name)) request.removeHeader(name);
    for (const [name, value] of added) request.pinHeader(name, value);
    this.#showToFilters(this.#headers);
  }

  #suspendPath(): void {
    if (this.#suspendedTarget !== null) return;
    const request = this.#request;
    this.#suspendedTarget = request.upstreamTarget;
    if (!this.#changesPath()) return;
    const { path, search } = ruleRequestOf(request);
    const normal = normalizePath(path);
    if (normal !== null) request.setTarget(normal.forwarded + search);
    forgetRewrite(request);
  }

  #resumePath(): void {
    const target = this.#suspendedTarget;
    if (target === null) return;
    const { rewrite } = this.#changes;
    this.#suspendedTarget = null;
    if (this.#changesPath()) this.#request.setTarget(target);
    if (rewrite !== null) recordRewrite(this.#request, rewrite);
  }

  #changesPath(): boolean {
    const { effects, rewrite } = this.#changes;
    return rewrite !== null || effects?.replacesPath === true;
  }

  /** Sets the request that authentication, limits and blocking rules check. */
  #showToFilters(changes: HeaderChanges): void {
    const changed = changeRequest(this.#request, changes);
    this.#request.set(CHANGED_REQUEST, changed);
    if (this.#isForeign) replaceRuleRequest(this.#request, changed);
  }
}

function withoutReserved(
  changes: HeaderChanges,
  request: RequestView,
  addressHeader: string,
): HeaderChanges {
  // Basic auth removes the client's credentials, which does not make the machine trust that header.
  const reserved = request.editedNames().filter((name) => name !== "authorization");
  if (addressHeader !== "") reserved.push(addressHeader);
  if (reserved.length === 0) return changes;
  const keys = new Set(reserved.map(headerKeyOf));
  const isAllowed = (name: string): boolean => !keys.has(headerKeyOf(name));
  const removed = changes.removed.filter(isAllowed);
  const added = changes.added.filter(([name]) => isAllowed(name));
  const isSame = removed.length === changes.removed.length && added.length === changes.added.length;
  return isSame ? changes : createChanges(removed, added);
}
