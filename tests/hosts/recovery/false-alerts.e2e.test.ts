/**
 * Tests that an intentional exit of a thread or process never raises an alert, whenever it happens.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import type { LoopStatus } from "#watchdog/types.ts";
import { get, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

test("a standby process that is stopped before it has loaded a routing table exits without an alert", async () => {
  const { edge } = await createEdge({ standby_ms: "1ms" });
  edge.start();
  const pid = Number((await edge.logged("standby"))["pid"]);
  await until("the standby process has a table thread", () => threadNames(pid).includes("table"));
  process.kill(pid, "SIGTERM");
  expect(await edge.logged("standby-lost")).toMatchObject({ pid, exitCode: 0 });
  await edge.end();
  expect(errorsOf(edge)).toEqual([]);
});

test("the watchdog stops watching a store thread that exited because its database is unreadable", async () => {
  const { edge } = await createEdge({});
  writeFileSync(join(edge.folder, "global.db"), "no database".repeat(1_000));
  edge.start();
  await edge.logged("global-replica-lost");
  await until("the thread is not watched", async () => {
    return !(await loopOf(edge, "global-store")).isWatched;
  });
  expect((await loopOf(edge, "global-store")).beats).toBeGreaterThan(0);
});

test.runIf(IS_FULL)("an upgrade with a long request in flight raises no alert", async () => {
  const { cluster, edge } = await createEdge({ store_ms: 1_000 });
  await cluster.start("edge");
  await edge.publish("slow.test", await cluster.startMachine("slow"));
  await edge.routes("slow.test", "slow");
  const slow = edge.request("slow.test", "/slow");
  expect(await callPatina(["upgrade", "--config", edge.configFile])).toMatchObject({ code: 0 });
  // An event loop sends ten heartbeats a second, so 30 heartbeats take three times the stall
  // timeout of the closed stores' threads.
  const { beats } = await loopOf(edge, "main");
  await until(
    "the stores' watchdog budget has passed three times",
    async () => (await loopOf(edge, "main")).beats > beats + 30,
  );
  await edge.request("slow.test", "/finish");
  expect(await slow).toMatchObject({ status: 200 });
  expect(errorsOf(edge)).toEqual([]);
});

test.runIf(IS_FULL)("SIGTERM at any point of startup stops the edge with exit code 0", async () => {
  const { edge } = await createEdge({});
  for (let delayMs = 0, wasReady = false; !wasReady; delayMs += 100 + delayMs / 8) {
    const from = edge.log.length;
    edge.start();
    await until("the edge process exists", () => edge.childPid() !== null);
    // The delay determines which point of startup is interrupted.
    await setTimeout(delayMs);
    wasReady = edge.log.slice(from).some(({ event }) => event === "edge-ready");
    edge.signal("SIGTERM");
    const { code } = await edge.ending();
    expect({ delayMs, code, errors: errorsOf(edge) }).toEqual({ delayMs, code: 0, errors: [] });
  }
});

async function createEdge(watchdog: Readonly<Record<string, number | string>>) {
  const [{ section: global } = { section: {} }] = await globalListeners(1);
  const config = { global, watchdog };
  const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  onTestFinished(() => cluster.close());
  return { cluster, edge: cluster.host("edge") };
}

function errorsOf(edge: TestHost): unknown[] {
  return edge.log.filter((line) => line["level"] === "error" || line.event === "text");
}

async function loopOf(edge: TestHost, name: string): Promise<LoopStatus> {
  const { text } = await get(edge.metricsPort, "/healthz");
  const loop = (JSON.parse(text) as { loops: LoopStatus[] }).loops.find((one) => one.name === name);
  if (loop === undefined) throw new Error(`/healthz has no loop named ${name}`);
  return loop;
}

function threadNames(pid: number): string[] {
  const tasks = `/proc/${pid}/task`;
  return readdirSync(tasks).map((id) => readFileSync(join(tasks, id, "comm"), "utf8").trim());
}
