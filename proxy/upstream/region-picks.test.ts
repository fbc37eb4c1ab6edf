/** Tests picks from a routing table with rows of both the regional and the global cluster. */
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { RowChange, SqlValue } from "#replica/types.ts";
import { gatewaysOf, globalNodeOf, tableRowsOf } from "#routing/regions/global-rows.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { createAttemptFacts } from "#routing/pick/attempt-facts.ts";
import { NO_STEERING } from "#routing/pick/steering.ts";
import type { Candidate } from "#routing/types.ts";
import { proxySection } from "../config/config.ts";
import { PROXY_METRICS } from "../data-plane/metrics.ts";
import type { PickRequest, Upstream } from "./types.ts";
import { routerHealthOf } from "../data-plane/health-reports.ts";
import { TableRouter } from "./table-router.ts";

const FAR = [...region("nrt"), ...region("syd")];

test("a local machine is preferred to another region until it reaches its hard limit", () => {
  const { pick, router } = edge([...FAR, has("nrt")], [...machine("m1", 1n, 2n)]);
  expect(pick()).toEqual("m1");
  router.started(upstreamOf(router, {}));
  expect(pick()).toBe("m1");
  router.started(upstreamOf(router, {}));
  expect(pick()).toBe("gateway/nrt-1");
});

test("the region with the lowest round-trip time is always picked", () => {
  const { pick, table } = edge([...FAR, has("nrt"), has("syd")]);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 250);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 120);
  expect(Array.from({ length: 5 }, () => pick())).toEqual(Array(5).fill("gateway/syd-1"));
});

test("a region with spare capacity is preferred to a nearer one without", () => {
  const { pick, table } = edge([...FAR, has("nrt", 1), has("syd")]);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 1);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 300);
  expect(pick()).toBe("gateway/syd-1");
});

test("after a failed connect, the region's other gateway is tried, and then the next region", () => {
  const { pick, router, table } = edge([...FAR, has("nrt"), has("syd"), gateway("nrt", 2)]);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-2") }, 1);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 1);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 300);
  const picked = Array.from({ length: 3 }, () => {
    const upstream = upstreamOf(router, {});
    router.connectFailed(upstream, "ECONNREFUSED");
    return (upstream as Candidate).machineId;
  });
  expect(picked.slice(0, 2).toSorted()).toEqual(["gateway/nrt-1", "gateway/nrt-2"]);
  expect(picked[2]).toBe("gateway/syd-1");
  // All gateways have failed, so the nearest is picked again.
  expect(pick()).toMatch(/^gateway\/nrt-/);
});

test.each(["ROUTE_ALL_FULL", "UPSTREAM_CONNECT", "UPSTREAM_RESET"])(
  "a request does not try another gateway of a region that has returned %s",
  (code) => {
    const { tryAll } = edge([...FAR, has("nrt"), gateway("nrt", 2)]);
    expect(tryAll(code)).toEqual([expect.stringMatching(/^gateway.nrt-/), "ROUTE_NO_GATEWAY"]);
  },
);

test.each(["ROUTE_NO_APP", "ROUTE_NO_MACHINE", "ROUTE_REGION_LOOP", "ROUTE_NOT_READY"])(
  "after %s a request tries the other regions, then the other gateways, then gateways with stale routes",
  (code) => {
    const more = [gateway("nrt", 2), gateway("nrt", 3, "behind")];
    const { tryAll, table } = edge([...FAR, has("nrt"), has("syd"), ...more]);
    for (const [name, rttMs] of Object.entries({ "nrt-1": 10, "nrt-2": 50, "syd-1": 300 })) {
      table.sampleRtt({ nodeId: globalNodeOf(name) }, rttMs);
    }
    const order = ["nrt-1", "syd-1", "nrt-2", "nrt-3"].map((name) => `gateway/${name}`);
    expect(tryAll(code)).toEqual([...order, "ROUTE_NO_GATEWAY"]);
  },
);

test.each(["ROUTE_NO_APP", "UPSTREAM_CONNECT_TIMEOUT"])(
  "a gateway that has returned %s is avoided for that app, unless it is the last one of its region",
  (code) => {
    const other = [
      row("hostnames", ["b.test"], { hostname: "b.test", app_id: "b" }),
      row("patina_region_apps", ["b", "nrt"], { room: 2 }),
    ];
    const { pick, router, table } = edge([...FAR, has("nrt"), gateway("nrt", 2), ...other]);
    table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 10);
    table.sampleRtt({ nodeId: globalNodeOf("nrt-2") }, 50);
    router.keysElsewhere(upstreamOf(router, {}), "a.test", code);
    expect([pick(), pick({ route: "b.test" })]).toEqual(["gateway/nrt-2", "gateway/nrt-1"]);
    router.keysElsewhere(upstreamOf(router, {}), "a.test", code);
    expect(pick()).toBe("gateway/nrt-1");
  },
);

