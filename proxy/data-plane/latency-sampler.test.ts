import { expect, onTestFinished, test, vi } from "vitest";
import { LatencySampler, type SamplesByApp } from "./latency-sampler.ts";

function createSampler() {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const sent: SamplesByApp[] = [];
  return { sent, sampler: new LatencySampler((apps) => void sent.push(structuredClone(apps))) };
}

test("a busy app is sampled evenly, and does not displace a quiet one", () => {
  const { sent, sampler } = createSampler();
  for (let at = 0; at < 10_000; at++) sampler.add("busy", { endpoint: 0, latencyMs: at });
  sampler.add("quiet", { endpoint: 7, latencyMs: 3 });
  vi.runAllTimers();
  expect(sent[0]?.get("busy")?.samples.map(({ latencyMs }) => latencyMs)).toEqual(
    Array.from({ length: 20 }, (_, at) => at * 512),
  );
  expect(sent[0]?.get("quiet")?.samples).toEqual([{ endpoint: 7, latencyMs: 3 }]);
});

test("a message has a limited number of apps, and none follows without responses", () => {
  const { sent, sampler } = createSampler();
  for (let at = 0; at < 1_000; at++) sampler.add(`a${at}`, { endpoint: 0, latencyMs: 1 });
  vi.advanceTimersByTime(60_000);
  expect([sent.map(({ size }) => size), vi.getTimerCount()]).toEqual([[250], 0]);
});
