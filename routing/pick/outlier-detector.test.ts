/**
 * Tests outlier ejection with simulated traffic that alternates between two readers of one routing
 * table, as two threads would.
 */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { OutlierDetector, type OutlierRules } from "./outlier-detector.ts";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, machineRows, rowsEvent } from "../rows-fixture.ts";
import { allocateSharedTable, attachReader, planOfReader } from "../table/shared-table.ts";

test.each([
  [2, 5],
  [2, 200],
  [10, 50],
])(
  "an always-failing machine out of %i gets at most 2 percent of %i requests/s after 10 s",
  (machines, rate) => {
    const app = appOf(machines);
    const fails = (id: string) => (id === "m0" ? FAILS : 1);
    app.run(10, fails, rate);
    for (let round = 0; round < 10; round += 1)
      expect(app.run(10, fails, rate)).toBeLessThanOrEqual(0.02);
  },
);

test("the ejection time doubles up to the maximum, and resets after a long healthy period", () => {
  const app = appOf(2, { ejectionMaxMs: 40_000 });
  app.run(100, (id) => (id === "m0" ? FAILS : 1));
  app.run(60, () => 1);
  app.run(1, (id) => (id === "m0" ? FAILS : 1));
  expect(app.ejections.map(({ ejectedMs }) => ejectedMs / 1_000)).toEqual([10, 20, 40, 40, 10]);
});

test("a recovered machine regains its share of traffic gradually during slow start", () => {
  const app = appOf(2);
  app.run(0.1, (id) => (id === "m0" ? FAILS : 1));
  expect(app.avoided()).toEqual(["ejected", ""]);
  expect(app.run(9.9, () => 1)).toBe(0);
  expect(app.run(4, () => 1)).toBeCloseTo(0.1, 1);
  expect(app.avoided()).toEqual(["slowStart", ""]);
  expect(app.run(6, () => 1)).toBeCloseTo(0.35, 1);
  expect(app.run(4, () => 1)).toBeCloseTo(0.5, 1);
});

test("a machine that fails every second request is ejected, unless the other machines fail equally often", () => {
  const [one, all] = [appOf(3), appOf(3)];
  one.run(5, (id, count) => (id === "m0" && count % 2 === 0 ? FAILS : 1));
  all.run(5, (_, count) => (count % 2 === 0 ? FAILS : 1));
  expect(one.ejections).toMatchObject([{ id: "m0", cause: "failure-share" }]);
  expect(all.ejections).toEqual([]);
});

test.each([
  [400, 20, ["m0"]],
  [90, 2, []],
  [900, 300, []],
])(
  "when one machine has a latency of %i ms and the others %i ms, the ejected machines are %j",
  (slowMs, usualMs, ids) => {
    const app = appOf(3);
    app.run(5, (id) => (id === "m0" ? slowMs : usualMs));
    expect(app.ejections).toMatchObject(ids.map((id) => ({ id, cause: "latency" })));
  },
);

test("a very slow machine that keeps getting requests because the other is busy is ejected", () => {
  const app = appOf(2);
  const latencyOf = (id: string) => (id === "m0" ? 600 : 20);
  app.run(1, latencyOf);
  for (let count = 0; count < 8; count += 1)
    app.table.started(app.table.pick("a.test", [], 1_000).candidate!);
  app.run(1, latencyOf);
  expect(app.ejections).toMatchObject([{ id: "m0", cause: "latency" }]);
});

test("under light traffic, a machine that turns slow gets two requests in a row and then one per 30 s, and is not ejected", () => {
  const app = appOf(2);
  app.run(20, () => 20, 4);
  const slow = app.simulate({ seconds: 50, rate: 4, workMs: (id) => (id === "m0" ? 1_000 : 20) });
  const [first, second, third, ...later] = slow.filter(({ id }) => id === "m0");
  expect(second!.startMs - first!.endMs).toBeLessThan(500);
  expect(third!.startMs - second!.endMs).toBeGreaterThanOrEqual(30_000);
  expect([later, app.avoided(), app.ejections]).toEqual([[], ["slow", ""], []]);
  app.run(30, () => 20, 2);
  expect(app.run(10, () => 20, 2)).toBe(0.5);
});

test("requests that were queued behind a slow request do not mark their machine", () => {
  const app = appOf(1);
  app.run(20, () => 20, 4);
  app.simulate({ seconds: 1, rate: 4, workMs: (_id, index) => (index === 0 ? 3_000 : 20) });
  expect(app.avoided()).toEqual([""]);
});

