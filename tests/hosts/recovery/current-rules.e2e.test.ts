/** Tests that no process of a real edge serves an app that the edge has already closed. */
import { Agent, get, type IncomingMessage } from "node:http";
import { once } from "node:events";
import { text as readText } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

test("a new access rule is saved without the timer, and applies in a draining process and after a crash", async () => {
  const NEVER_MS = 600_000;
  const proxy = { table_save_ms: NEVER_MS, drain_timeout_ms: NEVER_MS, idle_timeout_ms: NEVER_MS };
  const cluster = await Cluster.create([
    { name: "edge", kind: "edge", config: { proxy, log: { level: "debug" } } },
  ]);
  onTestFinished(() => cluster.close());
  await cluster.start("edge");
  const edge = cluster.host("edge");
  await edge.publish("wiki.test", await cluster.startMachine("wiki"));
  await edge.routes("wiki.test", "wiki");
  const agent = new Agent({ keepAlive: true });
  onTestFinished(() => agent.destroy());
  const visit = async () => {
    const request = get({
      port: edge.httpPort,
      host: edge.ip,
      agent,
      headers: { host: "wiki.test" },
    });
    const [response] = (await once(request, "response")) as [IncomingMessage];
    await readText(response);
    return { status: response.statusCode, isKept: request.reusedSocket };
  };
  await visit();

  expect(await callPatina(["upgrade", "--config", edge.configFile])).toMatchObject({ code: 0 });
  const pid = Number(edge.log.findLast(({ event }) => event === "edge-ready")?.["pid"]);
  await closeAndAwaitFollower(edge);
  expect(await visit()).toEqual({ status: 403, isKept: true });

  process.kill(pid, "SIGKILL");
  await edge.logged("edge-bounced");
  expect(await edge.request("wiki.test")).toMatchObject({ status: 403 });
});

// Runs only in the full suite, because the standby starts to serve after half of a long stall budget.
test.runIf(IS_FULL)(
  "a covering standby applies a new access rule, and follows the database once it is active",
  async () => {
    const config = {
      watchdog: { standby_ms: 1, allow_fault_injection: true },
      proxy: { threads: 1 },
      fault: { enabled: true, stall_path: "/stall" },
      log: { level: "debug" },
    };
    const cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
    onTestFinished(() => cluster.close());
    await cluster.start("edge");
    const edge = cluster.host("edge");
    await edge.publish("wiki.test", await cluster.startMachine("wiki"));
    await edge.routes("wiki.test", "wiki");
    await edge.logged("standby");
    const pid = edge.edgePid();
    const stalled = edge.request("wiki.test", "/stall").catch(() => "aborted");
    await edge.logged("covering");
    await edge.routes("wiki.test", "wiki");
    await closeAndAwaitFollower(edge);
    expect(await edge.request("wiki.test")).toMatchObject({ status: 403 });

    const from = edge.log.length;
    process.kill(pid, "SIGKILL");
    expect(await stalled).toBe("aborted");
    await edge.logged("table-saved", { from });
    expect(await edge.request("wiki.test")).toMatchObject({ status: 403 });
    await edge.put("/v1/apps/wiki", { name: "wiki", settings: {} });
    await edge.routes("wiki.test", "wiki");
  },
);

async function closeAndAwaitFollower(edge: TestHost): Promise<void> {
  await edge.put("/v1/apps/wiki", { name: "wiki", settings: { ip_allow: ["192.0.2.0/24"] } });
  await until("the other process has applied a save with the rule", () =>
    edge.log.some(({ event, apps }) => event === "table-followed" && apps === 1),
  );
}
