/**
 * Applies routing rules and traffic splits. The first edge decides, and names the result for the edge of
 * another region. Only the rules of the hostname's app choose a route, and then at most one app's `split`.
 * The blocking rules of every app that a request reaches apply too.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { appPattern } from "#model/settings/setting-syntax.ts";
import { list } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { type AppRules, type RuleOutcome, UNCHANGED } from "#routing/rules/app-rules.ts";
import { CHANGED_REQUEST, RULE_EFFECTS } from "#routing/rules/rule-effects.ts";
import { headerKeyOf, pathOf, ruleRequestOf } from "#routing/rules/rule-request.ts";
import { type Rule, RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { type Destination, type SessionSettings, Split } from "#routing/rules/split.ts";
import { mayRoute } from "#routing/rules/app-consent.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import {
  CONTINUE,
  defineFilter,
  type Filter,
  type FilterThread,
  type RequestVerdict,
  type RequestView,
  type REROUTE,
  type Verdict,
} from "../../exchange/filter.ts";
import { NAME } from "../../http/core/header-names.ts";
import { REPLAY_TARGET_HEADER } from "../../http/edge-headers.ts";
import type { ProxyError } from "../../http/proxy-error.ts";
import { compileRules, PREPARE_MS_MAX, prepareRules } from "../../http/rule-preparation.ts";
import { AppliedRule } from "./applied-rule.ts";
import {
  arrive,
  CHOSEN,
  type ChosenRoute,
  failOver,
  follow,
  hasVersions,
  routeOfFirstEdge,
  suspend,
} from "./chosen-route.ts";
import { chooseInDryRun, recordOutcome, revealRedirect } from "./dry-routes.ts";
import { RULE_ERRORS } from "./errors.ts";
import { restorePrefix } from "./rewritten-prefix.ts";

const apps = list('app IDs, or "*"', (id) => id);

interface Config {
  readonly client_address_header?: string | undefined;
}

export const routes = defineFilter({
  name: "routing rules",
  settings: {
    ...RULE_SETTINGS,
    route_from: defineSetting(apps, { writers: ["token"], label: "owned", syntax: appPattern }),
    auth_from: defineSetting(apps, { writers: ["token"], label: "owned", syntax: appPattern }),
  },
  // A rule can block a path, so an edge must not serve an app without its rules.
  onInvalid: { deny: ["routes"] },
  errors: RULE_ERRORS,
  // Rules for the plain HTTP listener do not protect the machines from requests on any other.
  deniesTcp: ({ routes: rules = [] }) =>
    rules.some(({ listeners }) => listeners?.every(({ scheme }) => scheme === "http") !== true),
  compile(settings, thread: FilterThread<Config>): Filter {
    const { routes: rules = [], split, route_from: sources, auth_from: users } = settings;
    const filter = new RouteFilter(thread, {
      written: rules,
      rules: rules.length === 0 ? null : compileRules(rules),
      split: split === undefined ? null : new Split(split),
      sessions: sessionsOf(settings, thread),
      blocksSubrequests: users !== undefined,
      addressHeader: thread.config.client_address_header ?? "",
    });
    if (rules.length > 0 || split !== undefined || sources !== undefined) return filter;
    // The first edge may already have rules that this edge has not received.
    return { onlyRequestsWith: NAME.replay, onRequest: (request) => filter.onRequest(request) };
  },
  choosesRoute: true,
  describe: () => null,
});

interface Routing {
  /** The setting from which `rules` was compiled. */
  readonly written: readonly Rule[];
  readonly rules: AppRules | null;
  readonly split: Split | null;
  readonly sessions: SessionSettings;
  /**
   * Blocking rules apply to auth checks. An auth app without `auth_from` may have been set up with a rule
   * that hides its check from the public, and applying that rule would lock out every user.
   */
  readonly blocksSubrequests: boolean;
  /** The value of `proxy.client_address_header`, or "". */
  readonly addressHeader: string;
}

