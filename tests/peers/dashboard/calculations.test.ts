/** Tests the dashboard's modules that need no browser. */
import { expect, test } from "vitest";
import {
  fitWorld,
  LabelPlacer,
  project,
} from "#proxy/control/monitoring/dashboard/web/components/map-layout.ts";
import {
  formatBytes,
  formatDuration,
  formatPercent,
} from "#proxy/control/monitoring/dashboard/web/data/format.ts";
import { trafficBetween } from "#proxy/control/monitoring/dashboard/web/data/traffic-rates.ts";
import { publicSearchOf } from "#proxy/control/monitoring/dashboard/web/data/typed-secrets.ts";
import type { AppTraffic } from "#proxy/control/monitoring/dashboard/api-schemas.ts";

test("trafficBetween computes rates and percentiles from the growth of the totals", () => {
  expect(trafficBetween(sample(0, [500, 0, 0]), sample(2_000, [500, 100, 0]))).toMatchObject({
    requestsPerSecond: 50,
    p50Ms: 55,
    p99Ms: expect.closeTo(99.1),
  });
});

test.each([
  ["https://ada:secret@a.test/b?token=secret", "https://a.test/b"],
  ["ada:secret@a.test", "a.test"],
  ["a.test/?token=secret", "a.test/"],
  ["https://ada:secr", "https://ada"],
  ["C# shop; why?", "C# shop; why?"],
  [":5432", ":5432"],
])("publicSearchOf turns %s into %s", (typed, expected) => {
  expect(publicSearchOf(typed)).toBe(expected);
});

test("trafficBetween computes the rates of cache hits and misses", () => {
  const after = { ...sample(2_000, [10, 0, 0]), cache_hits: 8, cache_misses: 2 };
  const point = trafficBetween(sample(0, [0, 0, 0]), after);
  expect([point.cacheHitsPerSecond, point.cacheMissesPerSecond]).toEqual([4, 1]);
});

test("trafficBetween reports a latency above the last bound as that bound", () => {
  expect(trafficBetween(sample(0, [0, 0, 0]), sample(1_000, [0, 0, 3])).p99Ms).toBe(100);
});

test("trafficBetween has no latency for an idle app, and no rate after a restart", () => {
  const before = sample(0, [9, 0, 0]);
  const idle = trafficBetween(before, sample(1_000, [9, 0, 0]));
  expect(idle).toMatchObject({ requestsPerSecond: 0, p50Ms: null });
  expect(trafficBetween(before, sample(1_000, [2, 0, 0])).requestsPerSecond).toBeNull();
});

test("formatting rounds up into the next unit, and never shows a small share as zero", () => {
  expect([0.25, 999.7].map(formatDuration)).toEqual(["0.25 ms", "1 s"]);
  expect([0, 999_700].map(formatBytes)).toEqual(["0 B", "1 MB"]);
  expect([0, 1e-6, null].map(formatPercent)).toEqual(["0%", "<0.01%", "–"]);
});

test.each([
  [[[52, 5]]],
  [
    [
      [37, -122],
      [-34, 151],
      [60, 25],
    ],
  ],
])("fitWorld keeps the places %j inside the viewport", (coordinates) => {
  const places = coordinates.map(([latitude = 0, longitude = 0]) => ({ latitude, longitude }));
  const points = places.map((place) => project(fitWorld(places, 360, 210), place));
  expect(points.filter(({ x, y }) => !(x > 20 && x < 340 && y > 20 && y < 190))).toEqual([]);
});

test("LabelPlacer moves a label that would cover another, and omits it if no side is free", () => {
  const placer = new LabelPlacer([]);
  const centres = [1, 2, 3, 4, 5].map(() => placer.place({ x: 0, y: 0 }, "ams", 12));
  expect(new Set(centres.map((centre) => JSON.stringify(centre))).size).toBe(5);
  expect(centres.indexOf(null)).toBe(4);
});

function sample(time: number, counts: readonly number[]): AppTraffic {
  const requests = counts.reduce((sum, count) => sum + count);
  const others = {
    client_errors: 0,
    errors: 0,
    bytes_in: 0,
    bytes_out: 0,
    in_flight: 0,
    cache_hits: 0,
    cache_misses: 0,
  };
  return { time, requests, ...others, latency: { bounds_ms: [10, 100], counts } };
}
