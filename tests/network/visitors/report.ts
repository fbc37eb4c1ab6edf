/** Describes the result of one seed, and the totals of several. */
import { type Exception, EXCEPTIONS } from "./exceptions.ts";
import type { Span } from "./history.ts";
import { formatTime } from "./journal.ts";
import type { PromiseNumber, Use, Verdict, Violation } from "./oracle.ts";
import { describeStep, type Round } from "./steps.ts";

export interface SeedResult extends Verdict {
  /** The seed, and its variant unless that is the plain one. */
  readonly name: string;
  readonly plan: readonly Round[];
  readonly requestCount: number;
  /** The reason why the plan did not run to its end, or null if it did. */
  readonly error: string | null;
  readonly logFile: string;
}

export function hasPassed({ violations, error }: SeedResult): boolean {
  return violations.length === 0 && error === null;
}

export function describeFailure({ name, plan, violations, error, logFile }: SeedResult): string {
  const lines = [`Seed ${name} failed. Its log is ${logFile}`];
  for (const [at, round] of plan.entries())
    lines.push(`Round ${at + 1}: ${round.map(describeStep).join(" | ")}`);
  if (error !== null) lines.push(`The run stopped early: ${error}`);
  for (const [promise, all] of Map.groupBy(violations, (one) => one.promise)) {
    lines.push(`Promise ${promise} (${TITLES[promise]}) is violated by ${all.length} requests:`);
    lines.push(...all.slice(0, EXAMPLES_MAX).map((one) => `  ${describeViolation(one)}`));
  }
  return lines.join("\n");
}

export function describeViolation({ reason, visit, receipts }: Violation): string {
  const { id, kind, protocol, hostname, visitor, edge, failure } = visit;
  return [
    `${describeSpan(visit)} ${id} ${kind} ${hostname} by ${visitor} over ${protocol} through ${edge ?? "no edge"}: ${failure ?? "ok"}`,
    reason,
    ...receipts.map((one) => `${one.app} at ${one.host}:${one.port} had it ${describeSpan(one)}`),
  ].join("; ");
}

export function describeTotals(results: readonly SeedResult[]): string {
  const seedsWith = (condition: (result: SeedResult) => boolean): string =>
    results
      .filter(condition)
      .map(({ name }) => name)
      .sort(new Intl.Collator("en", { numeric: true }).compare)
      .join(", ") || "none";
  const requestCount = results.reduce((sum, result) => sum + result.requestCount, 0);
  const uses = Map.groupBy(
    results.flatMap((result) => result.uses),
    ({ exception }) => exception,
  );
  return [
    `${results.filter(hasPassed).length} of ${results.length} seeds passed, with ${requestCount} requests in all.`,
    ...([1, 2, 3, 4] as const).map((promise) => {
      const seeds = seedsWith(({ violations }) =>
        violations.some((one) => one.promise === promise),
      );
      return `Seeds that violate promise ${promise}: ${seeds}`;
    }),
    `Seeds that stopped early: ${seedsWith(({ error }) => error !== null)}`,
    formatRow(["Exception", "Uses", "Longest (s)", "After its cause (s)"]),
    ...(Object.keys(EXCEPTIONS) as Exception[]).map((name) =>
      describeUses(name, uses.get(name) ?? []),
    ),
  ].join("\n");
}

/**
 * Reports the longest time from the start of a cause until the end of a request that it has excused, and the
 * latest start of such a request after the end of its cause. The manual's limits apply to the second time.
 */
function describeUses(name: Exception, uses: readonly Use[]): string {
  const longest = (measure: (use: Use) => number): string =>
    uses.length === 0 ? "-" : formatTime(uses.reduce((max, use) => Math.max(max, measure(use)), 0));
  return formatRow([
    name,
    String(uses.length),
    longest(({ visit, cause }) => visit.endMs - cause.startMs),
    longest(({ visit, cause }) => visit.startMs - cause.endMs),
  ]);
}

function formatRow([name = "", ...values]: readonly string[]): string {
  return name.padEnd(24) + values.map((value) => value.padStart(20)).join("");
}

function describeSpan({ startMs, endMs }: Span): string {
  return `${formatTime(startMs)}-${formatTime(endMs)}`;
}

const TITLES: Record<PromiseNumber, string> = {
  1: "only the hostname's app",
  2: "access rules apply",
  3: "sent once",
  4: "no needless failure",
};
/** Maximum number of requests that a failure prints for each promise. The log has all of them. */
const EXAMPLES_MAX = 8;