class RouteFilter implements Filter {
  readonly #routing: Routing;
  readonly #thread: FilterThread;

  constructor(thread: FilterThread, routing: Routing) {
    this.#routing = routing;
    this.#thread = thread;
  }

  onRequest(request: RequestView): RequestVerdict {
    const chosen = request.get(CHOSEN);
    if (chosen?.isFailingOver === true) return suspend(request, chosen);
    const isEdge = request.peer.isEdge === true;
    if (chosen === undefined && !request.isRerouted && !isEdge && !request.isSubrequest)
      return this.#decide(request);
    const verdict = this.#applyBlocking(request, chosen);
    if (verdict !== CONTINUE) return verdict;
    if (chosen !== undefined) return this.#revisit(request, chosen);
    if (request.isRerouted) return CONTINUE;
    if (!isEdge) return this.#applySplit(request, "") ?? CONTINUE;
    const named = routeOfFirstEdge(request);
    return named === null ? CONTINUE : follow(request, named, true);
  }

  onError(request: RequestView, { code }: ProxyError): typeof CONTINUE | typeof REROUTE {
    return failOver(request, code);
  }

  /** Handles a client's request at the app of its hostname. */
  #decide(request: RequestView): RequestVerdict {
    const { rules, sessions } = this.#routing;
    const prepared = rules && prepareRules(request, rules, ruleRequestOf(request));
    if (prepared) return request.wait(prepared, PREPARE_MS_MAX, PROXY_ERRORS.PROXY_OVERLOAD);
    const outcome = rules?.apply(ruleRequestOf(request)) ?? UNCHANGED;
    if (request.dryRun !== null) recordOutcome(request.dryRun, outcome, this.#routing.written);
    const verdict = enforce(request, outcome);
    if (outcome.kind !== "forward") return verdict;
    const byRule = outcome.split ? choose(request, outcome.split, sessions) : undefined;
    if (byRule?.respond !== undefined)
      return request.reply((rules as AppRules).responseOf(outcome.rule, byRule.respond));
    const { effects, rewrite } = outcome;
    if (effects !== null) request.set(RULE_EFFECTS, effects);
    const routed =
      byRule === undefined
        ? (this.#applySplit(request, "") ?? CONTINUE)
        : this.#forward(request, byRule);
    if (effects !== null || rewrite !== null) {
      const app = byRule?.app || request.app;
      new AppliedRule(request, outcome, app).start(this.#routing.addressHeader);
    }
    return routed;
  }

  /** Sends a request to the destination of a rule, or to the one that the app's split chooses instead. */
  #forward(request: RequestView, byRule: Destination): Verdict {
    const isFinal = hasVersions(byRule);
    const staysHere = !isFinal && (byRule.app === "" || byRule.app === request.app);
    const bySplit = staysHere ? this.#applySplit(request, byRule.service) : null;
    return bySplit ?? this.#send(request, byRule, isFinal);
  }

  /** Applies the blocking rules to a request that has entered the app in any other way. */
  #applyBlocking(request: RequestView, chosen: ChosenRoute | undefined): RequestVerdict {
    const { rules, blocksSubrequests } = this.#routing;
    if (rules?.hasBlockingRule !== true || (request.isSubrequest && !blocksSubrequests))
      return CONTINUE;
    const isEdge = request.peer.isEdge === true;
    const isAtHostApp = !request.isSubrequest && request.app === request.hostApp;
    if (isEdge) {
      // Rules refer to the client's path, which a gateway does not have after a rewrite or before a replay.
      if (isAtHostApp ? rules.hasRewrites : isBeforeReplay(request)) return CONTINUE;
    } else if (isAtHostApp && !(chosen?.isArriving === true && chosen.isForeign)) return CONTINUE;
    const path = pathOf(request.upstreamTarget);
    const parsed = request.get(CHANGED_REQUEST) ?? ruleRequestOf(request);
    const entrance = isEdge ? "gateway" : "app";
    const prepared = prepareRules(request, rules, parsed, path, entrance);
    if (prepared) return request.wait(prepared, PREPARE_MS_MAX, PROXY_ERRORS.PROXY_OVERLOAD);
    const outcome = rules.applyBlocking(parsed, path, entrance);
    // A fixed response with a 2xx status must not count as a successful check.
    if (request.isSubrequest && outcome.kind === "respond")
      return request.fail(RULE_ERRORS.RULE_FORBIDDEN);
    if (request.dryRun !== null && outcome.kind === "respond")
      revealRedirect(request.dryRun, this.#routing.written[outcome.rule]);
    return enforce(request, outcome);
  }

  /** Handles a request that already has a route, when it arrives there or a replay has rerouted it. */
  #revisit(request: RequestView, chosen: ChosenRoute): Verdict {
    if (!chosen.isArriving)
      return request.app === chosen.app ? follow(request, chosen, true) : CONTINUE;
    const bySplit = chosen.isFinal ? null : this.#applySplit(request, chosen.service);
    return bySplit ?? arrive(request, chosen);
  }

