/** Formats the checks of `patina explain`. The first failure and its fix come last. */
import type { Step } from "#proxy/control/monitoring/diagnosis/steps.ts";

export function stepLines(steps: readonly Step[], wasProbed: boolean): string[] {
  const first = steps.find(({ result }) => result === "failed");
  const lines = steps.flatMap((one) => {
    const { step, result, message, remedy } = one;
    const line = `  ${(result === "failed" ? "FAILED" : result).padEnd(6)}  ${step.padEnd(11)}  ${message}`;
    return remedy === undefined || remedy === first?.remedy
      ? line
      : [line, `${" ".repeat(23)}fix: ${remedy}`];
  });
  if (lines.length > 0) lines.unshift("checks:");
  if (first !== undefined)
    return [...lines, `first failing step: ${first.step}`, `fix: ${first.remedy}`];
  const suspect = steps.find(({ remedy }) => remedy !== undefined);
  return [
    ...lines,
    wasProbed
      ? `no step fails${suspect ? `, but the note on ${suspect.step} shows a possible cause` : ""}`
      : "add --probe to test DNS, the listener and the connections to machines",
  ];
}
