/** Creates this edge's report: its traffic, its distances, and the problems that it can see. */
import type { ConditionView } from "#model/conditions/condition-views.ts";
import type { HostView } from "#routing/table/table-inspector.ts";
import { truncate } from "#proxy/table-builder/views/setting-text.ts";
import { REPORT_ITEMS_MAX, TEXT_LENGTH_MAX, type EdgeReport } from "./edge-report.ts";
import type { TrafficSampler } from "./traffic-sampler.ts";
import { conditionProblem } from "../../problems/host-conditions.ts";

interface EdgeState {
  readonly node: string;
  readonly nowMs: number;
  readonly conditions: readonly ConditionView[];
  /** The hosts of both clusters. */
  readonly hosts: readonly HostView[];
  readonly isStale: boolean;
  readonly connections: number;
  readonly sampler: Pick<TrafficSampler, "points" | "flows">;
}

export function createReport(state: EdgeState): EdgeReport {
  const { nowMs, isStale, connections, sampler } = state;
  const problems = state.conditions.map((condition) => {
    const problem = conditionProblem(condition, state.node);
    // The replica knows a throttled writer only by its actor ID.
    const name =
      state.hosts.find(({ actorId }) => actorId === problem.subject)?.id ?? problem.subject;
    const message = problem.message.replace(problem.subject, () => name);
    return {
      ...problem,
      subject: truncate(name, TEXT_LENGTH_MAX),
      message: truncate(message, TEXT_LENGTH_MAX),
    };
  });
  return {
    timeMs: nowMs,
    isStale,
    connections: Math.max(connections, 0),
    problems: problems.slice(0, REPORT_ITEMS_MAX),
    flows: forReport(sampler.flows),
    rtts: forReport(rttsOf(state.hosts)),
    points: [...sampler.points],
  };
}

function rttsOf(hosts: readonly HostView[]): [string, number][] {
  const lowest = new Map<string, number>();
  for (const { region, rttMs, isUp } of hosts) {
    if (rttMs === null || !isUp) continue;
    const key = region.toLowerCase();
    lowest.set(key, Math.min(lowest.get(key) ?? Infinity, rttMs));
  }
  return [...lowest];
}

function forReport(byRegion: readonly [string, number][]): [string, number][] {
  return byRegion
    .slice(0, REPORT_ITEMS_MAX)
    .map(([region, value]) => [truncate(region, TEXT_LENGTH_MAX), Number(value.toFixed(2))]);
}
