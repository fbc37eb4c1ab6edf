/** Converts raised conditions to the entries that `patina status` and the dashboard show. */
import type { RaisedCondition } from "./condition-table.ts";
import type { Severity } from "./declaration-format.ts";
import { type ConditionCode, CONDITIONS } from "./declarations.ts";
import { type Installation, remedyOf } from "./remedies.ts";

/** An entry has everything that is needed to print it, so a command can show a later release's codes. */
export interface ConditionView {
  readonly code: ConditionCode;
  readonly severity: Severity;
  readonly label: string;
  readonly cluster: "regional" | "global";
  readonly subject: string;
  readonly message: string;
  readonly remedy: string;
  /** The number of objects that the entry stands for. */
  readonly count: number;
  /** The time at which the condition began, in ISO 8601. */
  readonly since: string;
}

/** Returns one entry for each instance. The last entry of a condition also counts the omitted ones. */
export function conditionViews(
  raised: readonly RaisedCondition[],
  installation: Installation,
): ConditionView[] {
  return raised.flatMap(({ code, isGlobal, instances, omitted }) =>
    instances.map(({ subject, message, count, sinceMs }, at): ConditionView => {
      const more = at === instances.length - 1 ? omitted : 0;
      const { severity, label } = CONDITIONS[code];
      return {
        code,
        severity,
        label,
        cluster: isGlobal ? "global" : "regional",
        subject,
        message:
          more === 0
            ? message
            : `${message} (${more} more of this kind ${more === 1 ? "is" : "are"} not listed)`,
        remedy: remedyOf(code, installation),
        count: count + more,
        since: new Date(sinceMs).toISOString(),
      };
    }),
  );
}
