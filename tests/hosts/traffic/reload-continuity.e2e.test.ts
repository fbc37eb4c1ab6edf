/** Tests that load balancers and waiting requests do not notice when an upgrade replaces the edge process. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { Agent, get as httpGet } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestClient } from "#proxy/testing/test-client.ts";
import { HookedMachines } from "../../support/autostart-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const machines = new HookedMachines();
let cluster: Cluster;
let edge: TestHost;

beforeAll(async () => {
  const config = { autostart: machines.config, proxy: { threads: 2, drain_timeout_ms: 120_000 } };
  cluster = await Cluster.create([{ name: "edge", kind: "edge", config }]);
  edge = cluster.host("edge");
  edge.start();
  await edge.ready();
});
afterAll(async () => {
  await cluster.close();
  machines[Symbol.dispose]();
});

test("probes on new and kept-alive connections get 200 throughout a failed and a successful upgrade", async () => {
  const outcomes = new Set<unknown>();
  let isOver = false;
  const probers = ["/readyz", "/healthz"].flatMap((path) =>
    [true, false].map(async (keepAlive) => {
      const agent = new Agent({ keepAlive });
      for (; !isOver; await sleep(2)) outcomes.add(await probe(path, agent));
      agent.destroy();
    }),
  );
  const config = readFileSync(edge.configFile, "utf8");
  writeFileSync(edge.configFile, config.replace('"server.key"', '"none.key"'));
  const failed = await patina("upgrade");
  writeFileSync(edge.configFile, config);
  expect(failed.stderr).toContain("while it was taking over");
  await edge.logged("resumed");
  await oldProcessExit(await upgrade());
  isOver = true;
  await Promise.all(probers);
  expect([...outcomes]).toEqual([200]);
});

test("requests in the old process wait for machines and start them, and autostop waits for those requests", async () => {
  const booting = await machines.create("booting");
  await publish("booting", { ...booting, state: "starting" });
  await publish("asleep", await machines.create("asleep"), { auto_stop_after_ms: "1s" });
  await publish("broken", await machines.create("broken", { isBroken: true }));
  const [waiting, open, failing] = [await client(), await client(), await client()];
  waiting.write("POST / HTTP/1.1\r\nHost: booting.test\r\nContent-Length: 1\r\n\r\nx");
  const pid = await upgrade();

  open.write("GET /open HTTP/1.1\r\nHost: asleep.test\r\n\r\n");
  await until("the machine has started", async () => (await stateOf("asleep")) === "started");
  failing.write("GET / HTTP/1.1\r\nHost: broken.test\r\n\r\n");
  expect((await failing.response()).headers.get("patina-error")).toBe("ROUTE_NO_MACHINE");
  // The platform finishes the start, with an address that the old process has never seen.
  const { text } = await edge.api("GET", "/v1/machines/asleep");
  const { services } = JSON.parse(text) as typeof booting;
  const moved = services.map(({ name, address }) => ({ name, address }));
  await edge.put("/v1/machines/booting", { ...booting, state: "started", services: moved });
  expect((await waiting.response()).status).toBe(200);

  // Nothing signals that a stop does not happen. This is three times `auto_stop_after_ms`.
  await sleep(3_000);
  expect(machines.hooksOf("asleep")).toEqual(["start"]);
  for (const { socket } of [waiting, open, failing]) socket.resetAndDestroy();
  await oldProcessExit(pid);
  await until("the machine has stopped", async () => (await stateOf("asleep")) === "stopped");
});

test("patina status reports a supervisor of another build, or one that records no build", async () => {
  expect((await patina("status")).stdout).not.toContain("OUTDATED");
  const file = join(edge.folder, "state", "supervisor.json");
  const record = JSON.parse(readFileSync(file, "utf8")) as object;
  writeFileSync(file, JSON.stringify({ ...record, version: "0.0.1" }));
  expect((await patina("status")).stdout).toMatch(
    /^OUTDATED .* different build \(0\.0\.1\).*restart/m,
  );
  rmSync(file);
  expect(JSON.parse((await patina("status", "--json")).stdout)).toMatchObject({
    supervisor: { version: null, isOutdated: true },
  });
});

function patina(...words: readonly string[]): ReturnType<typeof callPatina> {
  return callPatina([...words, "--config", edge.configFile]);
}

/** Returns the new process's PID. */
async function upgrade(): Promise<number> {
  const { code, stdout, stderr } = await patina("upgrade");
  expect(code, stderr).toBe(0);
  return Number(/pid (\d+)/.exec(stdout)?.[1]);
}

async function oldProcessExit(newPid: number): Promise<void> {
  await until("the old process has exited", () => edge.edgePid() === newPid);
}

/** Resolves with the status, or with the error's message. */
function probe(path: string, agent: Agent): Promise<unknown> {
  return new Promise((resolve) => {
    httpGet({ host: edge.ip, port: edge.metricsPort, path, agent }, (response) => {
      response.on("close", () => resolve(response.complete && response.statusCode)).resume();
    }).on("error", ({ message }) => resolve(message));
  });
}

async function publish(app: string, machine: object, more: object = {}): Promise<void> {
  const settings = { auto_start_machines: true, wake_timeout_ms: "2m", ...more };
  await edge.put(`/v1/apps/${app}`, { name: app, settings });
  await edge.put(`/v1/machines/${app}`, machine);
  const { headers } = await edge.api("PUT", `/v1/hostnames/${app}.test`, { app });
  await edge.api("GET", `/v1/wait?version=${String(headers["patina-version"])}`);
}

/** Opens a connection that the current process has accepted. */
async function client(): Promise<TestClient> {
  const opened = new TestClient(connect(edge.httpPort, edge.ip));
  opened.write("GET / HTTP/1.1\r\nHost: unknown.test\r\n\r\n");
  await opened.response();
  return opened;
}

async function stateOf(id: string): Promise<string> {
  return (JSON.parse((await edge.api("GET", `/v1/machines/${id}`)).text) as { state: string })
    .state;
}
