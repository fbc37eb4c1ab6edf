/** Guards the memory and CPU time of idle secure hosts with a site each, by their threads, modules and wake-ups. */
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import { sleepsByThread, threadsOf } from "#bench/proxy/process-tree.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { startHost, writeSites } from "../../peers/sources/sites-fixture.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import type { PatinaProcess } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const hosts = new Map<string, PatinaProcess>();
let platform: Platform;

beforeAll(async () => {
  platform = await Platform.create(...(await freePortFlags()));
  await platform.stopSigner("first");
  await start("first", "run");
  await platform.addOnFreePorts("worker");
  await start("worker", "agent");
  for (const host of hosts.keys()) await publishSite(host, `${host}-site`);
});

afterAll(async () => {
  await Promise.all(hosts.values().map((host) => host.end()));
  await platform[Symbol.asyncDispose]();
});

test.each([
  ["agent", "worker", ["log", "replica", "store", "watchdog"]],
  ["edge", "first", ["certificates", "log", "replica", "store", "table", "watchdog"]],
])("an idle secure %s has only its permanent worker threads", async (_, host, expected) => {
  await expect.poll(() => workerNames(host), { timeout: 120_000 }).toEqual(expected);
});

test.each([
  ["Node's fetch", "internal/deps/undici/", []],
  ["the X.509 library", "node_modules/@peculiar/", []],
  ["the YAML parser", "node_modules/yaml/", ["files"]],
  ["the schemas of documents", "documents/documents.ts", ["files"]],
  ["the dashboard's schemas", "view-schemas.ts", []],
  ["zod", "node_modules/zod/", ["files", "replica"]],
])("an idle agent has loaded %s only where it is used", (_, module, expected) => {
  const directory = platform.path("worker", "modules");
  const threads = readdirSync(directory).filter((name) => name !== "cli");
  expect(threads).toEqual(expect.arrayContaining(["main", "edge-main", "relay-main", "replica"]));
  const users = threads.filter((name) => readFileSync(join(directory, name)).includes(module));
  expect(users).toEqual(expected);
});

test.each([
  ["agent", "worker", 90],
  ["edge", "first", 110],
])("an idle %s (%s) wakes up fewer than %d times per second", async (_, host, wakeUpsMax) => {
  // Load can only delay timers. Other work spoils some samples, so one quiet sample is enough.
  const sample = () => wakeUpsPerSecond(hosts.get(host)!.child.pid!);
  await expect.poll(sample, { timeout: 120_000 }).toBeLessThan(wakeUpsMax);
});

test("an idle agent publishes a new site", async () => {
  await until("the file source is idle", () => !workerNames("worker").includes("files"));
  await expect(publishSite("worker", "later")).resolves.toBeUndefined();
});

async function start(host: string, command: "run" | "agent"): Promise<void> {
  const env = {
    MODULE_RECORDS: platform.path(host, "modules"),
    NODE_OPTIONS: `--import=${new URL("record-modules.ts", import.meta.url).href}`,
  };
  mkdirSync(env.MODULE_RECORDS);
  const onStart = (patina: PatinaProcess): void => void hosts.set(host, patina);
  await startHost(platform, [host, command], onStart, command === "agent" ? env : {});
}

async function publishSite(host: string, name: string): Promise<void> {
  const backend = `localhost:${(await freePorts(1))[0]}`;
  const sites = [{ hostnames: `${name}.test`, backends: backend, tls: "off" }];
  writeSites(platform, [host, `${name}.yaml`], JSON.stringify({ sites }));
  await until(`${name} is published`, async () =>
    (await platform.succeed("first", "hostnames", "list")).includes(name),
  );
}

/** Returns the distinct names of a host's threads, except those of Node and quiche. */
function workerNames(host: string): string[] {
  const threads = threadsOf(hosts.get(host)!.child.pid!);
  const names = new Set(threads.map((path) => readFileSync(`${path}/comm`, "utf8").trim()));
  return [...names].filter((name) => !RUNTIME_THREAD.test(name)).toSorted();
}

/** Counts how often the threads of a process tree go to sleep, which excludes their preemptions. */
async function wakeUpsPerSecond(pid: number): Promise<number> {
  const startMs = performance.now();
  const before = sleepsByThread(pid);
  await sleep(2_000);
  const counts = [...sleepsByThread(pid)].map(([path, count]) => count - (before.get(path) ?? 0));
  return (1_000 * counts.reduce((sum, count) => sum + count, 0)) / (performance.now() - startMs);
}

const RUNTIME_THREAD = /^(?:node|libuv|tokio|iou-|DelayedTask|SignalInspector)/;
