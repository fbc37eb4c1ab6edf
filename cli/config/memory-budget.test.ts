import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { configFile, type PatinaConfig } from "#proxy/config/config.ts";
import { planReload } from "./config-changes.ts";
import { loadConfig } from "./config-file.ts";
import { type MemoryBudget, withMemoryBudget } from "./memory-budget.ts";

const MIB = 2 ** 20;
const folder = mkdtempSync(join(tmpdir(), "patina-memory-"));
const file = join(folder, "patina.toml");
afterAll(() => rmSync(folder, { recursive: true }));

test.each([
  [4, 5_120],
  [16, 8_192],
  [64, 28_672],
])("a host with %d cores and %d MiB keeps every default", (cores, limitMiB) => {
  const { config, memory } = defaultsOn(cores, limitMiB);
  expect(config).toEqual(usualConfig(cores));
  expect(memory).toMatchObject({ lowered: [], warning: null });
});

test.each([1, 4, 64])(
  "with %d cores, the defaults fit any limit from 512 MiB, and never exceed the usual ones",
  (cores) => {
    const usual = sizesOf(usualConfig(cores));
    for (let limitMiB = 512; limitMiB < 20_000; limitMiB = Math.ceil(limitMiB * 1.07)) {
      const { config, memory } = defaultsOn(cores, limitMiB);
      expect(totalOf(memory)).toBeLessThanOrEqual(limitMiB * MIB);
      expect(memory.warning).toBeNull();
      if (limitMiB >= 640) expect(config.watchdog.standby_ms).toBe(10_000);
      for (const [at, size] of sizesOf(config).entries()) {
        expect(size).toBeGreaterThan(0);
        expect(size).toBeLessThanOrEqual(usual[at]!);
      }
      if (config.cache.bytes_max < 256 * MIB)
        expect(totalOf(memory)).toBeGreaterThan(0.95 * limitMiB * MIB);
    }
  },
);

test.each([
  [32, 2],
  [62, 4],
  [1_024, 8],
])(
  "a budget of %d GiB multiplies only the default limits on connections and queues, by %d",
  (gib, factor) => {
    const usual = usualConfig(64);
    const proxy = { ...usual.proxy };
    for (const key of ["connections_max", "queued_max", "wake_queued_max"] as const)
      proxy[key] *= factor;
    const { config, memory } = defaultsOn(64, gib * 1_024);
    expect([config, memory.warning]).toEqual([{ ...usual, proxy }, null]);
    const explicit = load("proxy.connections_max = 500\nproxy.queued_max = 7", gib * 1_024);
    expect(explicit.config.proxy).toMatchObject({ connections_max: 500, queued_max: 7 });
  },
);

test("on a small host, one client may use only half of the connections, unless the limit is set", () => {
  const { proxy } = load("", 512).config;
  expect(proxy.connections_per_client_max).toBe(proxy.connections_max / 2);
  const explicit = load("proxy.connections_per_client_max = 5000", 512);
  expect(explicit.config.proxy.connections_per_client_max).toBe(5_000);
});

test("an edge with a relay fits into 512 MiB, including both relays and what stalled connections hold", () => {
  const usual = usualConfig(4);
  const secure = { ...usual, relay: { ...usual.relay, mode: "on" as const } };
  const { config, memory } = withMemoryBudget(secure, {
    limitBytes: 512 * MIB,
    isSet: () => false,
  });
  const bytesOf = (word: string) => memory.uses.find(({ name }) => name.includes(word))?.bytes;
  expect([config.proxy.connections_max, memory.warning]).toEqual([800, null]);
  expect(bytesOf("relay")).toBeGreaterThan(32 * MIB);
  expect(bytesOf("slow connections")).toBeGreaterThan(800 * 32_768);
});

test("the number of old processes that may drain follows the limit", () => {
  const drainingMax = (limitMiB: number): number => defaultsOn(4, limitMiB).memory.drainingMax;
  expect([256, 512, 1_024].map(drainingMax)).toEqual([1, 1, 2]);
  expect(drainingMax(4_096)).toBeGreaterThanOrEqual(8);
});