  /** Returns null if the app has no split. `service` is the one that a rule has named, or "". */
  #applySplit(request: RequestView, service: string): Verdict | null {
    const { split, sessions } = this.#routing;
    if (split === null) return null;
    const chosen = choose(request, split, sessions);
    return this.#send(request, { ...chosen, service: chosen.service || service }, true);
  }

  #send(request: RequestView, destination: Destination, isFinal: boolean): Verdict {
    const isAllowed = destination.app === "" || mayRoute(request.app, destination, this.#thread);
    request.dryRun?.recordDestination(destination, !isAllowed);
    if (isAllowed) return follow(request, destination, isFinal);
    return request.fail(RULE_ERRORS.RULE_FORBIDDEN);
  }
}

function choose(request: RequestView, split: Split, sessions: SessionSettings): Destination {
  const parsed = ruleRequestOf(request);
  if (request.dryRun !== null) return chooseInDryRun(request.dryRun, split, parsed, sessions);
  return split.choose(parsed, Math.random(), sessions);
}

/** Sends the response of an outcome, or applies its path. */
function enforce(request: RequestView, outcome: RuleOutcome): Verdict {
  if (outcome.kind === "ambiguous-path") return request.fail(RULE_ERRORS.RULE_PATH_AMBIGUOUS);
  if (outcome.kind === "too-costly") return request.fail(RULE_ERRORS.RULE_TOO_COSTLY);
  if (outcome.kind === "missing-host") return request.fail(PROXY_ERRORS.REQUEST_HOST_MISSING);
  if (outcome.kind === "respond") {
    const lines = outcome.lines.map((line) =>
      line.startsWith(LOCATION)
        ? LOCATION + restorePrefix(request, line.slice(LOCATION.length))
        : line,
    );
    return request.reply({ ...outcome, lines });
  }
  if (outcome.target !== "") request.setTarget(outcome.target);
  return CONTINUE;
}

/** At a gateway, returns whether the first edge has replayed the request to an app further on. */
function isBeforeReplay(request: RequestView): boolean {
  return !request.isRerouted && request.headerValues(REPLAY_TARGET_HEADER).length > 0;
}

/** The settings belong to the filter for sticky sessions, which has validated them. */
function sessionsOf(settings: AppSettings, thread: FilterThread): SessionSettings {
  const { sticky_cookie: cookie = "", sticky_header: header = "" } = settings;
  return {
    cookie: (cookie || (settings["sticky_issued_header"] ?? "")) as string,
    header: headerKeyOf(header as string),
    hasCachedSessions(app) {
      const { cache, sticky_cookie: name } = app === "" ? settings : thread.settingsOf(app);
      return Boolean(cache) && Boolean(name);
    },
  };
}

const LOCATION = "location: ";
