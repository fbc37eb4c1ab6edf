/** Describes and logs that an app has lost an access rule. */
import type { Logger } from "#base/logger.ts";
import { missingRules } from "./route-guards.ts";

/** A change that has weakened an app's protection. */
export interface RuleLoss {
  readonly app: string;
  /** The settings that `compareProtection` reports as weakened. */
  readonly rules: readonly string[];
  /** The `settings` column after the change. */
  readonly column: string | null | undefined;
  /** The host that has written the change. */
  readonly node: string;
  /** Names the file or the hostname, if that is known. */
  readonly detail?: string | undefined;
}

export function logRuleLoss(log: Logger, loss: RuleLoss): void {
  const { app, rules, node } = loss;
  if (rules.length > 0) log.warn?.("access-rule-removed", describeRuleLoss(loss), { app, node });
}

export function describeRuleLoss({ app, rules, column, node, detail }: RuleLoss): string {
  const names = rules.join(" and ");
  const isRemoved = missingRules(rules, column).length === rules.length;
  const effect = isRemoved ? `removed ${names} from` : `weakened ${names} of`;
  return `a change on the host ${node} has ${effect} the app ${app}${detail ? ` (${detail})` : ""}`;
}
