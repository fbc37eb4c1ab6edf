import { createHash } from "node:crypto";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { conditionViews } from "#model/conditions/condition-views.ts";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { raiseCondition } from "#model/conditions/conditions.ts";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import type { HostView } from "#routing/table/table-inspector.ts";
import { PROXY_METRICS } from "#proxy/data-plane/metrics.ts";
import { RegionFlows } from "#proxy/data-plane/region-flows.ts";
import { type EdgeReport, FLEET_TOPIC, splitReport } from "./edge-report.ts";
import { createOverview, type ReportedEdge } from "./fleet-overview.ts";
import { createReport } from "./own-report.ts";
import { ReportExchange, type Peer } from "./report-exchange.ts";
import { DURATION_METRIC, STEP_MS, TrafficSampler } from "./traffic-sampler.ts";

const STEP = 300_000_000;
const NOW_MS = STEP * STEP_MS + 1_000;
const VIEWER: Peer = { cluster: "regional", actorId: "viewer" };
const OTHER: Peer = { cluster: "global", actorId: "other" };
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const { request: REQUEST, response: PART } = FLEET_TOPIC;

beforeEach(() => void vi.useFakeTimers({ now: NOW_MS }));
afterEach(() => void vi.useRealTimers());

function reportOf(parts: Partial<EdgeReport> = {}): EdgeReport {
  return {
    timeMs: NOW_MS,
    isStale: false,
    connections: 0,
    problems: [],
    flows: [],
    rtts: [],
    points: [],
    ...parts,
  };
}

function pointsOf(count: number, counts: number[], lastStep = STEP): EdgeReport["points"] {
  return Array.from({ length: count }, (_, at) => {
    return { step: lastStep - count + 1 + at, durationMs: STEP_MS, errors: 5, counts };
  });
}

function responseTo(request: Uint8Array, report: EdgeReport): Uint8Array {
  return PART.encode({ id: REQUEST.decode(request)!.id, body: splitReport(report)[0]! });
}

/** Connects two exchanges. `isLost` decides the fate of each message to the viewer. */
function connect(ownReport: () => EdgeReport, isLost: () => boolean = () => false) {
  const requests: Uint8Array[] = [];
  const other: ReportExchange = new ReportExchange({
    log,
    ownReport: () => Promise.resolve(ownReport()),
    send: (_, payload) => void (isLost() || viewer.receive(OTHER, payload)),
  });
  const viewer: ReportExchange = new ReportExchange({
    log,
    ownReport: () => Promise.resolve(reportOf()),
    send(_, payload) {
      requests.push(payload);
      other.receive(VIEWER, payload);
    },
  });
  /** Returns how long the collection took on the fake clock. */
  const collect = async (): Promise<number> => {
    const startMs = Date.now();
    const done = viewer.collect([OTHER]).then(() => Date.now() - startMs);
    await vi.advanceTimersByTimeAsync(STEP_MS);
    return await done;
  };
  return { viewer, other, requests, collect };
}

test("the sampler turns running totals and region counts into rates", () => {
  const metrics = MetricSlots.allocate(PROXY_METRICS, 1);
  const writer = metrics.writer(0);
  writer.histogram(DURATION_METRIC).observe(9);
  const sampler = new TrafficSampler(metrics, STEP * STEP_MS);
  const flows = new RegionFlows((counts) => sampler.countFlows(counts));
  for (const region of ["ams", "ams", "NRT", "nrt", "ams"]) {
    writer.histogram(DURATION_METRIC).observe(0.001);
    flows.count(region);
  }
  writer.counter("patina_http_requests_total", { code_class: "5xx" }).add(2);
  vi.advanceTimersByTime(1_000);
  sampler.sample((STEP + 1) * STEP_MS);
  expect(sampler.points).toEqual([
    { step: STEP + 1, durationMs: STEP_MS, errors: 2, counts: [0, 5] },
  ]);
  expect(Object.fromEntries(sampler.flows)).toEqual({ ams: 0.6, nrt: 0.4 });
  for (let at = 2; at < 100; at++) sampler.sample((STEP + at) * STEP_MS);
  expect([sampler.points.length, sampler.flows]).toEqual([60, []]);
});

