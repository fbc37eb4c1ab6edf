/** Tests how picks use load and recent results. `bench/balance/virtual/` tests them with queues. */
import { expect, test, vi } from "vitest";
import { hostnameRow, machineRows, rowsEvent } from "../rows-fixture.ts";
import { endpointOf } from "../table/cells/endpoint-cells.ts";
import { forgetReader } from "../table/shared-table.ts";
import { activeStreams } from "./active-streams.ts";
import { TestApp } from "./traffic-fixture.ts";

test.each([4, 7, 30, 300])("%i equal machines get equal shares of sequential requests", (size) => {
  const app = new TestApp(size);
  app.run(size, () => 20, 100);
  expect(app.countById.size).toBe(size);
  for (const count of app.countById.values()) expect(Math.abs(count - 100)).toBeLessThan(20);
});

test("two apps that receive requests in turn start at different machines, and each use both", () => {
  const { table } = new TestApp(2);
  const rows = ["b0", "b1"].flatMap((id) => machineRows(id, { app: "b" }));
  table.apply(rowsEvent([hostnameRow("b"), ...rows]));
  const picks = ["a", "b", "a", "b"].map(
    (id) => table.pick(`${id}.test`, [], 0).candidate?.machineId,
  );
  expect(picks).toEqual(["m0", "b1", "m1", "b0"]);
});

test("a pick among 3,000 machines inspects eight of them, or one for a known session", () => {
  const app = new TestApp(3_000);
  const { reader } = app.threads[0]!;
  app.run(1, () => 20, 2, { session: "m999" });
  const [inspected, filtered] = [vi.spyOn(reader.cells, "isFull"), vi.spyOn(reader, "isExcluded")];
  app.run(1, () => 20, 2);
  expect(inspected).toHaveBeenCalledTimes(8);
  expect(app.start({ session: "m999" }).id).toBe("m999");
  expect(new Set(filtered.mock.calls.map(([at]) => at)).size).toBe(1);
});

test("a machine whose first concurrent responses are all late keeps its share once it is warm", () => {
  const app = new TestApp(1);
  app.run(5, () => 20);
  app.table.apply(rowsEvent(machineRows("m1")));
  const requests = Array.from({ length: 20 }, () => app.start());
  for (const { id, end } of requests) if (id === "m0") end(20);
  app.nowMs += 500;
  for (const { id, end } of requests) {
    app.nowMs += 2;
    if (id === "m1") end(550);
  }
  expect(app.run(1, () => 20, 20)).toBe(0.5);
});

test("a slow machine loses its traffic without an ejection, and regains it when it recovers", () => {
  const app = new TestApp(3);
  app.run(5, () => 20);
  expect(app.run(30, (id) => (id === "m0" ? 400 : 20))).toBeLessThan(0.005);
  expect([app.avoided(), app.ejections]).toEqual([["slow", "", ""], []]);
  expect(app.start({ session: "m0", isTunnel: true }).id).toBe("m0");
  app.run(11, () => 20);
  expect(app.run(3, () => 20)).toBeCloseTo(1 / 3);
});

test("a new machine that is slow from its first response is compared with the others", () => {
  const app = new TestApp(1);
  app.run(10, () => 20, 4);
  app.table.apply(rowsEvent(machineRows("m1")));
  expect(app.run(60, (id) => (id === "m1" ? 1_000 : 20), 4)).toBeGreaterThan(0.9);
});

test("a slow machine gets requests again when the other one is busy", () => {
  const app = new TestApp(2);
  app.run(5, () => 20);
  app.run(5, (id) => (id === "m0" ? 1_000 : 20));
  const picks = Array.from({ length: 30 }, () => app.start().id);
  expect(picks.indexOf("m0")).toBe(24);
});

test.each([
  ["one slow response", 1, {}],
  ["requests to a slow endpoint", 41, { endpoint: 1 }],
  ["the slow requests of a sticky session", 41, { session: "m0" }],
])("a machine keeps its share after %s", (_, count, request) => {
  const app = new TestApp(2);
  app.run(5, () => 20);
  app.run(1, () => 3_000, count, request);
  expect(app.run(0.1, () => 20)).toBe(0.5);
});

test("a machine that only rejects requests loses its traffic, unless its peers reject them too", () => {
  const [one, all] = [new TestApp(3), new TestApp(3)];
  expect(one.run(10, (id) => (id === "m0" ? "rejection" : 20))).toBeLessThan(0.01);
  expect([one.avoided(), one.ejections]).toEqual([["unsuccessful", "", ""], []]);
  expect(all.run(10, () => "rejection")).toBeCloseTo(1 / 3);
});

test("a region that only rejects requests loses them to one that serves them", () => {
  const app = new TestApp(1);
  app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
  expect(app.run(10, (id) => (id === "m0" ? "rejection" : 20))).toBeLessThan(0.02);
  expect(app.run(10, () => "rejection")).toBeGreaterThan(0.98);
});

test("a new machine gets the new tunnels, but only its share of requests", () => {
  const app = new TestApp(2);
  for (let count = 0; count < 200; count += 1) app.start({ isTunnel: true });
  app.table.apply(rowsEvent(machineRows("m2")));
  expect(app.run(3, () => 20)).toBeCloseTo(1 / 3);
  const requests = Array.from({ length: 30 }, () => app.start().id);
  expect(requests.filter((id) => id === "m2")).toHaveLength(10);
  const tunnels = Array.from({ length: 30 }, () => app.start({ isTunnel: true }).id);
  expect(new Set(tunnels)).toEqual(new Set(["m2"]));
});

