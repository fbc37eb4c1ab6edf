/** Combines the reports of all edges into the response of `GET /v1/fleet`. */
import type { Fleet, FleetEdge, FleetRegion, RegionLink, TrafficFigures } from "../api-schemas.ts";
import type { FleetProblem } from "../../../problem-schema.ts";
import type { HostView } from "#routing/table/table-inspector.ts";
import { locateRegion } from "./region-locations.ts";
import { type Problem, withoutApp } from "../../../problem.ts";
import type { ReceivedReport } from "./report-exchange.ts";
import { CURRENT_STEPS, STEP_MS, STEPS, type TrafficPoint } from "./traffic-sampler.ts";
import { groupByCondition } from "../../problems/host-conditions.ts";

export interface ReportedEdge {
  readonly node: string;
  readonly region: string;
  readonly isUp: boolean;
  /** The latest report, however old it is. */
  readonly report: ReceivedReport | null;
}

interface OverviewInput {
  readonly node: string;
  readonly nowMs: number;
  readonly edges: readonly ReportedEdge[];
  readonly hosts: readonly Pick<HostView, "region" | "latitude" | "longitude">[];
  readonly workers: readonly Pick<HostView, "isUp">[];
  /** Problems that are in no edge's report. */
  readonly problems: readonly FleetProblem[];
  /** The upper bounds of the buckets of `TrafficPoint.counts`. */
  readonly boundsMs: readonly number[];
}

export function createOverview(input: OverviewInput): Fleet {
  const { nowMs, boundsMs } = input;
  const lastStep = Math.floor((nowMs - SAMPLE_DELAY_MS) / STEP_MS);
  const steps = Array.from({ length: STEPS }, (_, at) => lastStep - STEPS + 1 + at);
  const edges = input.edges
    .map((edge) => edgeOf(edge, steps, nowMs))
    .toSorted(
      (one, other) => one.region.localeCompare(other.region) || one.node.localeCompare(other.node),
    );
  const currentOf = (some: readonly Edge[]) =>
    figuresOf(
      some.map(({ current }) => current),
      boundsMs,
    );
  const figures = steps.map((_, at) => {
    const points = edges.flatMap((edge) => edge.points[at] ?? []);
    return points.length === 0
      ? null
      : figuresOf(
          points.map((point) => [point]),
          boundsMs,
        );
  });
  const column = (name: keyof TrafficFigures) => figures.map((one) => one?.[name] ?? null);
  const links = linksOf(edges);
  const up = input.workers.filter(({ isUp }) => isUp).length;
  return {
    time: nowMs,
    node: input.node,
    problems: problemsOf(edges, [
      ...input.problems,
      ...declaredElsewhere(input.edges, input.node).map(withoutApp),
    ]),
    totals: currentOf(edges),
    step_ms: STEP_MS,
    series: {
      time: steps.map((step) => step * STEP_MS),
      requests_per_second: column("requests_per_second"),
      errors_per_second: column("errors_per_second"),
      p50_ms: column("p50_ms"),
      p99_ms: column("p99_ms"),
    },
    edges: edges.map((edge): FleetEdge => {
      const { node, region, state, report, points } = edge;
      return {
        node,
        region,
        state,
        traffic: report && currentOf([edge]),
        connections: report?.connections ?? null,
        recent: report === null ? [] : points.map((one) => (one ? rateOf(one) : null)),
      };
    }),
    regions: regionsOf(input.hosts, { edges, links, currentOf }),
    links,
    workers: { up, down: input.workers.length - up },
  };
}

interface Edge extends Pick<FleetEdge, "node" | "region" | "state"> {
  /** Null unless the edge has responded recently. */
  readonly report: ReceivedReport | null;
  /** One for each step of the series. */
  readonly points: readonly (TrafficPoint | undefined)[];
  readonly current: readonly TrafficPoint[];
}

function edgeOf(edge: ReportedEdge, steps: readonly number[], nowMs: number): Edge {
  const isRecent = Math.abs(nowMs - (edge.report?.receivedMs ?? -Infinity)) < REPORT_AGE_MAX_MS;
  const report = edge.isUp && isRecent ? edge.report : null;
  const byStep = new Map(edge.report?.points.map((point) => [point.step, point]));
  // The latest point stands in for those not yet received, or a lost message would look like a drop.
  const latest = report?.points.at(-1);
  const missing = edge.isUp ? "silent" : "down";
  return {
    node: edge.node,
    region: edge.region.toLowerCase(),
    state: report === null ? missing : report.isStale ? "stale" : "ok",
    report,
    points: steps.map((step) => (latest && step > latest.step ? latest : byStep.get(step))),
    current: report?.points.slice(-CURRENT_STEPS) ?? [],
  };
}

/** Averages over each edge's points, and adds up the edges. */
function figuresOf(
  pointsByEdge: readonly (readonly TrafficPoint[])[],
  boundsMs: readonly number[],
): TrafficFigures {
  const rates = Array.from({ length: boundsMs.length + 1 }, () => 0);
  let errors = 0;
  for (const points of pointsByEdge) {
    const seconds = sum(points.map(({ durationMs }) => durationMs)) / 1_000;
    for (const point of points) {
      errors += point.errors / seconds;
      for (const [at, count] of point.counts.entries()) {
        const bucket = Math.min(at, boundsMs.length);
        rates[bucket] = (rates[bucket] ?? 0) + count / seconds;
      }
    }
  }
  return {
    requests_per_second: round(sum(rates)),
    errors_per_second: round(errors),
    p50_ms: quantileOf(0.5, rates, boundsMs),
    p99_ms: quantileOf(0.99, rates, boundsMs),
  };
}

