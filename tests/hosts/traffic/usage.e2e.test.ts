/** Tests that a real edge's usage totals stay exact while its threads and processes are replaced. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { UsagePage } from "#proxy/usage/usage-types.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { LIMIT_MS, until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const NEVER_MS = 86_400_000;

test.runIf(IS_FULL)(
  "totals survive an upgrade under load, a crashed thread and a restart (npm run test:full only)",
  async () => {
    const { cluster, edge, requests } = await startEdge(NEVER_MS);
    let sent = await requests();
    const expectTotal = () => expect.poll(requests, { timeout: LIMIT_MS }).toBe(sent);

    // This request keeps the old process draining while the new one serves.
    const slow = edge.request("one.test", "/slow");
    await until("the slow request is in flight", async () => {
      return (await edge.api("GET", "/v1/metrics/apps")).text.includes('flight{app="one"} 1');
    });
    const upgrade = callPatina(["upgrade", "--config", edge.configFile]);
    while (!edge.log.some(({ event }) => event === "upgrade-done")) sent += await send(edge, 5);
    await expectTotal();
    await edge.request("one.test", "/finish");
    await slow;
    sent += 2;
    expect(await upgrade).toMatchObject({ code: 0 });
    await expectTotal();

    sent += await send(edge, 20);
    await expectTotal();
    // This host has no app, so the request that is lost with the thread counts for none.
    await until("the second thread has crashed", async () => {
      const [result] = await Promise.allSettled([edge.request("unknown.test", "/crash")]);
      return result.status === "rejected";
    });
    await edge.logged("data-plane-replaced");
    sent += await send(edge, 20);
    await expectTotal();

    edge.signal("SIGTERM");
    await edge.ending();
    await cluster.start("edge");
    await expectTotal();
  },
);

test.runIf(IS_FULL)(
  "the usage of the last periodic save survives SIGKILL (npm run test:full only)",
  async () => {
    const { edge, requests } = await startEdge(100);
    const sent = (await requests()) + (await send(edge, 10));
    const directory = join(edge.folder, "state/usage");
    await until("all requests are saved", () => {
      const texts = readdirSync(directory).map((name) => readFileSync(join(directory, name)));
      const entries = [...texts.join("").matchAll(/^\["one",(\d+),.*\]\n/gm)];
      const isRenamed = readdirSync(directory).every((name) => name.endsWith(".jsonl"));
      return isRenamed && entries.reduce((sum, [, count]) => sum + Number(count), 0) === sent;
    });
    const from = edge.log.length;
    process.kill(edge.edgePid(), "SIGKILL");
    await edge.logged("replica-started", { from });
    expect(await requests()).toBe(sent);
  },
);

async function startEdge(saveIntervalMs: number) {
  const config = {
    usage: { save_interval_ms: saveIntervalMs },
    proxy: { threads: 2, drain_timeout_ms: 600_000, response_timeout_ms: 600_000 },
    fault: { enabled: true, crash_path: "/crash", loop: "data-plane-1" },
    watchdog: { allow_fault_injection: true, replace_ms: 60_000 },
  };
  const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  onTestFinished(() => cluster.close());
  const edge = cluster.host("edge");
  await cluster.start("edge");
  await edge.logged("replica-started");
  await edge.publish("one.test", await cluster.startMachine("one"));
  await edge.routes("one.test", "one");
  // A thread counts a request just after it has sent the response.
  await until("no request is in flight", async () => {
    return (await edge.api("GET", "/v1/metrics/apps")).text.includes('flight{app="one"} 0');
  });
  const requests = async (): Promise<number> => {
    const page = JSON.parse((await edge.api("GET", "/v1/usage")).text) as UsagePage;
    return page.usage[0]?.requests ?? 0;
  };
  return { cluster, edge, requests };
}

async function send(edge: TestHost, count: number): Promise<number> {
  for (let sent = 0; sent < count; sent++)
    expect((await edge.request("one.test")).text).toBe("one");
  return count;
}
