/** Defines the fields of an entry in `declarations.ts`. */
import type { PROBLEM_KINDS } from "./problem-kinds.ts";

/**
 * Severities, the highest first. Every condition is listed, and only the first two raise an alert. A
 * `problem` is a fault of the platform that another alert covers.
 */
export const SEVERITIES = ["critical", "error", "problem", "warning"] as const;
export type Severity = (typeof SEVERITIES)[number];

export interface ConditionDeclaration {
  readonly severity: Severity;
  /** The word that starts the condition's line in `patina status`. */
  readonly label: string;
  readonly kind: (typeof PROBLEM_KINDS)[number];
  /** The description in the runbook. */
  readonly meaning: string;
  /** An instruction. `{restart}` and `{log}` are replaced with phrases that fit the installation. */
  readonly remedy: string;
  /** The field that distinguishes the instances of a condition that can have several. */
  readonly subject?: string;
  /** Whether the subject is another host, which all edges of the cluster report in the same words. */
  readonly isShared?: true;
  /**
   * Set if one app or its visitors can cause the condition, while the platform works. The dashboard and other
   * hosts then show it as a warning. Unlike other warnings, it is listed on every member.
   */
  readonly isAppFault?: true;
  /** The time after which the report of a past event expires. A condition with a lasting cause has none. */
  readonly lastsMs?: number;
}
