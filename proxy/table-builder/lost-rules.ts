/** Reports the changes that weaken an app's protection on this edge. */
import { setNewest } from "#base/bounded-map.ts";
import type { Logger } from "#base/logger.ts";
import { listCondition } from "#model/conditions/conditions.ts";
import { describeRuleLoss, logRuleLoss, type RuleLoss } from "#model/rows/lost-rules.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";

export class LostRules {
  readonly #log: Logger;
  /** The host that has last changed each recently changed app. */
  readonly #writerByApp = new Map<string, string>();

  constructor(log: Logger) {
    this.#log = log;
  }

  /**
   * Logs a change if it weakens a rule. The status also lists it if it replaces another host's change, because
   * a concurrent write by Corrosion or an older release looks like a later edit.
   */
  ruleChanged(change: RuleLoss & { readonly before: string }): void {
    const { app, node, before, column, detail } = change;
    logRuleLoss(this.#log, change);
    if (detail !== undefined) return;
    const dropped = missingRules(guardedRulesOf(before), column);
    const rules = change.rules.filter((name) => !dropped.includes(name));
    const isSuspect = rules.length > 0 && (this.#writerByApp.get(app) ?? node) !== node;
    const text = isSuspect ? describeRuleLoss({ ...change, rules }) : null;
    listCondition(this.#log, "access-rule-removed", text, { app });
    setNewest(this.#writerByApp, app, node, APPS_MAX);
  }
}

/** Number of changed apps that are remembered. */
const APPS_MAX = 1_000;
