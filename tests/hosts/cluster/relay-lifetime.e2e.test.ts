/** Kills, freezes, upgrades and stops the processes of hosts whose apps are reached through the relay. */
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { stateFolderOf } from "#cli/config/config-file.ts";
import { metricsAddressOf } from "#proxy/config/host-role.ts";
import { listHostSessions } from "#proxy/relay/outbound/hub-client.ts";
import { RelayHosts, WAIT_MS } from "../../support/relay-hosts-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

let hosts: RelayHosts;

beforeAll(async () => {
  hosts = await RelayHosts.create("worker", "restricted", "outbound");
  const env = { PATINA__WATCHDOG__STEADY_MS: "2000" };
  await Promise.all([
    hosts.start("worker", { env }),
    hosts.start("restricted"),
    hosts.start("outbound"),
  ]);
}, 120_000);

afterAll(() => hosts.close(), 120_000);

test.each(["worker", "restricted", "outbound"])(
  "killing the agent of the %s host loses nothing",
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
    await expectLogged("worker", "upgrade-done", 2);
    expect(hosts.pidsOf("worker", "relay-main").length).toBeGreaterThan(1);
  });
  await untilOneRelay("worker");
});

test("a stalled relay is replaced, and the agent exports the metrics of its replacement", async () => {
  await hosts.serve("worker");
  const [agent] = hosts.pidsOf("worker", "edge-main");
  process.kill(hosts.pidsOf("worker", "relay-main")[0]!, "SIGSTOP");
  await expectLogged("worker", "relay-thread-lost", 1);
  await expectLogged("worker", "loop-stalled", 1);
  const { port } = splitHostPort(metricsAddressOf(hosts.platform.config("worker")));
  const opened = async (): Promise<number> =>
    Number(/^patina_relay_opened_total (\d+)/m.exec((await send(port, "/metrics")).text)?.[1]);
  const before = await opened();
  await until("the app is served", async () => (await hosts.request("worker")) === "ok", WAIT_MS);
  await until("the connection is counted", async () => (await opened()) > before, WAIT_MS);
  expect(hosts.pidsOf("worker", "edge-main")).toEqual([agent]);
});

test("a stopping host accepts and finishes requests while either relay has a download, and ends an event stream", async () => {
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
  const lateDownload = await hosts.open("worker", "/download");
  expect(await earlierDownload.finish()).toBe("start end");
  // The edge fails a request only when the port has been closed for five seconds.
  await until("the port is closed", async () => (await hosts.request("worker")) !== "ok", WAIT_MS);
  expect(await lateDownload.finish()).toBe("start end");
  expect((await supervisor.ending).code).toBe(0);
  expect(hosts.count("worker", "relay-drain-timeout")).toBe(0);
});

test("an outbound-only host serves an HTTP/2 app, which explain and relay check reach", async () => {
  const app = createServer(({ httpVersion }, response) => response.end(httpVersion));
  await once(app.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void app.close());
  const address = `127.0.0.1:${(app.address() as AddressInfo).port}`;
  const services = [{ name: "web", address, protocol: "h2c" }];
  await hosts.put("first", "hostnames/outbound.test", { app: "outbound" });
  await hosts.put("outbound", "machines/outbound", { app: "outbound", state: "started", services });
  await expect.poll(() => hosts.request("outbound"), { timeout: WAIT_MS }).toBe("2.0");
  const { stdout } = await hosts.platform.run(
    "first",
    "explain",
    "http://outbound.test",
    "--probe",
  );
  expect(stdout).toMatch(/session\s+from\s+127.*accepts\s+connections/s);
  expect((await hosts.platform.run("first", "relay", "check")).stdout).toMatch(
    /outbound-only +ready/,
  );
});

test("upgrading an outbound-only host loses nothing", async () => {
  await expectNoLoss("outbound", async () => {
    await hosts.platform.succeed("outbound", "upgrade");
    await until("the new relay is connected", async () => (await countSessions()) === 2, WAIT_MS);
  });
  await untilOneRelay("outbound");
});

test("upgrading an edge loses no request to an outbound-only host", async () => {
  await hosts.serve("outbound");
  const download = await hosts.open("outbound", "/download");
  const stopTraffic = hosts.startTraffic("outbound");
  await hosts.platform.succeed("first", "upgrade");
  expect(await download.finish()).toBe("start end");
  await untilOneRelay("first");
  expect(await stopTraffic()).toEqual(["ok"]);
});

test("an edge reaches an outbound-only host again after its process or its relay is killed", async () => {
  await hosts.serve("outbound");
  for (const entry of ["edge-main", "relay-main"] as const) {
    const [pid = NaN] = hosts.pidsOf("first", entry);
    process.kill(pid, "SIGKILL");
    await until("the process has exited", () => !hosts.pidsOf("first", entry).includes(pid));
    await expect.poll(() => hosts.request("outbound"), { timeout: WAIT_MS }).toBe("ok");
  }
});

test("removing an outbound-only host closes its session", async () => {
  await hosts.serve("outbound");
  const download = await hosts.open("outbound", "/download");
  await hosts.platform.succeed("first", "hosts", "remove", "outbound");
  expect(await download.ended).toBe("cut");
  expect(await countSessions()).toBe(0);
});

async function countSessions(): Promise<number> {
  const [report] = await listHostSessions(stateFolderOf(hosts.platform.config("first")));
  return report?.sessions ?? 0;
}

/** The supervisor writes its log on another thread, so a line can arrive after the effect that it reports. */
async function expectLogged(host: string, event: string, count: number): Promise<void> {
  await expect.poll(() => hosts.count(host, event), { timeout: WAIT_MS }).toBe(count);
}

async function untilOneRelay(host: string): Promise<void> {
  await until("one relay is left", () => hosts.pidsOf(host, "relay-main").length === 1, WAIT_MS);
}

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
