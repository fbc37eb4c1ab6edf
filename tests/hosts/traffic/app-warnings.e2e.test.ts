/** Tests the warnings about dead backends and about slow or hung apps, with default settings and real hosts behind the relay. */
import { once } from "node:events";
import { createServer, type RequestListener, type Server } from "node:http";
import { type AddressInfo, connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";
import { RelayHosts, WAIT_MS } from "../../support/relay-hosts-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

/** Long enough that a loaded computer does not multiply it. */
const USUAL_MS = 60;
let hosts: RelayHosts;
let edgePort = 0;
const servers: Server[] = [];

beforeAll(async () => {
  hosts = await RelayHosts.create("worker", "outbound");
  await Promise.all([hosts.start("worker"), hosts.start("outbound")]);
  edgePort = splitHostPort(hosts.platform.config("first").proxy.http).port;
}, 120_000);

afterAll(async () => {
  for (const server of servers) server.close().closeAllConnections();
  await hosts.close();
}, 120_000);

test.concurrent.each(["first", "worker", "outbound"])(
  "one of two backends on the host %s is a warning while it is dead, although no request fails",
  async (app) => {
    const [, dead] = (await publish(app, app, [respondAfter(0), respondAfter(0)])) as [
      Server,
      Server,
    ];
    const { port } = dead.address() as AddressInfo;
    dead.close().closeAllConnections();
    await once(dead, "close");
    await until(
      "the overview has a warning",
      async () => (await request(app)).status === 200 && (await problemsOf(app)).length > 0,
      WAIT_MS,
    );
    const message = expect.stringContaining(`127.0.0.1:${port} on ${app} does not accept`);
    expect(await problemsOf(app)).toMatchObject([
      { code: "backend-failing", severity: "warning", message },
    ]);
    expect((await hosts.platform.run("first", "status")).stdout).toMatch(/^BACKEND /m);

    // The warning must end without another request.
    await once(dead.listen(port, "127.0.0.1"), "listening");
    await until("the warning has ended", async () => (await problemsOf(app)).length === 0, WAIT_MS);
    const { text } = await hosts.platform.callApi("first", "GET", "/v1/search?unhealthy=true");
    expect(JSON.parse(text).apps).not.toContainEqual(expect.objectContaining({ id: app }));
  },
);

test.concurrent("only the app that has become ten times slower is a warning, until it recovers", async () => {
  const delays = { slow: USUAL_MS, other: 0 };
  const apps: Record<string, RequestListener> = {
    slow: (_request, response) => void setTimeout(() => response.end(), delays.slow),
    poll: (_request, response) =>
      void setTimeout(() => response.end(), USUAL_MS + delays.other * 6),
    download(_request, response) {
      setTimeout(() => response.write("start"), USUAL_MS);
      setTimeout(() => response.end(), USUAL_MS + delays.other);
    },
    events(_request, response) {
      response.writeHead(200, { "content-type": "text/event-stream" }).flushHeaders();
      setTimeout(() => response.end("data: 1\n\n"), USUAL_MS + delays.other);
    },
  };
  for (const [app, listener] of Object.entries(apps)) await publish("worker", app, [listener]);
  const visitAll = (rounds: number, isDone = () => false) =>
    Object.keys(apps).flatMap((app) =>
      Array.from({ length: 6 }, async () => {
        for (let round = 0; round < rounds && !isDone(); round++, await sleep(100))
          await request(app);
      }),
    );
  await Promise.all(visitAll(25));

  Object.assign(delays, { slow: 10 * USUAL_MS, other: 10 * USUAL_MS });
  let isDone = false;
  const visitors = visitAll(Infinity, () => isDone);
  const slowApps = async () => (await overview()).filter(({ code }) => code === "app-slow");
  try {
    await until("an app is slow", async () => (await slowApps()).length > 0, WAIT_MS);
    expect((await hosts.platform.run("first", "status")).stdout).toMatch(/^SLOW +the app slow /m);
    // The long polls need this time for the number of responses that would raise a warning.
    await sleep(6_000);
    expect(await slowApps()).toMatchObject([{ app: "slow", severity: "warning" }]);
    delays.slow = USUAL_MS;
    await until("no app is slow", async () => (await slowApps()).length === 0, WAIT_MS);
  } finally {
    isDone = true;
    await Promise.all(visitors);
  }
}, 180_000);

test.concurrent("an app that hangs is listed until it responds, but one whose visitor aborts requests is not", async () => {
  let isHung = false;
  const apps: Record<string, RequestListener> = {
    hung: (_request, response) => void (isHung || response.end()),
    // The visitor aborts a long poll of a usually fast page, or a page that is always slow.
    polled: ({ url }, response) => void (url?.includes("wait") || response.end()),
    report: ({ url }, response) => void (url === "/report" || response.end()),
  };
  const paths: Record<string, string> = { hung: "/", polled: "/?wait", report: "/report" };
  for (const [app, listener] of Object.entries(apps)) {
    await publish("first", app, [listener]);
    for (let at = 0; at < 10; at++) await request(app);
  }
  isHung = true;
  const visitors = setInterval(() => {
    for (const [app, path] of Object.entries(paths)) abandon(app, path);
  }, 500);
  const failing = async () =>
    (await overview()).find(({ code }) => code === "app-failing")?.message ?? "";
  try {
    await until("the app is failing", async () => (await failing()).includes("hung"), WAIT_MS);
    const { stdout } = await hosts.platform.run("first", "explain", "http://hung.test/");
    expect(stdout).toMatch(/FAILED +requests +no response from hung-0/);
    const detail = await hosts.platform.callApi("first", "GET", "/v1/apps/hung/detail");
    expect(detail.text).toContain("received no response");
    // The other apps would be confirmed within one more period of the sampler.
    await sleep(3_000);
    expect(await failing()).toMatch(/for the app hung \(no response from hung-0\)/);
  } finally {
    clearInterval(visitors);
  }
  isHung = false;
  const hasRecovered = async () =>
    (await request("hung")).status === 200 && (await failing()) === "";
  await until("the app has recovered", hasRecovered, WAIT_MS);
}, 180_000);

/** Sends a request, and disconnects after two seconds. */
function abandon(app: string, path: string): void {
  const socket = connect(edgePort, "127.0.0.1");
  socket.write(`GET ${path} HTTP/1.1\r\nhost: ${app}.test\r\n\r\n`);
  setTimeout(() => socket.resetAndDestroy(), 2_000);
}

/** Publishes one machine without a check for each listener, and waits until all have served a request. */
async function publish(host: string, app: string, all: RequestListener[]): Promise<Server[]> {
  const started = all.map((listener) => createServer(listener).listen(0, "127.0.0.1"));
  servers.push(...started);
  await Promise.all(started.map((server) => once(server, "listening")));
  const used = new Set<Server>();
  await hosts.put("first", `hostnames/${app}.test`, { app });
  for (const [at, server] of started.entries()) {
    server.once("request", () => used.add(server));
    const services = [
      { name: "web", address: `127.0.0.1:${(server.address() as AddressInfo).port}` },
    ];
    await hosts.put(host, `machines/${app}-${at}`, { app, state: "started", services });
  }
  const isServed = async () => (await request(app)).status === 200 && used.size === all.length;
  await until(`${app} is served`, isServed, WAIT_MS);
  return started;
}

function respondAfter(ms: number): RequestListener {
  return (_request, response) => void setTimeout(() => response.end(), ms);
}

function request(app: string) {
  return send(edgePort, "/", { headers: { host: `${app}.test` } });
}

async function overview(): Promise<FleetProblem[]> {
  const { text } = await hosts.platform.callApi("first", "GET", "/v1/fleet");
  return (JSON.parse(text) as { problems: FleetProblem[] }).problems;
}

async function problemsOf(app: string): Promise<FleetProblem[]> {
  return (await overview()).filter((problem) => problem.app === app);
}
