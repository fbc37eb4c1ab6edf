/** Tests the suspension of apps with a real edge and a worker host, which have the owner rule. */
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { type AddressInfo, connect } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Peer } from "#proxy/testing/test-tcp.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

let cluster: Cluster;
let edge: TestHost;
let worker: TestHost;
let tcpPort: number;
let address: string;

const machine = createServer((request, response) => {
  if (request.url === "/stream") return void response.write("begun");
  response.setHeader("cache-control", "max-age=600");
  response.end("page");
}).on("upgrade", (_request, socket) => {
  socket.on("error", () => undefined);
  socket.write(
    "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
  );
});

beforeAll(async () => {
  await once(machine.listen(0, "127.0.0.1"), "listening");
  address = `127.0.0.1:${(machine.address() as AddressInfo).port}`;
  tcpPort = (await freePorts(1))[0]!;
  const routing = { owner_writes_only: true };
  const proxy = { threads: 2, tcp: { host: "127.0.0.1", ports: [tcpPort] } };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: { routing, sources: { files: { path: "sites" } } } },
    { name: "edge", kind: "edge", bootstrap: ["worker"], config: { routing, proxy } },
  ]);
  [edge, worker] = [cluster.host("edge"), cluster.host("worker")];
  mkdirSync(join(worker.folder, "sites"));
  await cluster.start("worker", "edge");
  await until(
    "the worker knows the edge",
    async () => (await worker.api("GET", "/v1/nodes/edge")).status === 200,
  );
});

afterAll(async () => {
  await cluster.close();
  machine.close().closeAllConnections();
});

test("suspend denies cached pages, redirects and other apps' rules, until another host resumes the app", async () => {
  const routes = [
    { match: { path_prefix: "/old" }, redirect: { path: "/new" } },
    { match: { path_prefix: "/static" }, respond: { status: 200 } },
  ];
  await publish("shop", { cache: true, routes, route_from: ["front"] });
  await publish("front", { routes: [{ match: { path_prefix: "/shop" }, to: { app: "shop" } }] });
  const visits = [
    ["shop.test", "/"],
    ["shop.test", "/old"],
    ["shop.test", "/static"],
    ["front.test", "/shop"],
  ] as const;
  const visit = () => Promise.all(visits.map(([host, path]) => edge.request(host, path)));
  for (const { status } of await visit()) expect(status).toBeLessThan(400);
  expect(await patina(worker, "apps", "suspend", "shop")).toMatchObject({
    code: 0,
    stdout: "shop: suspended\n",
  });
  for (const { status } of await visit()) expect(status).toBeGreaterThanOrEqual(403);
  expect(await errorOf("shop")).toBe("APP_SUSPENDED");
  expect((await edge.request("front.test")).status).toBe(200);
  expect((await patina(edge, "explain", "shop.test")).stdout).toContain("the app is suspended");
  expect((await patina(edge, "history", "shop")).stdout).toContain("suspended");
  expect((await patina(edge, "apps", "resume", "shop")).stdout).toBe("shop: resumed\n");
  for (const { status } of await visit()) expect(status).toBeLessThan(400);
});

test("suspend aborts the app's open responses, WebSockets and TCP connections, and no other app's", async () => {
  await publish("chat");
  await publish("other");
  const services = [{ name: "db", address, protocol: "tcp" }];
  await worker.put("/v1/machines/chat-db", { app: "chat", state: "started", services });
  await worker.put(`/v1/hostnames/:${tcpPort}`, { app: "chat", service: "db" });
  await edge.serves(`:${tcpPort}`, "test");
  const upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
  await until(
    "the TCP port accepts connections",
    async () => (await (await open(tcpPort, "chat")).text(1)) !== "",
  );
  const peers = [
    await open(edge.httpPort, "chat"),
    await open(edge.httpPort, "chat", upgrade),
    await open(tcpPort, "chat"),
  ];
  const bystander = await open(edge.httpPort, "other", upgrade);
  expect(await peers[1]!.text(12)).toMatch(/^HTTP\/1.1 101/);
  const session = connectHttp2(`http://127.0.0.1:${edge.httpPort}`);
  onTestFinished(() => session.destroy());
  const [stream, otherStream] = ["chat", "other"].map((app) =>
    session
      .request({ ":authority": `${app}.test`, ":path": "/stream" })
      .on("error", () => undefined),
  );
  await Promise.all([once(stream!, "data"), once(otherStream!, "data")]);
  const closed = new Promise((resolve) => stream!.once("close", resolve));
  await worker.api("POST", "/v1/apps/chat/suspend");
  await Promise.all([closed, ...peers.map(({ outcome }) => outcome)]);
  expect(await (await open(tcpPort, "chat")).text()).toBe("");
  expect([bystander.socket.destroyed, otherStream!.closed]).toEqual([false, false]);
});