test("a collection retries a lost report, and later ones request only the new points", async () => {
  let losses = 1;
  const currentPoints = () => pointsOf(60, [1], Math.floor(Date.now() / STEP_MS));
  const { viewer, requests, collect } = connect(
    () => reportOf({ points: currentPoints() }),
    () => losses-- > 0,
  );
  expect([await collect(), await collect()]).toEqual([350, 0]);
  expect(requests.map((request) => request.at(-1))).toEqual([60, 60, 2]);
  expect(viewer.reportOf(OTHER)?.points).toEqual(pointsOf(61, [1], STEP + 1));
});

test("an edge that never responds delays one collection, and then gets one request per collection", async () => {
  const { viewer, requests, collect } = connect(reportOf, () => true);
  expect([await collect(), await collect(), await collect()]).toEqual([700, 0, 0]);
  expect([requests.length, viewer.reportOf(OTHER)]).toEqual([4, null]);
});

test("an edge responds once to a burst of requests, and ignores malformed or unsolicited messages", async () => {
  const ownReport = vi.fn<() => EdgeReport>(reportOf);
  const { viewer, other } = connect(ownReport);
  for (const bytes of [[], [1], [2, 0, 0, 0, 0, 9, 1], [3, 0, 0, 0, 0, 0]]) {
    other.receive(VIEWER, Uint8Array.from(bytes));
  }
  for (const id of [1, 2, 3])
    other.receive(VIEWER, REQUEST.encode({ id, body: Uint8Array.of(60) }));
  await vi.advanceTimersByTimeAsync(0);
  expect([ownReport.mock.calls.length, viewer.reportOf(OTHER)]).toEqual([1, null]);
});

test("a report with an invalid value is ignored", async () => {
  const { viewer, collect } = connect(() => reportOf({ connections: -1 }));
  expect([await collect(), viewer.reportOf(OTHER)]).toEqual([700, null]);
});

test("the points of an edge whose clock is wrong are moved to the viewer's clock", async () => {
  const requests: Uint8Array[] = [];
  const viewer = new ReportExchange({
    log,
    ownReport: () => Promise.resolve(reportOf()),
    send: (_, one) => requests.push(one),
  });
  const done = viewer.collect([OTHER]);
  const report = reportOf({ timeMs: NOW_MS + 100 * STEP_MS, points: pointsOf(2, [1], STEP + 100) });
  viewer.receive(OTHER, responseTo(requests[0]!, report));
  await done;
  expect(viewer.reportOf(OTHER)?.points).toEqual(pointsOf(2, [1]));
});

test("a report that arrives after its collection is stored, and its edge is waited for again", async () => {
  const viewer: ReportExchange = new ReportExchange({
    log,
    ownReport: () => Promise.resolve(reportOf()),
    send(_, payload) {
      const response = responseTo(payload, reportOf({ connections: 7 }));
      setTimeout(() => viewer.receive(OTHER, response), 2_000);
    },
  });
  for (const previous of [undefined, 7]) {
    const startMs = Date.now();
    const done = viewer
      .collect([OTHER])
      .then(() => [Date.now() - startMs, viewer.reportOf(OTHER)?.connections]);
    await vi.advanceTimersByTimeAsync(STEP_MS);
    expect(await done).toEqual([700, previous]);
  }
});

test("a report that does not compress is shortened to at most eight datagrams", async () => {
  const problems = Array.from({ length: 64 }, (_, at) => {
    const message = createHash("shake128", { outputLength: 225 })
      .update(String(at))
      .digest("base64");
    return { kind: "edge-fault", severity: "warning", subject: "edge", message } as const;
  });
  const sizes = splitReport(reportOf({ problems })).map(
    (body) => PART.encode({ id: 1, body }).length,
  );
  expect(sizes.length).toBeLessThanOrEqual(8);
  expect(Math.max(...sizes)).toBe(DIRECT_PAYLOAD_BYTES_MAX);
  const { viewer, collect } = connect(() => reportOf({ problems }));
  await collect();
  const received = viewer.reportOf(OTHER)?.problems ?? [];
  expect(received.length).toBeGreaterThanOrEqual(16);
  expect(received).toEqual(problems.slice(0, received.length));
});

