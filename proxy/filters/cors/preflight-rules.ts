/**
 * Lets a routing rule respond to CORS preflights before authentication, because browsers send them without
 * credentials. Only a `respond` rule for no other method than OPTIONS does, so a preflight never reaches a
 * protected machine or reveals a response that is meant for other methods. It runs at the first edge.
 */
import { pathOf, RuleRequest } from "#routing/rules/rule-request.ts";
import { type Rule, RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import {
  CONTINUE,
  defineFilter,
  type Filter,
  type LocalReply,
  type RequestSlot,
} from "../../exchange/filter.ts";
import { compileRules, PREPARE_MS_MAX, prepareRules } from "../../http/rule-preparation.ts";
import { preflightOf } from "./cors-policy.ts";

export const preflightRules = defineFilter({
  name: "preflight rules",
  settings: { routes: RULE_SETTINGS.routes },
  // The filter for routing rules denies all requests if they are invalid.
  onInvalid: "ignore",
  compile({ routes: rules = [] }): Filter | null {
    const replyTo = responderOf(rules);
    if (replyTo === null) return null;
    return {
      onRequest(request) {
        if (request.peer.isEdge === true || preflightOf(request) === null) return CONTINUE;
        const isAtHostApp = request.app === request.hostApp;
        if (isAtHostApp && request.isRerouted) return CONTINUE;
        const parsed = request.get(PARSED) ?? new RuleRequest(request);
        const path = isAtHostApp ? null : pathOf(request.upstreamTarget);
        const all = compileRules(rules);
        const prepared =
          path === null
            ? prepareRules(request, all, parsed)
            : prepareRules(request, all, parsed, path, "app");
        request.set(PARSED, prepared && parsed);
        if (prepared) return request.wait(prepared, PREPARE_MS_MAX, PROXY_ERRORS.PROXY_OVERLOAD);
        const reply = replyTo(parsed, path);
        return reply === null ? CONTINUE : request.reply(reply);
      },
    };
  },
  describe: (_settings, _request, status) =>
    status === null ? null : "a rule responds to the preflight before authentication",
});

/** `routedPath` is the machine's path if another app has sent the preflight here, and otherwise null. */
type Responder = (request: RuleRequest, routedPath: string | null) => LocalReply | null;

/** Returns null if no rule is meant for preflights. */
function responderOf(rules: readonly Rule[]): Responder | null {
  if (!rules.some(isForPreflights)) return null;
  return (parsed, routedPath) => {
    // All rules take part, because a more specific rule overrides the one for preflights.
    const all = compileRules(rules);
    const outcome =
      routedPath === null ? all.apply(parsed) : all.applyBlocking(parsed, routedPath, "app");
    if (outcome.kind !== "respond" || !isForPreflights(rules[outcome.rule] as Rule)) return null;
    return outcome;
  };
}

function isForPreflights({ match, respond }: Rule): boolean {
  const namesOptions = match?.every(({ method }) => method?.join() === "OPTIONS");
  return respond !== undefined && namesOptions === true;
}

const PARSED: RequestSlot<RuleRequest | null> = { name: "waiting preflight" };