test("a slow endpoint does not make fast requests queue on machines that serve one request at a time", () => {
  const app = appOf(4);
  app.run(2, () => 30, 40);
  const workMs = (_id: string, index: number) => (index % 60 === 0 ? 700 : 30);
  const requests = app.simulate({ seconds: 30, rate: 40, workMs });
  expect(requests.filter(({ startMs, endMs }) => endMs - startMs > 100)).toHaveLength(20);
  expect(app.avoided()).toEqual(["", "", "", ""]);
});

test("an app's occasional slow requests do not keep any of its machines idle", () => {
  const app = appOf(4);
  const latencyOf = (_id: string, count: number) => (count % 15 === 0 ? 700 : 30);
  app.run(5, latencyOf, 40);
  for (let second = 0; second < 30; second += 1) {
    expect(app.run(1, latencyOf, 40)).toBeGreaterThan(0.1);
    expect(app.avoided()).toEqual(["", "", "", ""]);
  }
});

test("a machine stays marked when its own window has only slow responses", () => {
  const app = appOf(2);
  app.run(20, () => 20, 2);
  const latencyOf = (id: string) => (id === "m0" ? 1_500 : 20);
  app.run(4, latencyOf, 2);
  const fast = app.table.pick("a.test", [], 24_000).candidate!;
  for (let count = 0; count < 12; count += 1) app.table.started(fast);
  expect(app.run(1, latencyOf, 120)).toBe(1);
  expect(app.avoided()).toContain("slow");
});

test("a new machine that is slow from its first response is compared with the app's other machines", () => {
  const app = appOf(1);
  app.run(10, () => 20, 2);
  app.table.apply(rowsEvent(machineRows("m1")));
  const requests = app.simulate({
    seconds: 10,
    rate: 2,
    workMs: (id) => (id === "m1" ? 1_000 : 20),
  });
  expect(requests.filter(({ id }) => id === "m1")).toHaveLength(2);
});

test("a slow machine gets requests again when the other machine has more than eight in flight", () => {
  const { table, run } = appOf(2);
  run(20, () => 20, 2);
  run(4, (id) => (id === "m0" ? 1_000 : 20), 2);
  const picks = Array.from({ length: 10 }, () => {
    const candidate = table.pick("a.test", [], 25_000).candidate!;
    table.started(candidate);
    return candidate.machineId;
  });
  expect(picks.slice(0, 8)).not.toContain("m0");
  expect(picks).toContain("m0");
});

test.each([
  { usualMs: 20, latestMs: 510, latencyFactor: 5 },
  { usualMs: 300, latestMs: 1_400, latencyFactor: 5 },
  { usualMs: 20, latestMs: 5_000, latencyFactor: 0 },
])(
  "a response after $latestMs ms instead of $usualMs ms is not slow with a factor of $latencyFactor",
  ({ usualMs, latestMs, latencyFactor }) => {
    const app = appOf(2, { latencyFactor });
    app.run(20, () => usualMs, 2);
    app.run(1, (id) => (id === "m0" ? latestMs : usualMs), 2);
    expect(app.avoided()).toEqual(["", ""]);
  },
);

test("no machine is ejected when all have occasional long polls and errors", () => {
  const app = appOf(4);
  const prng = createPrng(1);
  app.run(200, () => {
    if (prng.next() < 0.03) return FAILS;
    return prng.next() < 0.1 ? 30_000 : 20;
  });
  expect(app.ejections).toEqual([]);
});

test.each([
  [1, 0],
  [3, 1],
  [10, 5],
])("when all %i machines fail, at most %i are ejected at a time", (machines, most) => {
  const app = appOf(machines);
  const counts = Array.from({ length: 60 }, () => {
    app.run(1, () => FAILS);
    return app.avoided().filter((reason) => reason === "ejected").length;
  });
  expect(Math.max(...counts)).toBe(most);
});

test("restarting a machine ends its ejection, but republishing unchanged rows does not", () => {
  const app = appOf(2);
  app.run(1, (id) => (id === "m0" ? FAILS : 1));
  app.table.apply(rowsEvent(machineRows("m0")));
  expect(app.avoided()).toEqual(["ejected", ""]);
  app.table.apply(rowsEvent(machineRows("m0", { state: "stopped" })));
  app.table.apply(rowsEvent(machineRows("m0")));
  expect(app.avoided()).toEqual(["", ""]);
});

