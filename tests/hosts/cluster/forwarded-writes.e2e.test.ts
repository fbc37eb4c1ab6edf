/**
 * Sends writes with cluster tokens to members that do not own their objects. The signer is the edge `first`, and
 * `edge-2` is the coordinator, because its name sorts first.
 */
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { request } from "node:https";
import type { AddressInfo } from "node:net";
import { text as readText } from "node:stream/consumers";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { SILENCE_MS } from "#replica/driver/stream-connection.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";

const HOSTS = ["first", "edge-2", "worker-1"];
const servers: Server[] = [];
/** The responses to `/hold`, which stay open until a test ends them. */
const held: ServerResponse[] = [];
let cluster: TokenCluster;
let certificates: TestCertificates;

beforeAll(async () => {
  certificates = await TestCertificates.create();
  cluster = await TokenCluster.start({ edges: ["edge-2"], workers: ["worker-1"] });
  for (const host of HOSTS) {
    await until(`${host} reaches every member`, async () => {
      const { json } = await call(host, "GET /v1/nodes");
      const { members } = (await call(host, "GET /v1/status")).json;
      return (
        HOSTS.every((name) => json.nodes.some(({ id }: { id: string }) => id === name)) &&
        members.length >= 2
      );
    });
  }
}, 240_000);

afterAll(async () => {
  for (const server of servers) server.close().closeAllConnections();
  await cluster?.[Symbol.asyncDispose]();
  rmSync(certificates.folder, { recursive: true });
});

test("concurrent and successive writes of a new app through all members reach one owner", async () => {
  const created = await Promise.all(HOSTS.map((host) => call(host, "PUT /v1/apps/race", {})));
  expect(created.map(({ status }) => status)).toEqual([200, 200, 200]);
  for (const [at, host] of HOSTS.entries()) {
    const patch = { set: { request_headers: { [`x-${at}`]: host } } };
    expect((await call(host, "PATCH /v1/apps/race", patch)).status).toBe(200);
    const { json } = await call(host, "GET /v1/apps/race");
    expect([json.node, Object.keys(json.settings.request_headers).length]).toEqual([
      "edge-2",
      at + 1,
    ]);
  }
});

test("an object that a host's own token has published is changed on that host, and keeps its owner", async () => {
  const created = await cluster.call("worker-1", "PUT /v1/hostnames/old.test", {
    body: { app: "old" },
  });
  await call("first", `GET /v1/wait?version=${String(created.headers["patina-version"])}`);
  const body = { app: "old", service: "web" };
  expect((await cluster.call("first", "PUT /v1/hostnames/old.test", { body })).status).toBe(409);
  expect((await call("first", "PUT /v1/hostnames/OLD.test", body)).status).toBe(200);
  expect((await call("first", "GET /v1/hostnames/old.test")).json).toMatchObject({
    ...body,
    node: "worker-1",
  });
  await call("worker-1", "POST /v1/hostnames/old.test/take-over?node=first");
  expect((await call("worker-1", "GET /v1/hostnames/old.test")).json.node).toBe("first");
});

test("the block list, grants, certificates and tokens can be written through a worker host", async () => {
  for (const host of HOSTS) {
    const add = [`192.0.2.${HOSTS.indexOf(host) + 1}`];
    expect((await call(host, "PATCH /v1/blocklist", { add })).status).toBe(200);
  }
  expect((await call("worker-1", "GET /v1/blocklist")).json.ranges).toHaveLength(3);
  expect(
    (await call("worker-1", "PUT /v1/grants/pools/pis", { apps: ["a"], networks: [] })).status,
  ).toBe(200);
  expect((await call("worker-1", "GET /v1/grants")).json.grants).toMatchObject([{ name: "pis" }]);
  expect((await uploadCertificate("upload.test")).status).toBe(200);
  const { json } = await call("worker-1", "POST /v1/tokens", { name: "reader", scope: "read" });
  expect(json).toMatchObject({ cluster: true, token: expect.any(String) });
});

