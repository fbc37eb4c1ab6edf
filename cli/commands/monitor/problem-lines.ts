/** Formats conditions and problems for `patina status` and `patina explain`. */
import type { ConditionView } from "#model/conditions/condition-views.ts";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";

/** Returns one line for each entry. Consecutive entries with the same remedy share its line. */
export function conditionLines(
  entries: readonly (Pick<ConditionView, "label" | "message"> & Pick<FleetProblem, "remedy">)[],
): string[] {
  return entries.flatMap(({ label, message, remedy }, at) => {
    const line = `${label.padEnd(8)} ${message}`;
    return remedy === undefined || remedy === entries[at + 1]?.remedy
      ? line
      : [line, `         fix: ${remedy}`];
  });
}

/** A host omits the list while its disk is stalled. */
export function problemLines(problems: readonly FleetProblem[] = []): string[] {
  return conditionLines(
    problems.map((one) => ({ ...one, label: one.severity === "critical" ? "PROBLEM" : "WARNING" })),
  );
}

/** Formats the command's own warnings. One that lists the mistakes in a config file has several lines. */
export function warningLines(warnings: readonly string[]): string[] {
  return warnings.flatMap((text) =>
    text.split("\n").map((line, at) => `${(at === 0 ? "WARNING" : "").padEnd(8)} ${line}`),
  );
}
