/** Runs an edge, a worker and a restricted host with the relay, as real processes. */
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createHttp2Server } from "node:http2";
import { type AddressInfo, connect, type Server, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { RelayPeers } from "#proxy/relay/relay-peers.ts";
import { probeRelay } from "#proxy/relay/edge/relay-probe.ts";
import { NTLM_HELLO, ntlmApp, ntlmSignIn } from "#proxy/testing/ntlm-app.ts";
import { TestClient } from "#proxy/testing/test-client.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { type PatinaProcess, startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

let platform: Platform;
let edgePort: number | undefined;
const running = new Map<string, PatinaProcess>();

beforeAll(async () => {
  const common = [
    `--set=api.authz.bearer-token=${ADMIN_TOKEN}`,
    `--set=relay.port=${(await freePorts(1))[0]}`,
    '--set=routing.socket_directories=["/"]',
  ];
  platform = await Platform.createPlain(
    "--set=relay.mode=on",
    ...common,
    ...(await freePortFlags()),
  );
  await platform.stopSigner("first");
  await start("first");
  for (const [host, role] of [
    ["worker", "worker"],
    ["tenant", "restricted"],
  ] as const) {
    const token = await platform.token(`--role=${role}`, `--name=${host}`);
    await platform.succeed(host, "join", token, ...common, ...(await freePortFlags()));
  }
  await platform.succeed("first", "grants", "set", "--host=tenant", "--app=tenant");
  await Promise.all(["worker", "tenant"].map(start));
  await until("all relays work", async () =>
    /tenant.*ready\nworker.*ready/.test((await platform.run("first", "relay", "check")).stdout),
  );
}, 120_000);

afterAll(async () => {
  for (const host of running.values()) await host.end();
  await platform[Symbol.asyncDispose]();
}, 120_000);

test.each(["first", "worker", "tenant"])(
  "a Unix socket on the host %s passes its check and gets requests",
  async (host) => {
    const address = await listen(appNamed(host), platform.path(host, "app.sock"));
    await publish(host, host, { address }, [{ name: "up", service: "web", type: "http" }]);
    await untilServed(host);
    const { stdout } = await platform.run("first", "explain", `${host}.test`, "--probe");
    expect(stdout).toContain(address);
    expect(/proved\s+its\s+identity/.test(stdout)).toBe(host !== "first");
  },
);

test("an NTLM session through the relay serves only the client that has signed in", async () => {
  await publish("worker", "ntlm", { address: await listen(createServer(ntlmApp)) });
  await until("ntlm is served", async () => (await request("ntlm")).status === 401, 30_000);
  const alice = await TestClient.connect(edgePort!);
  onTestFinished(() => void alice.socket.destroy());
  const bodies: string[] = [];
  for (const { authorization } of [NTLM_HELLO, ntlmSignIn("alice"), { authorization: "" }]) {
    const line = authorization && `Authorization: ${authorization}\r\n`;
    alice.write(`GET / HTTP/1.1\r\nHost: ntlm.test\r\n${line}\r\n`);
    bodies.push((await alice.response()).body, (await request("ntlm")).text);
  }
  expect(bodies.join(" ")).toBe("anonymous anonymous alice anonymous alice anonymous");
});

test("patina machines show prints the host through which a service is reached", async () => {
  await publish("worker", "shown", { address: await listen(appNamed("shown")) });
  expect((await platform.run("worker", "machines", "show", "shown")).stdout).toMatch(
    / via\s.*worker@/s,
  );
});

test("a host does not relay to its own API, or to an address that another member has written", async () => {
  await publish("worker", "api", { address: String(platform.config("worker").api.addr) });
  await untilExplained("api", /does\s+not\s+allow/);
  const [own, other] = [await listen(appNamed("sql")), await listen(appNamed("private"))];
  await publish("worker", "sql", { address: own });
  await untilServed("sql");
  await platform.succeed(
    "first",
    "exec",
    `UPDATE services SET address = replace(address, '${own}', '${other}')`,
  );
  await untilExplained("sql", /does\s+not\s+publish/);
  for (const app of ["api", "sql"]) expect((await request(app)).status).toBe(502);
});

test("an app token needs explicit loopback ports, and cannot publish a socket", async () => {
  const address = await listen(appNamed("shop"));
  const grant = {
    name: "shop",
    scope: "app",
    app: "shop",
    networks: ["127.0.0.1"],
    loopback_ports: [address.split(":")[1]],
  };
  const { token } = JSON.parse((await callApi("worker", "POST tokens", grant)).text);
  const put = async (at: string, checks: object[] = []) =>
    (
      await callApi(
        "worker",
        "PUT machines/shop-1",
        { app: "shop", state: "started", services: [{ name: "web", address: at }], checks },
        token,
      )
    ).status;
  const other = await listen(appNamed("private"));
  expect(await put(address)).toBe(200);
  expect(await put(other)).toBe(403);
  expect(await put(other.replace("127.0.0.1", "[::ffff:127.0.0.1]"))).toBe(403);
  expect(await put(address, [{ name: "up", type: "tcp", port: splitHostPort(other).port }])).toBe(
    403,
  );
  expect(await put(`unix:${platform.path("worker", "app.sock")}`)).toBe(403);
});

test("a restricted host rejects an edge after its removal", async () => {
  await platform.addOnFreePorts("second", "--role=edge");
  const peers = new RelayPeers(
    platform.config("second"),
    platform.path("second", "state"),
    platform.log,
  );
  onTestFinished(() => peers.close());
  const route = {
    peers,
    name: "tenant",
    relay: { host: "127.0.0.1", port: platform.config("tenant").relay.port },
  };
  expect(await probeRelay(route)).toBeNull();
  await platform.succeed("first", "hosts", "remove", "second");
  await until("the edge is rejected", async () => (await probeRelay(route)) === "RELAY_REJECTED");
});

test(
  "switching a host's relay off and on loses no POST over HTTP/1.1 or HTTP/2",
  { timeout: 240_000 },
  async () => {
    await publish("worker", "h1", { address: await listen(appNamed("h1")) });
    const http2 = createHttp2Server((incoming, response) =>
      incoming.resume().on("end", () => response.end("h2")),
    );
    await publish("worker", "h2", { address: await listen(http2), protocol: "h2c" });
    await Promise.all(["h1", "h2"].map(untilServed));
    const stopping = new AbortController();
    onTestFinished(() => stopping.abort());
    const responses = new Set<string>();
    const clients = ["h1", "h1", "h2", "h2"].map(async (app) => {
      for (; !stopping.signal.aborted; await sleep(10)) responses.add((await request(app)).text);
    });
    for (const mode of ["listen", "off", "on"]) {
      const config = platform
        .read("worker", "../patina.toml")
        .replace(/^mode = .*/m, `mode = "${mode}"`);
      writeFileSync(platform.path("worker", "../patina.toml"), config);
      await platform.succeed("worker", "reload");
      await until(
        `the edge has applied ${mode}`,
        async () =>
          (await callApi("first", "GET machines/h2")).text.includes('"via"') === (mode === "on"),
      );
      await until(
        `the check has noticed ${mode}`,
        async () =>
          ((await platform.run("first", "relay", "check")).code === 0) === (mode !== "off"),
      );
    }
    await platform.succeed("worker", "upgrade");
    await until(
      "all previous processes have drained",
      () => running.get("worker")!.output.stderr.split('"event":"stopped"').length > 4,
    );
    stopping.abort();
    await Promise.all(clients);
    expect(responses).toEqual(new Set(["h1", "h2"]));
  },
);

test("a WebSocket gets the close code 1001 when its host stops", async () => {
  const app = appNamed("tenant").on("upgrade", (_request, socket: Socket) => {
    socket.on("error", () => socket.destroy()).on("end", () => socket.end());
    socket.resume().write(`HTTP/1.1 101 Switching Protocols\r\n${UPGRADE_HEADERS}\r\n`);
  });
  await publish("tenant", "tenant", { address: await listen(app) });
  await untilServed("tenant");
  const client = connect(edgePort!, "127.0.0.1");
  onTestFinished(() => void client.destroy());
  client.write(`GET / HTTP/1.1\r\nHost: tenant.test\r\n${UPGRADE_HEADERS}\r\n`);
  expect(String(await once(client, "data"))).toMatch(/^HTTP\/1.1 101/);
  // The probe's handshake starts after the sentinel's, which has to finish before the drain.
  await untilExplained("tenant", /proved\s+its\s+identity/);
  running.get("tenant")!.child.kill("SIGTERM");
  expect(await once(client, "data")).toEqual([Buffer.of(0x88, 2, 0x03, 0xe9)]);
});

test("patina relay check skips a removed host whose objects remain", async () => {
  await platform.succeed("first", "hosts", "remove", "worker");
  expect((await callApi("first", "GET nodes/worker")).status).toBe(200);
  const { stdout } = await platform.run("first", "relay", "check");
  expect(stdout).toContain("tenant");
  expect(stdout).not.toContain("worker");
});

async function start(host: string): Promise<void> {
  const args = [
    host === "first" ? "run" : "agent",
    "--config",
    platform.path(host, "../patina.toml"),
  ];
  const patina = startPatina(args, { env: TOLERANT_CONFIG });
  running.set(host, patina);
  await until(
    `${host} is ready`,
    () => patina.hasEnded || patina.output.stderr.includes("edge-ready"),
  );
  expect(patina.output.stderr).toContain("edge-ready");
}

function appNamed(name: string): Server {
  return createServer({ keepAliveTimeout: 0 }, (incoming, response) =>
    incoming.resume().on("end", () => response.end(name)),
  );
}

async function listen(server: Server, path?: string): Promise<string> {
  await once(server.listen(path ? { path } : { host: "127.0.0.1", port: 0 }), "listening");
  onTestFinished(() => void server.close());
  return path ? `unix:${path}` : `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function callApi(host: string, route: string, body?: object, token = ADMIN_TOKEN) {
  const [method = "", path] = route.split(" ");
  const { port } = splitHostPort(String(platform.config(host).api.addr));
  const headers = { authorization: `Bearer ${token}` };
  return send(port, `/v1/${path}`, {
    method,
    headers,
    ...(body && { body: JSON.stringify(body) }),
  });
}

async function publish(
  host: string,
  app: string,
  service: object,
  checks: object[] = [],
): Promise<void> {
  await callApi("first", `PUT hostnames/${app}.test`, { app });
  const machine = { app, state: "started", services: [{ name: "web", ...service }], checks };
  const { status, text } = await callApi(host, `PUT machines/${app}`, machine);
  expect(status, text).toBe(200);
}

function request(app: string) {
  edgePort ??= splitHostPort(platform.config("first").proxy.http).port;
  return send(edgePort, "/", { method: "POST", body: "{}", headers: { host: `${app}.test` } });
}

function untilServed(app: string): Promise<void> {
  return until(`${app} is served`, async () => (await request(app)).text === app, 30_000);
}

function untilExplained(app: string, text: RegExp): Promise<void> {
  const explain = () => platform.run("first", "explain", `${app}.test`, "--probe");
  return until(`explain prints ${text}`, async () => text.test((await explain()).stdout), 30_000);
}

const UPGRADE_HEADERS = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
const ADMIN_TOKEN = "the-admin-token-of-the-relay-test";