test.each([
  "127.0.0.1:3000",
  "localhost:3000",
  "[::1]:3000",
  "172.17.0.2:80",
  "unix:/run/patina-apps/a.sock",
])("a new machine at %s is rejected by every member unless it names its host", async (address) => {
  for (const host of HOSTS) {
    const { status, json } = await call(host, "PUT /v1/machines/lost-1", machine("lost", address));
    expect([status, json.code]).toEqual([422, "MEMBER_REQUIRED"]);
  }
  const deploy = await call("worker-1", "POST /v1/apps/lost/deploy", { to: address });
  expect(deploy.json.code).toBe("MEMBER_REQUIRED");
});

test("a new machine goes to the host that it names, and can be cordoned at once through another member", async () => {
  const body = { ...machine("named", "127.0.0.1:3000"), node: "worker-1" };
  expect((await call("worker-1", "PUT /v1/machines/named-1", body)).status).toBe(200);
  expect((await call("first", "POST /v1/machines/named-1/cordon")).status).toBe(200);
  expect((await call("first", "GET /v1/machines/named-1")).json).toMatchObject({
    node: "worker-1",
    cordoned_at: expect.any(Number),
  });
  const moved = await call("first", "PUT /v1/machines/named-1", { ...body, node: "first" });
  expect(moved.json.code).toBe("STORE_OWNER");
  const unknown = await call("first", "PUT /v1/machines/named-2", { ...body, node: "nowhere" });
  expect(unknown.json.code).toBe("MEMBER_UNKNOWN");
});

test("a machine at another address belongs to the coordinator, and cannot move to loopback without naming it", async () => {
  const put = (address: string) =>
    call("worker-1", "PUT /v1/machines/far-1", { ...machine("far", address), state: "stopped" });
  expect((await put("192.0.2.77:80")).status).toBe(200);
  expect((await call("worker-1", "GET /v1/machines/far-1")).json.node).toBe("edge-2");
  expect((await put("127.0.0.1:3001")).json.code).toBe("MEMBER_REQUIRED");
});

test("an app token's deploy runs on its only host, and a forwarded drain ends when the token is revoked", async () => {
  const port = await startBackend("shop");
  const token = await cluster.createToken({
    name: "shop",
    scope: "app",
    app: "shop",
    hostnames: ["shop.test"],
    networks: ["127.0.0.1"],
    loopback_ports: [String(port)],
    hosts: ["worker-1"],
  });
  const documents = {
    "apps/shop": { settings: { redirect_https: false } },
    "hostnames/shop.test": { app: "shop", tls: "off" },
  };
  for (const [path, body] of Object.entries(documents))
    expect((await cluster.call("first", `PUT /v1/${path}`, { token, body })).status).toBe(200);
  const api = ["--api-addr", `127.0.0.1:${cluster.apiPort("first")}`, "--token", token];
  expect(await callPatina(["deploy", "shop", "--to", String(port), ...api])).toMatchObject({
    code: 0,
  });
  const elsewhere = await callPatina([
    "deploy",
    "shop",
    "--to",
    String(port),
    "--node",
    "first",
    ...api,
  ]);
  expect(elsewhere.stderr).toContain("TOKEN_SCOPE");
  const [{ id, node }] = (await call("first", "GET /v1/machines?app=shop")).json.machines;
  expect(node).toBe("worker-1");
  expect((await cluster.call("first", "GET /v1/apps/shop/handover", { token })).status).toBe(200);

  expect((await send(httpPort("first"), "/", { headers: { host: "shop.test" } })).text).toBe(
    "shop",
  );
  const visit = send(httpPort("first"), "/hold", { headers: { host: "shop.test" } });
  await until("the request is in flight", () => held.length === 1);
  const drain = cluster.call("edge-2", `POST /v1/machines/${id}/drain?timeout=10m`, { token }).then(
    ({ json }) => json.code as string,
    () => "aborted",
  );
  await until(
    "the machine is cordoned",
    async () => "cordoned_at" in (await call("first", `GET /v1/machines/${id}`)).json,
  );
  // This drain is silent for longer than members wait for a frame.
  const timeout = `${SILENCE_MS + 1_000}ms`;
  const late = await call("first", `POST /v1/machines/${id}/drain?timeout=${timeout}`);
  expect(late.json.code).toBe("DRAIN_TIMEOUT");
  await call("first", "DELETE /v1/tokens/shop");
  expect(await drain).toMatch(/aborted|MEMBER_NO_RESPONSE/);
  const again = call("edge-2", `POST /v1/machines/${id}/drain`);
  held.pop()?.end("done");
  expect([(await visit).text, (await again).status]).toEqual(["done", 200]);
});