test("a limit that is too small gets one thread, no standby, no warm-up and a warning", () => {
  const { config, memory } = defaultsOn(8, 256);
  expect([config.proxy.threads, config.watchdog.standby_ms, config.proxy.warm_up]).toEqual([
    1,
    0,
    "never",
  ]);
  expect(memory.warning).toMatch(
    /may need \d+ MiB of memory, but its budget is 256 MiB.*more memory$/,
  );
});

test("explicit settings that cannot fit are kept, and the warning names them", () => {
  const { config, memory } = load('cache.bytes_max = "256MiB"\nproxy.threads = 8', 512);
  expect([config.cache.bytes_max, config.proxy.threads]).toEqual([256 * MIB, 8]);
  expect(memory?.warning).toMatch(/turn off proxy.threads or cache.bytes_max$/);
});

test("a cache that is turned off leaves its memory to the other defaults", () => {
  const [on, off] = [load("", 1_024), load("cache.bytes_max = 0", 1_024)];
  expect(off.config.cache.bytes_max).toBe(0);
  expect(off.config.proxy.buffers_bytes_max).toBeGreaterThan(on.config.proxy.buffers_bytes_max);
});

test("a very high connection limit lowers no default on a large host", () => {
  const { config, memory } = load("proxy.connections_max = 10000000\nproxy.threads = 4", 16_384);
  expect(config.proxy.connections_max).toBe(10_000_000);
  expect(memory).toMatchObject({
    lowered: [],
    warning: expect.stringContaining("proxy.connections_max"),
  });
});

test("proxy.memory_budget_bytes replaces the limit, with a warning if it is higher", () => {
  const budget = 'proxy.memory_budget_bytes = "1GiB"\nproxy.threads = 0';
  const [below, above] = [load(budget, 8_192), load(budget, 512)];
  for (const { config } of [below, above])
    expect(sizesOf(config)).toEqual(sizesOf(load("", 1_024).config));
  expect(below.memory?.warning).toBeNull();
  expect(above.memory?.warning).toContain("but the memory limit is 512 MiB");
});

test("a reload from a shell with more memory keeps the defaults of the service", () => {
  const { config, memory } = load("", 512);
  const plan = planReload({
    config,
    memoryLimitBytes: memory?.limitBytes,
    file,
    mode: "edge",
    overrides: [],
    stateFolder: folder,
  });
  expect(plan).toMatchObject({ applied: [], needsRestart: [] });
});

test("a reload keeps the thread count of an earlier release, whatever the budget", () => {
  const { config } = load("proxy.threads = 16", 65_536);
  writeFileSync(file, 'proxy.memory_budget_bytes = "512MiB"');
  const plan = planReload({ config, file, mode: "edge", overrides: [], stateFolder: folder });
  expect(plan.loaded.config.proxy.threads).toBe(16);
  expect(plan.loaded.memory?.warning).toContain("turn off proxy.threads");
  expect(plan.applied.map(({ key }) => key)).toContain("cache.bytes_max");
  expect(plan.needsRestart).toEqual([]);
});

function usualConfig(cores: number): PatinaConfig {
  const tls = { addr: "0.0.0.0:443", certificates: [{ cert_file: "a", key_file: "b" }] };
  return configFile.parse({ proxy: { threads: cores, tls } });
}

function defaultsOn(cores: number, limitMiB: number) {
  return withMemoryBudget(usualConfig(cores), { limitBytes: limitMiB * MIB, isSet: () => false });
}

function load(text: string, limitMiB: number) {
  writeFileSync(file, text);
  return loadConfig({ file, memoryLimitBytes: limitMiB * MIB });
}

function sizesOf({ proxy, cache }: PatinaConfig): number[] {
  const { threads, connections_max, buffers_bytes_max, http2_window_bytes_max } = proxy;
  return [threads, connections_max, buffers_bytes_max, http2_window_bytes_max, cache.bytes_max];
}

function totalOf({ uses }: MemoryBudget): number {
  return uses.reduce((sum, { bytes }) => sum + bytes, 0);
}
