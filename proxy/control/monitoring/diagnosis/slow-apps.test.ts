import { expect, test } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { createPrng } from "#base/prng.ts";
import type { LatencySample } from "../../../data-plane/latency-sampler.ts";
import { SlowApps } from "./slow-apps.ts";

function watchLatencies() {
  const host = new ConditionsFixture();
  const responding = { value: -1, set: (value: number) => void (responding.value = value) };
  const apps = new SlowApps(host.log, responding);
  const seen = new Set<string>();
  let nowMs = 0;
  /** Sends `count` responses, one every `gapMs`. A number stands for a latency of the endpoint 0. */
  const respond = (count: number, next: (at: number) => number | LatencySample, gapMs = 100) => {
    for (let at = 0; at < count; at++) {
      const one = next(at);
      const samples = [typeof one === "number" ? { endpoint: 0, latencyMs: one } : one];
      apps.add(new Map([["shop", { samples }]]), (nowMs += gapMs));
      for (const code of host.codes()) seen.add(code);
    }
  };
  const wait = (ms: number) => apps.update((nowMs += ms));
  return { host, apps, responding, seen, respond, wait };
}

test.each([5, 20, 300])(
  "an app that slows down tenfold from %d ms is listed until it recovers, and again the next time",
  (usualMs) => {
    const { host, respond } = watchLatencies();
    // The first response meets a cold machine.
    respond(50, (at) => (at === 0 ? 3_000 : usualMs));
    for (let round = 0; round < 2; round++) {
      respond(120, () => usualMs * 10);
      expect(host.messages()).toEqual([
        expect.stringContaining(`about ${usualMs * 10} ms instead`),
      ]);
      respond(20, () => usualMs);
      expect(host.codes()).toEqual([]);
    }
    expect(host.events).toEqual([]);
  },
);

test("slow pages are listed although most requests are for static files that stay fast", () => {
  const { host, respond } = watchLatencies();
  const mix = (pageMs: number) => (at: number) =>
    at % 4 === 0 ? pageMs : { endpoint: 1, latencyMs: 1 };
  respond(200, mix(30));
  respond(200, mix(300));
  expect(host.messages()).toEqual([
    "the app shop is slow: it responds in about 300 ms instead of its usual 30 ms",
  ]);
});

test.each<[string, number, (at: number) => number | LatencySample, number]>([
  ["a handful of slow requests", 15, () => 2_000, 2_000],
  ["a pause that delays many requests", 100, () => 2_000, 10],
  ["a delay that visitors do not notice", 500, () => 40, 100],
  ["a shift to another endpoint that is slow", 500, () => ({ endpoint: 1, latencyMs: 900 }), 100],
  ["one visitor's slow requests among the others", 500, (at) => (at % 3 === 0 ? 2_000 : 4), 100],
])("an app is not listed after %s", (_name, count, next, gapMs) => {
  const { seen, respond } = watchLatencies();
  respond(200, () => 4);
  respond(count, next, gapMs);
  respond(100, () => 4);
  expect([...seen]).toEqual([]);
});

test.each<[string, number, (random: () => number) => number]>([
  ["exponential", 10, (random) => -50 * Math.log(1 - random())],
  ["a cache's with 65% misses", 10, (random) => (random() < 0.65 ? 300 : 20)],
  // Hits that are only ten times slower would still be faster than the usual misses.
  ["a cache's with 30% misses", 20, (random) => (random() < 0.3 ? 300 : 20)],
])(
  "an app whose latencies are %s is listed only once they grow %d-fold",
  (_name, factor, latencyOf) => {
    const { seen, respond } = watchLatencies();
    const prng = createPrng(1);
    respond(5_000, () => latencyOf(() => prng.next()));
    expect([...seen]).toEqual([]);
    respond(500, () => factor * latencyOf(() => prng.next()));
    expect([...seen]).toEqual(["app-slow"]);
  },
);

test("a slowdown that lasts becomes the usual latency", () => {
  const { host, respond } = watchLatencies();
  respond(100, () => 20);
  respond(170, () => 200, 10_000);
  expect(host.codes()).toEqual(["app-slow"]);
  respond(100, () => 200, 10_000);
  expect(host.codes()).toEqual([]);
});

test("a slow app without traffic leaves the list, and then the count of responding apps", () => {
  const { host, apps, responding, respond, wait } = watchLatencies();
  respond(100, () => 20);
  respond(120, () => 200);
  expect([host.codes(), responding.value]).toEqual([["app-slow"], 1]);
  wait(60_000);
  expect([host.codes(), apps.isIdle]).toEqual([[], false]);
  wait(240_000);
  expect([responding.value, apps.isIdle]).toEqual([0, true]);
});

test("the number of tracked apps is limited", () => {
  const { apps, responding } = watchLatencies();
  apps.add(new Map(Array.from({ length: 5_000 }, (_, at) => [`a${at}`, { samples: [] }])), 0);
  expect(responding.value).toBe(4_000);
});