test("a request returns to a region that has declined it only after all others, and cannot be declined again", () => {
  const { router, table } = edge([...FAR, has("nrt"), has("syd")]);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 10);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 300);
  const excluded: string[] = [];
  const picks = ["ROUTE_HOST_DOWN", "ROUTE_HOST_DOWN", "UPSTREAM_CONNECT", ""].map((code) => {
    const pick = router.pick(request({ excluded }));
    if (pick.kind === "none") return pick.code;
    excluded.push(...router.keysElsewhere(pick.upstream, "a.test", code));
    return [pick.upstream.region, pick.hasAlternative];
  });
  expect(picks).toEqual([
    ["nrt", true],
    ["syd", true],
    ["nrt", false],
    ["syd", false],
  ]);
});

test("the only region of an app may not decline a request", () => {
  const { router } = edge([...FAR, has("nrt")]);
  expect(router.pick(request({}))).toMatchObject({ hasAlternative: false });
});

test.each([
  ["a request", NO_STEERING, "gateway/syd-1"],
  ["a steered request", { ...NO_STEERING, preferredRegions: ["nrt"] }, "gateway/nrt-1"],
])(
  "after a region has declined %s, the next one goes to the expected region",
  (_title, steering, next) => {
    const { pick, router, table, clock } = edge([...FAR, has("nrt"), has("syd")]);
    table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 10);
    table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 300);
    const excluded = router.keysElsewhere(upstreamOf(router, {}), "a.test", "ROUTE_HOST_DOWN");
    expect([pick({ excluded, steering }), pick()]).toEqual(["gateway/syd-1", next]);
    clock.nowMs = 10_000;
    expect(pick()).toBe("gateway/nrt-1");
  },
);

test("a stopped gateway, which is marked as stale (behind) and unreachable, is tried after every other gateway", () => {
  const behind = [gateway("nrt", 1, "behind"), gateway("syd", 1, "behind")];
  const { pick, router, table } = edge([...FAR, has("nrt"), has("syd"), ...behind]);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 10);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 300);
  router.connectFailed(upstreamOf(router, {}), "ECONNREFUSED");
  expect(pick()).toBe("gateway/syd-1");
  expect(pick({ excluded: [upstreamOf(router, {}).key] })).toBe("gateway/nrt-1");
});

test("a gateway marked as having stale routes (behind) is picked only if no other is left", () => {
  const { pick } = edge([...FAR, has("nrt"), has("syd"), gateway("syd", 1, "behind")]);
  expect(pick()).toBe("gateway/nrt-1");
  expect(edge([...FAR, has("syd"), gateway("syd", 1, "behind")]).pick()).toBe("gateway/syd-1");
});

test("a region that is out of service or has no gateway yields ROUTE_NO_GATEWAY", () => {
  const out = row("patina_regions", ["nrt"], { state: "out" });
  expect(edge([...FAR, has("nrt"), out]).pick()).toBe("ROUTE_NO_GATEWAY");
  expect(edge([...FAR, has("nrt"), out, has("gru")]).pick()).toBe("ROUTE_NO_GATEWAY");
});

test("an app that exists only in an unknown region yields ROUTE_REGION_UNKNOWN", () => {
  expect(edge([...FAR, has("gru")]).pick()).toBe("ROUTE_REGION_UNKNOWN");
  expect(edge([...FAR, has("gru"), has("syd")]).pick()).toBe("gateway/syd-1");
});

test("equally distant regions alternate, and a region that becomes nearer gets all requests", () => {
  const { pick, table } = edge([...FAR, has("nrt"), has("syd")]);
  const picks = () => new Set(Array.from({ length: 6 }, () => pick()));
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 200);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 205);
  const regions = Array.from({ length: 4 }, () => table.pick("a.test", [], 0).candidate?.region);
  expect(regions.join()).toMatch(/^(nrt,syd|syd,nrt),\1$/);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 50);
  expect(picks()).toEqual(new Set(["gateway/syd-1"]));
});

test("a healthy region is preferred to a local machine that refuses connections", () => {
  const { pick, router } = edge([...FAR, has("nrt")], machine("m1"));
  router.connectFailed(upstreamOf(router, {}), "ECONNREFUSED");
  expect(pick()).toBe("gateway/nrt-1");
  expect(pick({ isLocal: true })).toBe("m1");
});

test("findHealthy returns a local machine or else a gateway, but none that refuses connections", () => {
  const { router } = edge([...FAR, has("nrt")], machine("m1"));
  const found = Array.from({ length: 3 }, () => {
    const upstream = router.findHealthy(request({}), []);
    if (upstream !== null) router.connectFailed(upstream, "ECONNREFUSED");
    return upstream?.machineId;
  });
  expect(found).toEqual(["m1", "gateway/nrt-1", undefined]);
  expect(router.findHealthy(request({ isLocal: true }), [])).toBeNull();
});

test("a request from another region is only routed to a local machine", () => {
  const rows = [...FAR, has("nrt")];
  expect(edge(rows).pick({ isLocal: true })).toBe("ROUTE_REGION_LOOP");
  expect(edge(FAR).pick({ isLocal: true })).toBe("ROUTE_NO_MACHINE");
  expect(edge(rows, machine("m1")).pick({ isLocal: true })).toBe("m1");
});