test("neither the app's token, nor a write, deletion or re-creation of the app ends its suspension", async () => {
  await publish("debtor");
  const created = await worker.api("POST", "/v1/tokens", {
    name: "debtor",
    scope: "app",
    app: "debtor",
  });
  const headers = {
    authorization: `Bearer ${(JSON.parse(created.text) as { token: string }).token}`,
  };
  await worker.api("POST", "/v1/apps/debtor/suspend");
  const call = (method: string, path: string, body?: object) =>
    send(worker.ports.api, `/v1/apps/debtor${path}`, {
      method,
      headers,
      body: JSON.stringify(body),
    });
  expect((await call("POST", "/resume")).status).toBe(403);
  expect((await call("PUT", "", { settings: { maintenance: false } })).status).toBe(200);
  expect((await call("GET", "/suspension")).text).toBe('{"suspended":true}');
  expect((await worker.api("DELETE", "/v1/apps/debtor")).status).toBe(200);
  await worker.put("/v1/apps/debtor", { name: "Debtor", settings: {} });
  await publish("later");
  expect(await errorOf("debtor")).toBe("APP_SUSPENDED");
  expect((await worker.api("GET", "/v1/apps/debtor/suspension")).text).toBe('{"suspended":true}');
});

test("a file that declares a suspended app neither ends the suspension nor lets the app be removed", async () => {
  const suspension = await patina(edge, "apps", "suspend", "filed");
  expect(suspension.stderr).toContain("no app, hostname or machine");
  const objects = {
    apps: [{ id: "filed", settings: {} }],
    hostnames: [{ id: "filed.test", app: "filed" }],
  };
  writeFileSync(join(worker.folder, "sites", "filed.json"), JSON.stringify(objects));
  await until(
    "the file is published",
    async () => (await worker.api("GET", "/v1/hostnames/filed.test")).status === 200,
  );
  await publish("after-file");
  expect(await errorOf("filed")).toBe("APP_SUSPENDED");
  const removal = await patina(worker, "apps", "rm", "filed", "--yes");
  expect(removal.stderr).toMatch(/declared by .*filed\.json \(files\) on worker.*APP_DECLARED/);
});

test("a suspended app's hostname moves only after an admin has deleted it", async () => {
  await publish("held");
  await worker.api("POST", "/v1/apps/held/suspend");
  const file = join(worker.folder, "moved.yaml");
  writeFileSync(file, `sites: [{hostnames: [www.held.test, held.test], backends: "${address}"}]`);
  expect((await patina(worker, "apply", file)).stderr).toContain("with the suspended app held");
  expect((await worker.api("GET", "/v1/hostnames/www.held.test")).status).toBe(404);
  const move = () => worker.api("PUT", "/v1/hostnames/held.test", { app: "heir" });
  expect((await move()).status).toBe(409);
  await worker.api("DELETE", "/v1/hostnames/held.test");
  expect((await move()).status).toBe(200);
});

test("apps rm deletes the hostname that a suspended site has kept after its file dropped it", async () => {
  const file = join(worker.folder, "sites", "dropped.json");
  const site = { hostnames: "dropped.test", backends: address, tls: "off", ip_allow: "127.0.0.1" };
  writeFileSync(file, JSON.stringify({ sites: [site] }));
  await edge.routes("dropped.test", "page");
  await worker.api("POST", "/v1/apps/dropped.test/suspend");
  writeFileSync(file, JSON.stringify({ sites: [] }));
  await until("the app can be removed", async () => {
    const { status, text } = await worker.api("POST", "/v1/apps/dropped.test/remove");
    return status === 200 && text.includes('"hostnames":["dropped.test"]');
  });
});

test.each(["maintenance", "pause"])(
  "deleting an app with %s fails while it has a hostname or machine",
  async (name) => {
    await publish(name);
    await worker.api("PATCH", `/v1/apps/${name}`, { set: { [name]: true } });
    for (const path of [`/v1/hostnames/${name}.test`, `/v1/machines/${name}`]) {
      const { status, text } = await worker.api("DELETE", `/v1/apps/${name}`);
      expect([status, JSON.parse(text)]).toMatchObject([409, { code: "APP_OFFLINE" }]);
      await worker.api("DELETE", path);
    }
    expect((await worker.api("DELETE", `/v1/apps/${name}`)).status).toBe(200);
  },
);

test("the replacement of a killed edge process denies an app that was suspended just before", async () => {
  await publish("crash");
  await worker.api("POST", "/v1/apps/crash/suspend");
  process.kill(edge.edgePid(), "SIGKILL");
  await until("the edge responds again", async () => {
    const { status, headers } = await edge.request("crash.test");
    expect(status).not.toBe(200);
    return headers["patina-error"] === "APP_SUSPENDED";
  });
});

async function publish(app: string, settings: object = {}): Promise<void> {
  await worker.put(`/v1/apps/${app}`, { settings, default_service: "web" });
  await worker.put(`/v1/hostnames/${app}.test`, { app });
  const services = [{ name: "web", address }];
  await worker.put(`/v1/machines/${app}`, { app, region: "test", state: "started", services });
  await edge.routes(`${app}.test`, "page");
}

/** Starts a response that never ends, and waits for its first bytes or the end of the connection. */
async function open(port: number, app: string, lines = ""): Promise<Peer> {
  const peer = new Peer(connect(port, "127.0.0.1"));
  onTestFinished(() => void peer.socket.destroy());
  peer.socket.write(`GET /stream HTTP/1.1\r\nhost: ${app}.test\r\n${lines}\r\n`);
  await peer.text(1);
  return peer;
}

async function errorOf(app: string): Promise<unknown> {
  return (await edge.request(`${app}.test`)).headers["patina-error"];
}

function patina(host: TestHost, ...words: string[]) {
  return callPatina([...words, "--config", host.configFile]);
}