test("one site publishes the API on every edge, for cluster tokens and without SQL", async () => {
  await uploadCertificate("localhost");
  writeFileSync(
    cluster.platform.path("first", "../sites/api.yaml"),
    "sites:\n  - hostnames: localhost\n    backends: api\n",
  );
  for (const edge of ["first", "edge-2"]) {
    await until(
      `${edge} serves the site`,
      async () => (await visitApi(edge, "GET /v1/whoami")).status === 200,
    );
    expect(await visitApi(edge, "GET /v1/apps", "wrong")).toEqual({
      status: 401,
      code: "API_UNAUTHORIZED",
    });
    const denied = { status: 403, code: "TOKEN_SCOPE" };
    expect(await visitApi(edge, "GET /v1/apps", cluster.platform.adminToken("first"))).toEqual(
      denied,
    );
    for (const path of [
      "queries",
      "transactions",
      "subscriptions",
      "updates/apps",
      "apps/../queries",
    ])
      expect(await visitApi(edge, `POST /v1/${path}`)).toEqual(denied);
    expect(await visitApi(edge, "GET /dashboard/")).toEqual({ status: 404, code: "API_NO_ROUTE" });
  }
  const body = { ...machine("thief", "unix:/@patina/api"), node: "first" };
  expect((await call("first", "PUT /v1/machines/thief-1", body)).text).toContain("only a site");
});

test("the API's site survives its edge's drain and its machine's cordon, and cannot close itself", async () => {
  expect((await visitApi("first", "POST /v1/hosts/first/drain?confirm=true")).status).toBe(200);
  expect((await visitApi("first", "POST /v1/hosts/first/resume")).status).toBe(200);
  for (const verb of ["suspend", "remove"]) {
    expect((await visitApi("first", `POST /v1/apps/localhost/${verb}`)).status).toBe(409);
  }
  writeFileSync(
    cluster.platform.path("edge-2", "../sites/api.yaml"),
    "sites:\n  - hostnames: localhost\n    backends: api\n",
  );
  let machines: { id: string; node: string }[] = [];
  await until("both edges have published the API", async () => {
    ({ machines } = (await call("first", "GET /v1/machines?app=localhost")).json);
    return machines.length === 2;
  });
  const { id } = machines.find(({ node }) => node === "first")!;
  expect((await call("first", `POST /v1/machines/${id}/drain`)).status).toBe(200);
  expect((await visitApi("first", `POST /v1/machines/${id}/uncordon`)).status).toBe(200);
});

test("the commands apply and replace a site's backend through the API's site", async () => {
  const file = cluster.platform.path("first", "../blog.yaml");
  const url = `https://localhost:${httpsPort("edge-2")}`;
  const ca = cluster.platform.path("first", "../api-ca.pem");
  writeFileSync(ca, certificates.authority);
  const api = ["--api-addr", url, "--api-ca", ca, "--token", cluster.admin];
  const apply = (port: number, ...flags: string[]) => {
    writeFileSync(file, `sites:\n  - hostnames: blog.test\n    tls: off\n    backends: ${port}\n`);
    return callPatina(["apply", file, ...flags, ...api]);
  };
  const [one, two] = [await startBackend("one"), await startBackend("two")];
  expect((await apply(one)).stderr).toContain("MEMBER_REQUIRED");
  expect(await apply(one, "--node", "worker-1")).toMatchObject({ code: 0 });
  expect((await apply(two)).stderr).toContain("MEMBER_REQUIRED");
  expect(await apply(two, "--node", "worker-1")).toMatchObject({ code: 0 });
  expect((await apply(two, "--dry-run")).stdout).toContain("0 to create, 0 to change");
  expect((await send(httpPort("first"), "/", { headers: { host: "blog.test" } })).text).toBe("two");
  const listed = await callPatina(["machines", "list", "--app", "blog.test", "--json", ...api]);
  const { machines } = JSON.parse(listed.stdout);
  expect(machines).toMatchObject([{ node: "worker-1" }]);
  for (const verb of ["drain", "uncordon", "rm"])
    expect(await callPatina(["machines", verb, machines[0].id, ...api])).toMatchObject({ code: 0 });
});

