/**
 * Lets a routing rule respond to CORS preflights before authentication, because browsers send them without
 * credentials. Only a `respond` rule that names the method OPTIONS does, so a preflight never reaches a
 * protected machine or reveals a response that is meant for other methods. It runs at the first edge.
 */
import { AppRules } from "../../../routing/rules/app-rules.ts";
import { type RequestFacts, RuleRequest } from "../../../routing/rules/rule-request.ts";
import { type Rule, RULE_SETTINGS } from "../../../routing/rules/rule-settings.ts";
import { CONTINUE, defineFilter, type Filter, type LocalReply } from "../../exchange/filter.ts";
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
        if (request.peer.isEdge === true || request.isRerouted) return CONTINUE;
        const reply = replyTo(request);
        // Only the rules of the hostname's app apply.
        return reply === null || request.app !== request.hostApp ? CONTINUE : request.reply(reply);
      },
    };
  },
  explain({ routes: rules = [] }, request) {
    const reply = responderOf(rules)?.(request) ?? null;
    return reply === null ? null : "a rule responds to the preflight before authentication";
  },
});

/** Returns null if no rule is meant for preflights. */
function responderOf(
  rules: readonly Rule[],
): ((request: RequestFacts) => LocalReply | null) | null {
  if (!rules.some(isForPreflights)) return null;
  return (request) => {
    if (preflightOf(request) === null) return null;
    // All rules take part, because a more specific rule overrides the one for preflights.
    const outcome = AppRules.of(rules).apply(new RuleRequest(request));
    if (outcome.kind !== "respond" || !isForPreflights(rules[outcome.rule] as Rule)) return null;
    return outcome;
  };
}

function isForPreflights({ match, respond }: Rule): boolean {
  const namesOptions = match?.every(({ method }) => method?.includes("OPTIONS") === true);
  return respond !== undefined && namesOptions === true;
}