/** Interpolates within a bucket, as Prometheus does. The result is at most the last bound. */
function quantileOf(
  share: number,
  counts: readonly number[],
  boundsMs: readonly number[],
): number | null {
  let rank = share * sum(counts);
  if (rank === 0) return null;
  for (const [at, upperMs] of boundsMs.entries()) {
    const count = counts[at] ?? 0;
    const lowerMs = boundsMs[at - 1] ?? 0;
    if (rank <= count) return round(lowerMs + ((upperMs - lowerMs) * rank) / count);
    rank -= count;
  }
  return boundsMs.at(-1) ?? null;
}

function problemsOf(edges: readonly Edge[], others: readonly FleetProblem[]): FleetProblem[] {
  const all = edges.flatMap(({ node: subject, state, report }): readonly FleetProblem[] => {
    if (report !== null) return report.problems;
    if (state === "down") {
      const message = `The edge ${subject} is down.`;
      return [{ kind: "host-down", severity: "critical", subject, message }];
    }
    const message = `The edge ${subject} does not respond. It may be stalled or run an earlier release.`;
    return [{ kind: "edge-silent", severity: "warning", subject, message }];
  });
  // An edge's report has a newer copy of the conditions that it has announced.
  const reporters = new Set(edges.flatMap(({ node, report }) => (report === null ? [] : node)));
  const unreported = others.filter(
    ({ code, subject }) => code === undefined || !reporters.has(subject),
  );
  const distinct = new Map([...all, ...unreported].map((problem) => [problem.message, problem]));
  const rankOf = ({ severity }: FleetProblem) => Number(severity !== "critical");
  return groupByCondition([...distinct.values()])
    .toSorted((one, other) => rankOf(one) - rankOf(other))
    .slice(0, PROBLEMS_MAX);
}

/** Returns the problems of sources and settings in other regions, as one edge of each lists them. */
export function declaredElsewhere(edges: readonly ReportedEdge[], node: string): Problem[] {
  const own = edges.find((edge) => edge.node === node)?.region;
  const byRegion = new Map<string, readonly Problem[]>();
  for (const { region, report } of edges) {
    if (region !== own && report?.declared !== undefined)
      byRegion.getOrInsert(region, report.declared);
  }
  return [...byRegion.values()].flat();
}

function linksOf(edges: readonly Edge[]): RegionLink[] {
  const links = new Map<string, { from: string; to: string; rttMs: number | null; rate: number }>();
  for (const { region: from, report } of edges) {
    const linkTo = (to: string) =>
      links.getOrInsert(JSON.stringify([from, to]), { from, to, rttMs: null, rate: 0 });
    // A machine without a region is taken to be near the edge that uses it.
    for (const [to, rate] of report?.flows ?? []) linkTo(to || from).rate += rate;
    for (const [to, rttMs] of report?.rtts ?? []) {
      const link = linkTo(to);
      link.rttMs = Math.min(link.rttMs ?? Infinity, rttMs);
    }
  }
  return [...links.values()]
    .toSorted((one, other) => other.rate - one.rate)
    .slice(0, LINKS_MAX)
    .map(({ from, to, rttMs, rate }) => ({
      from,
      to,
      rtt_ms: rttMs,
      requests_per_second: round(rate),
    }));
}

function regionsOf(
  hosts: OverviewInput["hosts"],
  fleet: {
    readonly edges: readonly Edge[];
    readonly links: readonly RegionLink[];
    readonly currentOf: (edges: readonly Edge[]) => TrafficFigures;
  },
): FleetRegion[] {
  const hostsByRegion = Map.groupBy(hosts, ({ region }) => region.toLowerCase());
  const edgesByRegion = Map.groupBy(fleet.edges, ({ region }) => region);
  const names = [
    ...edgesByRegion.keys(),
    ...hostsByRegion.keys(),
    ...fleet.links.map(({ to }) => to),
  ];
  return [...new Set(names)].toSorted().map((region) => {
    const edges = edgesByRegion.get(region) ?? [];
    const located = hostsByRegion
      .get(region)
      ?.find((one) => one.latitude !== null && one.longitude !== null);
    const { latitude = null, longitude = null } = located ?? locateRegion(region) ?? {};
    return {
      region,
      latitude,
      longitude,
      edges: edges.length,
      edges_ok: edges.filter(({ state }) => state === "ok").length,
      traffic: fleet.currentOf(edges),
    };
  });
}

function rateOf({ counts, durationMs }: TrafficPoint): number {
  return round((1_000 * sum(counts)) / durationMs);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

function round(value: number): number {
  return Math.round(value * 100) / 100;
}

/** An edge stays in the overview if it misses one collection, and is silent if it misses two. */
const REPORT_AGE_MAX_MS = 1.9 * STEP_MS;
/** Time after the end of a step by which the edges have sampled it. */
const SAMPLE_DELAY_MS = 250;
const PROBLEMS_MAX = 200;
const LINKS_MAX = 4_096;
