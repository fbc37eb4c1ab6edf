/** Detects and logs that an app has lost an access rule. */
import type { Logger } from "#base/logger.ts";
import { guardedRulesOf, missingRules } from "./route-guards.ts";

/** Compares two `settings` columns. It ignores `routes`, which most apps use only to choose a backend. */
export function lostRulesOf(before: unknown, after: unknown): string[] {
  return missingRules(guardedRulesOf(before), after).filter((name) => name !== "routes");
}

/** An access rule that an app lacks, although no writer is known to have removed it. */
export interface LostRule {
  readonly app: string;
  readonly rule: string;
  /** The host that owns the app, or "" if the app has no row. */
  readonly owner: string;
  /** Whether guards deny the app's requests. */
  readonly isClosed: boolean;
}

export interface RuleLoss {
  readonly app: string;
  readonly rules: readonly string[];
  /** The host that has written the change. */
  readonly node: string;
  /** Names the file or the hostname, if that is known. */
  readonly detail?: string | undefined;
}

export function logRuleLoss(log: Logger, { app, rules, node, detail }: RuleLoss): void {
  if (rules.length === 0) return;
  const text = `a change on the host ${node} has removed ${rules.join(" and ")} from the app ${app}`;
  log.warn?.("access-rule-removed", detail ? `${text} (${detail})` : text, { app, node });
}