test("only a forwarded request for an app that another region runs can be left to its origin", () => {
  const canFailOver = (global: readonly RowChange[], isLocal: boolean): boolean =>
    edge(global, machine("m1")).router.canOriginFailOver(request({ isLocal }));
  expect(canFailOver([...FAR, has("nrt")], true)).toBe(true);
  expect(canFailOver([...FAR, has("nrt")], false)).toBe(false);
  expect(canFailOver([...FAR, has("ams")], true)).toBe(false);
});

test("a region whose responses for one app fail is ejected for that app only", () => {
  const other = [
    row("hostnames", ["b.test"], { hostname: "b.test", app_id: "b" }),
    ...["nrt", "syd"].map((name) => row("patina_region_apps", ["b", name], { room: 2 })),
  ];
  const { pick, router, table } = edge([...FAR, has("nrt"), has("syd"), ...other]);
  table.sampleRtt({ nodeId: globalNodeOf("nrt-1") }, 1);
  table.sampleRtt({ nodeId: globalNodeOf("syd-1") }, 300);
  for (let count = 0; count < 5; count += 1) {
    expect(pick()).toBe("gateway/nrt-1");
    const [upstream, facts] = [upstreamOf(router, {}), { ...createAttemptFacts(), host: "a.test" }];
    router.recordStart(upstream, facts);
    router.recordEnd(upstream, { ...facts, evidence: "failure" });
  }
  expect(pick()).toBe("gateway/syd-1");
  expect(pick({ route: "b.test" })).toBe("gateway/nrt-1");
  expect(table.explain(gatewaysOf("nrt"), 0).candidates).toMatchObject([{ avoidedFor: "" }]);
});

/** Creates an edge in ams with the given rows of the global cluster and of its own region. */
function edge(global: readonly RowChange[], own: readonly RowChange[] = []) {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const hostname = row("hostnames", ["a.test"], { hostname: "a.test", app_id: "a" });
  const watermark = { databaseId: "d", dbVersion: 1 };
  table.apply({ kind: "rows", rows: [hostname, ...own], watermark }, 0);
  const rows = global.flatMap((change) => tableRowsOf(change, "AMS"));
  table.apply({ kind: "rows", rows, watermark }, 1);
  const clock = { nowMs: 0 };
  const router = new TableRouter({
    table: table.reader,
    nowMs: () => clock.nowMs,
    health: routerHealthOf(proxySection.parse({}), {
      metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
      log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    }),
    onHostMoved: (nodeId) => table.hostMoved(nodeId),
  });
  router.isReady = true;
  const pick = (asked: Partial<PickRequest> = {}): string => {
    const picked = router.pick(request(asked));
    if (picked.kind === "none") return picked.code;
    return (picked.upstream as Candidate).machineId;
  };
  /** Returns the picks of one request to which every gateway responds with the error `code`. */
  const tryAll = (code: string, excluded: readonly string[] = []): string[] => {
    const picked = router.pick(request({ excluded }));
    if (picked.kind === "none") return [picked.code];
    const { upstream } = picked;
    const keys = router.keysElsewhere(upstream, "a.test", code);
    return [upstream.machineId, ...tryAll(code, [...excluded, ...keys])];
  };
  return { pick, tryAll, router, table, clock };
}

function upstreamOf(router: TableRouter, asked: Partial<PickRequest>): Upstream {
  const picked = router.pick(request(asked));
  if (picked.kind === "none") throw new Error(picked.code);
  return picked.upstream;
}

function request(asked: Partial<PickRequest>): PickRequest {
  const request = {
    method: "GET",
    target: "/",
    attempt: 0,
    excluded: [],
    isLocal: false,
    route: "a.test",
    steering: NO_STEERING,
  };
  return { host: "a.test", ...request, ...asked };
}

/** Returns the rows of a region with one gateway. */
function region(name: string): RowChange[] {
  return [row("patina_regions", [name], { state: "in" }), gateway(name, 1)];
}

function gateway(name: string, number: number, state = "ready"): RowChange {
  const address = `192.0.2.${number}:8443`;
  return row("patina_gateways", [`${name}-${number}`], { region: name, address, state });
}

function has(name: string, room = 2): RowChange {
  return row("patina_region_apps", ["a", name], { room });
}

function machine(id: string, soft = 0n, hard = 0n): RowChange[] {
  const of = { app_id: "a", node_id: "host", region: "ams", state: "started" };
  const service = { address: "127.0.0.1:80", protocol: "http", soft_limit: soft, hard_limit: hard };
  return [
    row("machines", [id], { id, ...of }),
    row("services", [id, "web"], { machine_id: id, name: "web", ...service }),
  ];
}

function row(
  table: string,
  key: readonly string[],
  cells: Readonly<Record<string, SqlValue>>,
): RowChange {
  return { table, key, row: cells, actorId: "a", version: 1 };
}