test("a request waits for a healthy machine that is at its concurrency limit instead of using an ejected machine", () => {
  const { table, run } = appOf(2);
  run(1, (id) => (id === "m0" ? FAILS : 1));
  table.apply(rowsEvent(machineRows("m1", { hard: 1 })));
  table.started(table.pick("a.test", [], 2_000).candidate!);
  expect(table.pick("a.test", [], 2_000).reason).toBe("allFull");
});

/** Sentinel latency that marks a failed response. */
const FAILS = -1;
const RULES: OutlierRules = {
  consecutiveFailures: 5,
  failureShare: 0.3,
  latencyFactor: 5,
  ejectionMs: 10_000,
  ejectionMaxMs: 300_000,
  slowStartMs: 10_000,
  ejectedShareMax: 0.5,
};

interface Traffic {
  readonly seconds: number;
  readonly rate: number;
  /** Returns the time that a machine needs for the request with this index. */
  readonly workMs: (id: string, index: number) => number;
}

interface TimedRequest {
  readonly id: string;
  readonly startMs: number;
  readonly endMs: number;
}

function appOf(machines: number, rules: Partial<OutlierRules> = {}) {
  const size = { bytesMax: 2 ** 18, servicesMax: 64, hostsMax: 4 };
  const shared = allocateSharedTable({ ...size, readers: 3, salt: [1, 2] });
  const table = new RoutingTable({ standpoint: { region: "ams" }, shared });
  const rows = Array.from({ length: machines }, (_, at) => machineRows(`m${at}`));
  table.apply(rowsEvent([hostnameRow(), ...rows.flat()]));
  const threads = [1, 2].map((number) => {
    const reader = attachReader(planOfReader(shared, number));
    return { reader, detector: new OutlierDetector(reader, { ...RULES, ...rules }) };
  });
  const ejections: { id: string; cause: string; ejectedMs: number }[] = [];
  const countById = new Map<string, number>();
  let nowMs = 0;
  /** Sends requests for the given time and returns the fraction that went to `m0`. */
  const run = (
    seconds: number,
    answer: (id: string, count: number) => number,
    rate = 200,
  ): number => {
    const before = countById.get("m0") ?? 0;
    for (let sent = 0; sent < seconds * rate; sent += 1) {
      nowMs += 1_000 / rate;
      const { reader, detector } = threads[sent % 2]!;
      const candidate = reader.pick("a.test", [], nowMs).candidate!;
      const id = candidate.machineId;
      countById.set(id, (countById.get(id) ?? 0) + 1);
      const latencyMs = answer(id, countById.get(id)!);
      const facts = { host: "a.test", isFailure: latencyMs === FAILS, latencyMs };
      const verdict = detector.recordResponse(candidate, facts, nowMs);
      if (verdict !== null && verdict.ejectedMs > 0) ejections.push({ id, ...verdict });
    }
    return ((countById.get("m0") ?? 0) - before) / (seconds * rate);
  };
  /** Sends requests that take time, to machines that serve one at a time, until all have finished. */
  const simulate = ({ seconds, rate, workMs }: Traffic): TimedRequest[] => {
    const { reader, detector } = threads[0]!;
    const requests: TimedRequest[] = [];
    const finishersByTime = new Map<number, (() => void)[]>();
    for (let tick = 0; tick < seconds * 1_000 || finishersByTime.size > 0; tick += 1) {
      nowMs += 1;
      for (const finish of finishersByTime.get(nowMs) ?? []) finish();
      finishersByTime.delete(nowMs);
      if (tick >= seconds * 1_000 || tick % (1_000 / rate) !== 0) continue;
      const candidate = reader.pick("a.test", [], nowMs).candidate!;
      const id = candidate.machineId;
      const freeMs = Math.max(nowMs, requests.findLast((one) => one.id === id)?.endMs ?? 0);
      const endMs = freeMs + workMs(id, requests.length);
      const facts = { host: "a.test", isFailure: false, latencyMs: endMs - nowMs };
      requests.push({ id, startMs: nowMs, endMs });
      reader.started(candidate);
      finishersByTime.getOrInsert(endMs, []).push(() => {
        reader.finished(candidate);
        const verdict = detector.recordResponse(candidate, facts, nowMs);
        if (verdict !== null && verdict.ejectedMs > 0) ejections.push({ id, ...verdict });
      });
    }
    return requests;
  };
  const avoided = () => table.explain("a.test", nowMs).candidates.map((one) => one.avoidedFor);
  return { table, run, simulate, ejections, avoided };
}
