/** Tests when a process warms up, and how the active process reports that the edge is busy. */
import { existsSync, mkdtempDisposableSync, utimesSync, writeFileSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { configFile } from "../../config/config.ts";
import { PROXY_METRICS } from "../../data-plane/metrics.ts";
import type { EffectiveConfig } from "../effective-config.ts";
import { markWhileBusy, wasBusy } from "./busy-marker.ts";
import { WarmStart } from "./warm-start.ts";

vi.mock(import("./run-warm-up.ts"), () => ({ runWarmUp: async () => undefined }));
afterEach(() => void vi.useRealTimers());

const log = createLogger({ level: "error", write: () => undefined, nowMs: Date.now });

test.for([
  { when: "busy", markerAgeSeconds: null, mode: "edge", runs: 0 },
  { when: "busy", markerAgeSeconds: 0, mode: "edge", runs: 1 },
  { when: "busy", markerAgeSeconds: 600, mode: "edge", runs: 0 },
  { when: "never", markerAgeSeconds: 0, mode: "edge", runs: 0 },
  { when: "always", markerAgeSeconds: null, mode: "edge", runs: 1 },
  { when: "always", markerAgeSeconds: null, mode: "agent", runs: 0 },
] as const)(
  "an upgrade of an $mode with warm_up = $when and a marker of age $markerAgeSeconds warms up $runs times",
  async ({ when, markerAgeSeconds, mode, runs }) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-warm-start-"));
    if (markerAgeSeconds !== null) {
      const time = Date.now() / 1_000 - markerAgeSeconds;
      writeFileSync(join(directory.path, "busy"), "");
      utimesSync(join(directory.path, "busy"), time, time);
    }
    const warmUpThreads = vi.fn(async () => undefined);
    const effective = effectiveOf(when, { mode, stateFolder: directory.path });
    await new WarmStart({ effective, log, warmUpThreads }).beforeUpgrade();
    expect(warmUpThreads).toHaveBeenCalledTimes(runs);
  },
);

test("cancel ends the wait for a warm-up whose threads never finish", async () => {
  const started = Promise.withResolvers<AbortSignal>();
  const warmStart = new WarmStart({
    effective: effectiveOf("always", { mode: "edge", stateFolder: "" }),
    log,
    warmUpThreads: ({ signal }) => new Promise(() => started.resolve(signal)),
  });
  const waiting = warmStart.beforeUpgrade();
  const signal = await started.promise;
  warmStart.cancel();
  await waiting;
  expect(signal.aborted).toBe(true);
});

test("markWhileBusy writes the marker only after 500 requests per second", async () => {
  using quiet = mkdtempDisposableSync(join(tmpdir(), "patina-warm-start-"));
  using busy = mkdtempDisposableSync(join(tmpdir(), "patina-warm-start-"));
  vi.useFakeTimers({ toFake: ["setInterval"] });
  const counterOf = (stateFolder: string) => {
    const metrics = MetricSlots.allocate(PROXY_METRICS, 1);
    markWhileBusy({ stateFolder }, metrics, log);
    return metrics.writer(0).counter("patina_http_requests_total", { code_class: "2xx" });
  };
  const [quietRequests, busyRequests] = [counterOf(quiet.path), counterOf(busy.path)];
  for (const count of [0, 5_000]) {
    quietRequests.add(4_999);
    busyRequests.add(count);
    vi.advanceTimersByTime(10_000);
  }
  await expect.poll(() => wasBusy(busy.path), { timeout: 60_000 }).toBe(true);
  expect(existsSync(join(quiet.path, "busy"))).toBe(false);
});

test.for([
  [0.4, false],
  [0.6, true],
] as const)(
  "a busy edge that uses %s of its cores is marked as loaded: %s",
  async ([share, expected]) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-warm-start-"));
    vi.useFakeTimers({ toFake: ["setInterval"] });
    const user = share * 10_000_000 * availableParallelism();
    using _usage = vi.spyOn(process, "cpuUsage").mockReturnValue({ user, system: 0 });
    const metrics = MetricSlots.allocate(PROXY_METRICS, 1);
    markWhileBusy({ stateFolder: directory.path }, metrics, log);
    metrics.writer(0).counter("patina_http_requests_total", { code_class: "2xx" }).add(5_000);
    vi.advanceTimersByTime(10_000);
    await expect.poll(() => wasBusy(directory.path), { timeout: 60_000 }).toBe(true);
    expect(existsSync(join(directory.path, "loaded"))).toBe(expected);
  },
);

function effectiveOf(
  when: string,
  rest: Pick<EffectiveConfig, "mode" | "stateFolder">,
): Pick<EffectiveConfig, "addonPath" | "config" | "mode" | "stateFolder"> {
  return { ...rest, addonPath: undefined, config: configFile.parse({ proxy: { warm_up: when } }) };
}
