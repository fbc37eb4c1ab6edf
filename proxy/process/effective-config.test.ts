import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { STARTUP_FLAGS } from "./v8-flags.ts";
import { helperThreadsFlag } from "../threads/data-plane-heap.ts";
import { effectiveSourceOf } from "#cli/commands/run/effective-source.ts";
import { loadConfig } from "#cli/config/config-file.ts";
import { readSupervisorConfig } from "#watchdog/supervisor/supervisor-config.ts";
import { readEffectiveConfig, writeEffectiveConfig } from "./effective-config.ts";
import type { Mode } from "../config/host-role.ts";

const ROOT = join(import.meta.dirname, "../..");

let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-effective-"));
});

afterEach(() => rmSync(folder, { recursive: true, force: true }));

test("an unchanged effective config is not rewritten, so that startup works on a full disk", () => {
  const path = freeze("agent");
  const { ino } = statSync(path);
  expect(freeze("agent")).toBe(path);
  expect(statSync(path).ino).toBe(ino);
  freeze("agent", { node: "another" });
  expect(statSync(path).ino).not.toBe(ino);
  expect(readEffectiveConfig(path).config.replica.node).toBe("another");
  expect(readdirSync(join(folder, "state"))).toEqual(["effective-config.json"]);
});

test("the error for a damaged effective config does not quote the secrets in it", () => {
  const path = join(folder, "effective-config.json");
  writeFileSync(path, '{"bearer-token":SECRET}');
  expect(() => readEffectiveConfig(path)).toThrow(/^the content is not valid JSON$/);
  const error = `cannot read the effective config ${path}: the content is not valid JSON`;
  expect(readSupervisorConfig(path)).toEqual({ ok: false, error });
});

test("an edge gets one malloc arena more than it has data-plane threads, an agent gets two arenas, and both get a small V8 young generation", () => {
  const started = (mode: Mode): unknown[] => {
    const { env, nodeFlags } = readEffectiveConfig(freeze(mode)).supervisor;
    return [env?.["MALLOC_ARENA_MAX"], nodeFlags];
  };
  const common = [...STARTUP_FLAGS, helperThreadsFlag(availableParallelism())];
  const arenas = process.env["MALLOC_ARENA_MAX"] ?? "2";
  expect(started("agent")).toEqual([arenas, ["--max-semi-space-size=1", ...common]]);
  expect(started("edge")).toEqual([
    process.env["MALLOC_ARENA_MAX"] ?? "3",
    ["--max-semi-space-size=4", "--no-parallel-scavenge", ...common],
  ]);
});

test.each(["edge", "agent"] as const)(
  "an %s starts without V8's memory reducer only if the addon can shrink its heaps",
  (mode) => {
    const flagsOf = (hasAddon: boolean) =>
      readEffectiveConfig(freeze(mode, { hasAddon })).supervisor.nodeFlags;
    expect(flagsOf(true)).toContain("--no-memory-reducer");
    expect(flagsOf(false)).not.toContain("--no-memory-reducer");
  },
);

test("an edge keeps the operator's glibc settings, which follow its own and so override them", () => {
  const tunablesWith = (value: string | undefined): string | undefined => {
    vi.stubEnv("GLIBC_TUNABLES", value);
    onTestFinished(() => void vi.unstubAllEnvs());
    return readEffectiveConfig(freeze("edge")).supervisor.env?.["GLIBC_TUNABLES"];
  };
  const own = "glibc.malloc.tcache_count=20:glibc.malloc.mxfast=0";
  expect(tunablesWith(undefined)).toBe(own);
  expect(tunablesWith("glibc.malloc.mxfast=64")).toBe(`${own}:glibc.malloc.mxfast=64`);
});

test("an edge has fewer V8 helper threads than cores, but at least one and at most four", () => {
  const flags = [1, 2, 4, 64].map((cores) => helperThreadsFlag(cores));
  expect(flags).toEqual([1, 1, 3, 4].map((threads) => `--v8-pool-size=${threads}`));
});

test("a replaced relay drains for an hour, unless proxy.drain_timeout_ms is set, even to its default", () => {
  const retireLimitMs = (...overrides: { key: string; value: unknown; source: string }[]) => {
    const loaded = loadConfig({ file: join(ROOT, "docs/examples/worker.toml"), overrides });
    const config = {
      ...loaded.config,
      db: { ...loaded.config.db, path: join(folder, "patina.db") },
      relay: { ...loaded.config.relay, mode: "on" as const },
    };
    const path = writeEffectiveConfig({
      ...effectiveSourceOf({ ...loaded, config }),
      mode: "agent",
      stateFolder: join(folder, "state"),
    });
    return readEffectiveConfig(path).supervisor.relay?.retireLimitMs;
  };
  expect(retireLimitMs()).toBe(3_600_000);
  expect(retireLimitMs({ key: "proxy.drain_timeout_ms", value: 30_000, source: "--set" })).toBe(
    30_000,
  );
});

function freeze(mode: Mode, { node = "host", hasAddon = false } = {}): string {
  const { config, file, hash } = loadConfig({ file: join(ROOT, "docs/examples/worker.toml") });
  return writeEffectiveConfig({
    mode,
    config: {
      ...config,
      db: { ...config.db, path: join(folder, "patina.db") },
      replica: { ...config.replica, node },
    },
    file,
    hash,
    stateFolder: join(folder, "state"),
    extensionPath: "/nowhere",
    deadlinePath: "/nowhere",
    ...(hasAddon && { addonPath: "/nowhere" }),
  });
}
