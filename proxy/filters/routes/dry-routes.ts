/** Reports the decisions of routing rules and splits to a dry run. */
import type { RuleOutcome } from "#routing/rules/app-rules.ts";
import { describeEffects } from "#routing/rules/rule-effects.ts";
import type { RuleRequest } from "#routing/rules/rule-request.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import type { Destination, SessionSettings, Split } from "#routing/rules/split.ts";
import type { DryRun } from "../../exchange/filter.ts";

export function recordOutcome(dryRun: DryRun, outcome: RuleOutcome, rules: readonly Rule[]): void {
  if (outcome.kind !== "forward" && outcome.kind !== "respond") return;
  const rule = rules[outcome.rule];
  if (rule === undefined) return;
  dryRun.recordRule(outcome.rule, rule.name ?? null);
  revealRedirect(dryRun, rule);
  if (outcome.kind === "forward" && outcome.effects !== null)
    for (const effect of describeEffects(outcome.effects)) dryRun.note(effect);
}

/** Shows the target of a `redirect`, which is readable in the settings too. */
export function revealRedirect(dryRun: DryRun, rule: Rule | undefined): void {
  if (rule?.redirect !== undefined) dryRun.reveal("location");
}

/** Lets the dry run choose among the destinations to which the split can send the request. */
export function chooseInDryRun(
  dryRun: DryRun,
  split: Split,
  request: RuleRequest,
  sessions: SessionSettings,
): Destination {
  const isKeyUnknown = dryRun.isClientAssumed && split.choosesByAddress(request, sessions);
  const shares = new Map<Destination, number>();
  let before = 0;
  for (const one of split.destinations) {
    // A sticky client gets the same destination for every random number.
    const chosen = isKeyUnknown ? one : split.choose(request, before + one.share / 2, sessions);
    shares.set(chosen, (shares.get(chosen) ?? 0) + one.share);
    before += one.share;
  }
  const options = [...shares].toSorted(([, one], [, other]) => other - one);
  if (options.length === 1) return options[0]?.[0] as Destination;
  const cause = isKeyUnknown ? "by the client's address" : "at random";
  const text = `a split chooses the destination ${cause}, and explain follows the largest share`;
  dryRun.assume(isKeyUnknown ? "client_address" : "chance", text);
  for (const [{ respond }, share] of options) {
    const percent = Number((share * 100).toFixed(2));
    if (respond !== undefined) dryRun.note(`responds to ${percent}% with ${respond.status ?? 200}`);
  }
  return options[dryRun.choose(options.map(([, share]) => share))]?.[0] as Destination;
}