test.each([
  { streams: "send every second", gapMs: 1_000, expected: 10 },
  { streams: "only send a heartbeat every 15 s", gapMs: 15_000, expected: 5 },
])("a machine whose ten streams $streams leaves $expected of ten requests to a new one", (row) => {
  const app = new TestApp(1);
  const streams = Array.from({ length: 10 }, () => app.start());
  for (let atMs = 0; atMs <= 60_000; atMs += row.gapMs) {
    app.nowMs = atMs;
    for (const { stream } of streams) stream();
  }
  app.table.apply(rowsEvent(machineRows("m1")));
  const requests = Array.from({ length: 10 }, () => app.start());
  expect(requests.filter(({ id }) => id === "m1")).toHaveLength(row.expected);
});

test("streams that have ended are no load, also if they began in an earlier period", () => {
  const app = new TestApp(1);
  const [open, ...ended] = Array.from({ length: 10 }, () => app.start());
  for (const { stream } of [open!, ...ended]) stream();
  app.nowMs += 6_000;
  const [idle, active] = [app.start(), app.start()];
  for (const { stream } of [idle, active, ...ended.slice(0, 4)]) stream();
  for (const { end } of [idle, ...ended]) end(20);
  const { cell, generation } = app.table.pick("a.test", [], 0).candidate!;
  const { health } = app.table.reader;
  expect(activeStreams(health, health.find(cell, generation), app.nowMs)).toBe(2);
});

test.each([
  { size: 2, result: "redirect", healthySeconds: 5 },
  { size: 4, result: "redirect", healthySeconds: 0 },
  { size: 2, result: 1, healthySeconds: 5 },
  { size: 4, result: 1, healthySeconds: 5 },
  { size: 4, result: 1, healthySeconds: 0 },
] as const)("a machine that skips the work keeps its usual share: %j", (row) => {
  const app = new TestApp(row.size);
  app.run(row.healthySeconds, () => 100, 20);
  expect(app.run(300, (id) => (id === "m0" ? row.result : 100), 8)).toBeCloseTo(1 / row.size, 1);
});

test("a cold machine gets enough requests to warm up", () => {
  const app = new TestApp(1);
  app.run(5, () => 20, 100);
  app.table.apply(rowsEvent(machineRows("m1")));
  const respond = (id: string, count: number) => (id === "m1" && count < 100 ? 200 : 20);
  expect(app.run(5, respond, 100)).toBeGreaterThan(0.85);
  app.run(15, respond, 100);
  expect(app.run(1, respond, 100)).toBeCloseTo(0.5);
});

test.each([
  { request: "a path that no machine serves", endpoint: 1 },
  { request: "a working path at a load that the machine has just served", endpoint: 0 },
])("a 503 for $request makes no other request overflow", ({ endpoint }) => {
  const app = new TestApp(1);
  app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
  for (let round = 0; round < 20; round += 1) {
    const requests = Array.from({ length: 8 }, () => app.start());
    for (const { end } of requests.splice(0, 3)) end(20);
    if (round > 2) app.start({ endpoint }).end("unavailable");
    app.nowMs += 100;
    for (const { end } of requests) end(20);
  }
  expect(app.countById.get("far")).toBeUndefined();
});

test.each(["failure", "unavailable"] as const)(
  "reloading a page that always ends as %s moves no other request",
  (result) => {
    const app = new TestApp(1);
    app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
    for (let round = 0; round < 5; round += 1) {
      expect(app.run(4, () => 20, 1)).toBe(1);
      app.run(5, () => result, 4, { endpoint: 1 });
    }
  },
);

test.each([0, 5])(
  "a region that fails for many different paths after %i s of service loses its requests",
  (seconds) => {
    const app = new TestApp(1);
    app.table.apply(rowsEvent(machineRows("far", { region: "syd" })));
    app.run(seconds, () => 20);
    for (let endpoint = 1; endpoint <= 100; endpoint += 1)
      app.run(0.01, (id) => (id === "far" ? 20 : "failure"), 100, { endpoint });
    expect(app.countById.get("far")).toBeGreaterThan(90);
  },
);

test("the tunnels of a thread that has exited are subtracted", () => {
  const app = new TestApp(1);
  for (let count = 0; count < 5; count += 1) app.start({ isTunnel: true });
  forgetReader(app.threads[0]!.plan);
  const { cell } = app.table.pick("a.test", [], 0).candidate!;
  app.start();
  expect(app.table.reader.cells.awaiting(cell)).toBe(1);
});

test("endpointOf distinguishes methods and paths, but ignores IDs and queries", () => {
  const of = (line: string) => endpointOf(Buffer.from(`${line} HTTP/1.1`), line.indexOf(" "));
  expect(of("GET /users/17/report?day=monday")).toBe(of("GET /users/ab3f/report"));
  const lines = ["GET /", "POST /", "GET /users/17", "GET /users/17/report", "GET /api/v1/search"];
  expect(new Set(lines.map(of)).size).toBe(lines.length);
});