test("an edge reports its own problems and those of its cluster", () => {
  const host = {
    region: "NRT",
    kind: "worker",
    latitude: null,
    longitude: null,
    cluster: "regional",
  } as const;
  const hosts: HostView[] = [
    { ...host, id: "w1", actorId: "1", isUp: true, hasMachines: true, rttMs: 90 },
    { ...host, id: "w2", actorId: "2", isUp: false, hasMachines: true, rttMs: 80 },
  ];
  const { log, table } = new ConditionsFixture();
  raiseCondition(log, "edge-stale", "the routes may be out of date");
  raiseCondition(log, "writer-throttled", "1 is writing too fast", { origin: "1" });
  const { problems, rtts } = createReport({
    node: "e1",
    nowMs: NOW_MS,
    conditions: conditionViews(table.list(0), { kind: "other" }),
    hosts,
    isStale: true,
    connections: 0,
    sampler: { points: [], flows: [] },
  });
  expect(problems).toMatchObject([
    { kind: "edge-stale", subject: "e1", message: "On e1: the routes may be out of date" },
    { kind: "writer-throttled", subject: "w1", message: "w1 is writing too fast" },
  ]);
  expect(rtts).toEqual([["nrt", 90]]);
});

test("the overview adds up the edges, lists shared problems once and locates the regions", () => {
  const shared = {
    kind: "writer-throttled",
    severity: "warning",
    subject: "w",
    message: "Slow.",
  } as const;
  const edge = (
    node: string,
    region: string,
    parts: Partial<EdgeReport>,
    receivedMs = NOW_MS,
  ): ReportedEdge => {
    return {
      node,
      region,
      isUp: true,
      report: { ...reportOf({ problems: [shared], ...parts }), receivedMs },
    };
  };
  const fleet = createOverview({
    node: "a",
    nowMs: NOW_MS,
    edges: [
      edge("a", "AMS", {
        points: pointsOf(2, [450]),
        flows: [
          ["ams", 60],
          ["moon", 30],
        ],
        rtts: [["moon", 9]],
      }),
      edge("b", "fra1", { points: pointsOf(2, [0, 50], STEP - 1), isStale: true }),
      edge("c", "nrt", { points: pointsOf(1, [5], STEP - 20) }, NOW_MS - 20 * STEP_MS),
      { node: "d", region: "nrt", isUp: false, report: null },
    ],
    hosts: [{ region: "nrt", latitude: 1, longitude: 2 }],
    workers: [{ isUp: true }, { isUp: false }],
    problems: [],
    boundsMs: [10, 110],
  });
  expect(fleet.totals).toEqual({
    requests_per_second: 100,
    errors_per_second: 2,
    p50_ms: 5.56,
    p99_ms: 100,
  });
  expect(fleet.series.requests_per_second.slice(-4)).toEqual([null, 10, 100, 100]);
  expect(fleet.series.requests_per_second.at(-21)).toBe(1);
  expect(fleet.edges.map(({ state }) => state)).toEqual(["ok", "stale", "silent", "down"]);
  expect(fleet.problems.map(({ kind }) => kind)).toEqual([
    "host-down",
    "writer-throttled",
    "edge-silent",
  ]);
  expect(fleet.regions.map(({ region, latitude }) => `${region} ${latitude}`)).toEqual([
    "ams 52.3",
    "fra1 50",
    "moon null",
    "nrt 1",
  ]);
  expect(fleet.links).toEqual([
    { from: "ams", to: "ams", rtt_ms: null, requests_per_second: 60 },
    { from: "ams", to: "moon", rtt_ms: 9, requests_per_second: 30 },
  ]);
});

test("the overview lists the source problems of another region once, and not a copy of its own region's", async () => {
  const edgeIn = async (region: string, node: string): Promise<ReportedEdge> => {
    const message = `A file in ${region} is invalid, as ${node} reports.`;
    const declared = [{ kind: "source", severity: "critical", subject: node, message } as const];
    const { viewer, collect } = connect(() => reportOf({ declared }));
    await collect();
    return { node, region, isUp: true, report: { ...viewer.reportOf(OTHER)!, receivedMs: NOW_MS } };
  };
  const edges = [
    await edgeIn("ams", "a1"),
    await edgeIn("ams", "a2"),
    await edgeIn("syd", "s1"),
    await edgeIn("syd", "s2"),
  ];
  const input = {
    node: "a1",
    nowMs: NOW_MS,
    edges,
    hosts: [],
    workers: [],
    problems: [],
    boundsMs: [],
  };
  expect(createOverview(input).problems).toMatchObject([{ kind: "source", subject: "s1" }]);
});
