/** A mistake in a declaration or a condition of a host, and the texts in which the views show it. */
import type { FleetProblem } from "./problem-schema.ts";

/** A problem of a source is `critical` if something is not published, and a `warning` otherwise. */
export interface Problem extends FleetProblem {
  /** The only app that the problem concerns, if that is known. The views receive it only in an edge's report. */
  readonly app?: string | undefined;
}

export function withoutApp({ app: _app, ...problem }: Problem): Problem {
  return problem;
}

/** Returns a problem that stands for `count` problems of other apps, or nothing if there are none. */
export function countOfOtherApps(count: number, node: string): Problem[] {
  if (count === 0) return [];
  const counted =
    count === 1 ? "1 problem of another app is" : `${count} problems of other apps are`;
  const message = `${counted} not shown. To list all problems, run patina status on ${node}.`;
  return [{ kind: "source", severity: "warning", subject: node, message }];
}

/** Returns at most `count` problems. The last one then counts the rest, which `node` can list. */
export function firstProblems(all: readonly Problem[], count: number, node: string): Problem[] {
  if (all.length <= count) return [...all];
  const rest = all.slice(count - 1);
  const severity = rest.some((one) => one.severity === "critical") ? "critical" : "warning";
  const message = `${rest.length} more problems are not shown. To list them, run patina status on ${node}.`;
  return [...all.slice(0, count - 1), { kind: "source", severity, subject: node, message }];
}

export function criticalFirst(all: readonly Problem[]): Problem[] {
  const rankOf = ({ severity }: Problem): number => Number(severity !== "critical");
  return all.toSorted((one, other) => rankOf(one) - rankOf(other));
}

/** Shortens a message in its middle, because it starts with the location and ends with the fix. */
export function shortened(problem: Problem, lengthMax: number): Problem {
  const { message } = problem;
  if (message.length <= lengthMax) return problem;
  const half = Math.floor((lengthMax - 1) / 2);
  return {
    ...problem,
    message: `${message.slice(0, half)}…${message.slice(-half)}`.toWellFormed(),
  };
}
