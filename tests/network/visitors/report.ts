/** Describes the result of one seed, and the totals of several. */
import type { Span } from "./history.ts";
import { formatTime } from "./journal.ts";
import { EXCEPTIONS, type PromiseNumber, type Verdict, type Violation } from "./oracle.ts";
import { describeStep, type Round } from "./plan.ts";

export interface SeedResult extends Verdict {
  readonly seed: number;
  readonly plan: readonly Round[];
  readonly requestCount: number;
  /** The reason why the plan did not run to its end, or null if it did. */
  readonly error: string | null;
  readonly logFile: string;
}

export function hasPassed({ violations, error }: SeedResult): boolean {
  return violations.length === 0 && error === null;
}

export function describeFailure({ seed, plan, violations, error, logFile }: SeedResult): string {
  const lines = [`Seed ${seed} failed. Its log is ${logFile}`];
  for (const [at, round] of plan.entries())
    lines.push(`Round ${at + 1}: ${round.map(describeStep).join(" | ")}`);
  if (error !== null) lines.push(`The run stopped early: ${error}`);
  for (const [promise, all] of Map.groupBy(violations, (one) => one.promise)) {
    lines.push(`Promise ${promise} (${TITLES[promise]}) is violated by ${all.length} requests:`);
    lines.push(...all.slice(0, EXAMPLES_MAX).map((one) => `  ${describeViolation(one)}`));
  }
  return lines.join("\n");
}

export function describeViolation({ visit, receipts }: Violation): string {
  const { id, kind, hostname, hasCredentials, edge, failure } = visit;
  const credentials = `${hasCredentials ? "with" : "without"} credentials`;
  return [
    `${describeSpan(visit)} ${id} ${kind} ${hostname} ${credentials} through ${edge ?? "no edge"}: ${failure ?? "ok"}`,
    ...receipts.map((one) => `${one.app} at ${one.host}:${one.port} had it ${describeSpan(one)}`),
  ].join("; ");
}

export function describeTotals(results: readonly SeedResult[]): string {
  const seedsWith = (condition: (result: SeedResult) => boolean): string =>
    results
      .filter(condition)
      .map(({ seed }) => seed)
      .sort((one, other) => one - other)
      .join(",") || "none";
  const requestCount = results.reduce((sum, result) => sum + result.requestCount, 0);
  const exceptions = results.flatMap((result) => result.exceptions);
  return [
    `${results.filter(hasPassed).length} of ${results.length} seeds passed, with ${requestCount} requests in all.`,
    ...([1, 2, 3, 4] as const).map((promise) => {
      const seeds = seedsWith(({ violations }) =>
        violations.some((one) => one.promise === promise),
      );
      return `Seeds that violate promise ${promise}: ${seeds}`;
    }),
    `Seeds that stopped early: ${seedsWith(({ error }) => error !== null)}`,
    ...Object.keys(EXCEPTIONS).map(
      (name) => `Uses of "${name}": ${exceptions.filter((one) => one === name).length}`,
    ),
  ].join("\n");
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