test("a write to a restricted host's machine prints the command to run there", async () => {
  await cluster.platform.addOnFreePorts("pi", "--role=restricted", "--name=pi");
  await call("first", "PUT /v1/grants/hosts/pi", { apps: ["garden"], networks: [] });
  const agent = startPatina(["agent", "--config", cluster.platform.path("pi", "../patina.toml")], {
    env: TOLERANT_CONFIG,
  });
  onTestFinished(() => agent.end());
  const body = machine("garden", "127.0.0.1:3009");
  await until("the host publishes", async () => {
    if (agent.hasEnded) throw new Error(agent.output.stderr);
    return (await cluster.call("pi", "PUT /v1/machines/g-1", { body })).status === 200;
  });
  await until(
    "its machine arrives",
    async () => (await call("first", "GET /v1/machines/pi~g-1")).status === 200,
  );
  expect((await call("first", "POST /v1/machines/pi~g-1/drain")).json).toEqual({
    code: "MEMBER_RESTRICTED",
    error: expect.stringMatching(/^pi is a restricted host.*: patina machines drain g-1$/),
  });
  expect(
    (await call("first", "POST /v1/apps/garden/deploy", { to: "3010", node: "pi" })).json.error,
  ).toMatch(/patina deploy garden --to 3010$/);
});

test("while an owner is down, its objects keep their owner, and new objects go to another edge", async () => {
  await call("first", "PUT /v1/apps/stays", {});
  await call("worker-1", "PUT /v1/machines/stays-1", { app: "stays", state: "stopped" });
  await cluster.stop("edge-2");
  expect((await call("worker-1", "GET /v1/machines/stays-1")).json.node).toBe("edge-2");
  expect(await call("worker-1", "PUT /v1/apps/stays", { name: "x" })).toMatchObject({
    status: 503,
    json: {
      code: "MEMBER_UNREACHABLE",
      error: expect.stringMatching(/edge-2.*nothing was changed/),
    },
  });
  await until(
    "a new app is accepted",
    async () => (await call("worker-1", "PUT /v1/apps/new", {})).status === 200,
  );
  expect((await call("worker-1", "GET /v1/apps/new")).json.node).toBe("first");
  await cluster.start("edge-2");
  await until(
    "the owner accepts writes again",
    async () => (await call("worker-1", "PUT /v1/apps/stays", { name: "x" })).status === 200,
  );
  expect((await call("worker-1", "GET /v1/apps/stays")).json).toMatchObject({
    node: "edge-2",
    name: "x",
  });
});

function call(host: string, line: string, body?: unknown) {
  return cluster.call(host, line, { token: cluster.admin, body });
}

function machine(app: string, address: string) {
  return { app, region: "ams", state: "started", services: [{ name: "web", address }] };
}

async function startBackend(name: string): Promise<number> {
  const server = createServer(({ url }, response) =>
    url === "/hold" ? held.push(response) : response.end(name),
  );
  servers.push(server);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

async function uploadCertificate(hostname: string) {
  const { certificatePem: certificate, keyPem: key } = await certificates.issue([hostname]);
  return await call("worker-1", `PUT /v1/certificates/${hostname}`, { certificate, key });
}

async function visitApi(edge: string, line: string, token = cluster.admin) {
  const [method, path] = line.split(" ");
  const outgoing = request({
    host: "127.0.0.1",
    port: httpsPort(edge),
    servername: "localhost",
    ca: certificates.authority,
    agent: false,
    method,
    path,
    headers: { host: "localhost", authorization: `Bearer ${token}` },
  });
  const [response] = (await once(outgoing.end(), "response")) as [IncomingMessage];
  return { status: response.statusCode, code: parseObject(await readText(response))?.["code"] };
}

function httpPort(edge: string): number {
  return splitHostPort([cluster.platform.config(edge).proxy.http].flat()[0]!).port;
}

function httpsPort(edge: string): number {
  return splitHostPort([cluster.platform.config(edge).proxy.tls!.addr].flat()[0]!).port;
}
