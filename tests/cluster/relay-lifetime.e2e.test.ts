/** Kills, freezes, upgrades and stops the processes of hosts whose apps are reached through the relay. */
import { appendFileSync } from "node:fs";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { metricsAddressOf } from "../../proxy/config/host-role.ts";
import { RelayHosts, WAIT_MS } from "../support/relay-hosts-fixture.ts";
import { send, until } from "../support/request-fixture.ts";

let hosts: RelayHosts;

beforeAll(async () => {
  hosts = await RelayHosts.create("worker", "restricted");
  const env = { PATINA__WATCHDOG__STEADY_MS: "2000" };
  await Promise.all([hosts.start("worker", { env }), hosts.start("restricted")]);
}, 120_000);

afterAll(() => hosts.close(), 120_000);

test.each(["worker", "restricted"])(
  "killing the agent of a %s host loses nothing",
  async (host) => {
    await expectNoLoss(host, async () => {
      const readyBefore = hosts.count(host, "edge-ready");
      process.kill(hosts.pidsOf(host, "edge-main")[0]!, "SIGKILL");
      await until(
        "a new agent is ready",
        () => hosts.count(host, "edge-ready") > readyBefore,
        WAIT_MS,
      );
    });
  },
);

test("a host that is down keeps serving its apps through its relay", async () => {
  await expectNoLoss("restricted", async () => {
    const { pid } = hosts.supervisor("restricted").child;
    const frozen = [pid!, ...hosts.pidsOf("restricted", "edge-main")];
    const resume = (): void => frozen.toReversed().forEach((one) => process.kill(one, "SIGCONT"));
    onTestFinished(resume);
    for (const one of frozen) process.kill(one, "SIGSTOP");
    const explain = () => hosts.platform.run("first", "explain", "restricted.test");
    await until(
      "the host is down",
      async () => /host\s+is\s+down/.test((await explain()).stdout),
      WAIT_MS,
    );
    // Each of these needs a new connection to the app.
    const streams = [];
    for (let count = 0; count < 8; count++) streams.push(await hosts.open("restricted", "/events"));
    for (const stream of streams) expect(await stream.finish()).toBe("start end");
    resume();
  });
});

test("a reload and an upgrade lose nothing, and the old relays exit when their streams end", async () => {
  await expectNoLoss("worker", async () => {
    appendFileSync(
      hosts.configFile("worker"),
      "\n[log]\nlevel = 'info'\n[watchdog]\njitter_ms = 100\n",
    );
    await hosts.platform.succeed("worker", "reload");
    await hosts.platform.succeed("worker", "upgrade");
    await until(
      "the old agents have exited",
      () => hosts.pidsOf("worker", "edge-main").length === 1,
      WAIT_MS,
    );
    expect(hosts.count("worker", "upgrade-done")).toBe(2);
    expect(hosts.pidsOf("worker", "relay-main").length).toBeGreaterThan(1);
  });
  await until(
    "one relay is left",
    () => hosts.pidsOf("worker", "relay-main").length === 1,
    WAIT_MS,
  );
});

test("a stalled relay is replaced, and the agent exports the metrics of its replacement", async () => {
  await hosts.serve("worker");
  const [agent] = hosts.pidsOf("worker", "edge-main");
  process.kill(hosts.pidsOf("worker", "relay-main")[0]!, "SIGSTOP");
  await until("the relay is killed", () => hosts.count("worker", "relay-thread-lost") > 0, WAIT_MS);
  expect(hosts.count("worker", "loop-stalled")).toBe(1);
  const { port } = splitHostPort(metricsAddressOf(hosts.platform.config("worker")));
  const opened = async (): Promise<number> =>
    Number(/^patina_relay_opened_total (\d+)/m.exec((await send(port, "/metrics")).text)?.[1]);
  const before = await opened();
  await until("the app is served", async () => (await hosts.request("worker")) === "ok", WAIT_MS);
  await until("the connection is counted", async () => (await opened()) > before, WAIT_MS);
  expect(hosts.pidsOf("worker", "edge-main")).toEqual([agent]);
});

test("a stopping host accepts requests while either relay has a download, and ends an event stream", async () => {
  await hosts.serve("worker");
  const earlierDownload = await hosts.open("worker", "/download");
  await hosts.platform.succeed("worker", "upgrade");
  const download = await hosts.open("worker", "/download");
  const chunked = await hosts.open("worker", "/chunked");
  const events = await hosts.open("worker", "/events");
  const stopTraffic = hosts.startTraffic("worker");
  const supervisor = hosts.supervisor("worker");
  supervisor.child.kill("SIGTERM");
  expect(await events.ended).toBe("cut");
  expect(await download.finish()).toBe("start end");
  expect(await chunked.finish()).toBe("start end");
  await until(
    "the agent has exited",
    () => hosts.pidsOf("worker", "edge-main").length === 0,
    WAIT_MS,
  );
  for (let count = 0; count < 100; count += 1) expect(await hosts.request("worker")).toBe("ok");
  expect(await stopTraffic()).toEqual(["ok"]);
  expect(await earlierDownload.finish()).toBe("start end");
  expect((await supervisor.ending).code).toBe(0);
  expect(hosts.count("worker", "relay-drain-timeout")).toBe(0);
});

/** Keeps requests, a download, an event stream and a WebSocket running through `disturb`. */
async function expectNoLoss(host: string, disturb: () => Promise<void>): Promise<void> {
  await hosts.serve(host);
  const streams = [await hosts.open(host, "/download"), await hosts.open(host, "/events")];
  const webSocket = await hosts.openWebSocket(host);
  const stopTraffic = hosts.startTraffic(host);
  await disturb();
  for (const stream of streams) expect(await stream.finish()).toBe("start end");
  expect(await webSocket.isEchoed()).toBe(true);
  webSocket.close();
  expect(await stopTraffic()).toEqual(["ok"]);
}
