/** Tests from which address services on loopback see visitors, on an edge and behind a worker host's relay. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, connect, createServer, type Server } from "node:net";
import { text as readText } from "node:stream/consumers";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { type PatinaProcess, startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { DatabaseServers, runClient } from "../traffic/database-servers.ts";

const HOSTS = ["first", "worker"];
let platform: Platform;
let claimable: number[];
const running: PatinaProcess[] = [];

beforeAll(async () => {
  claimable = await freePorts(12);
  platform = await Platform.createPlain(
    "--set=relay.mode=on",
    "--set=proxy.tcp.host=127.0.0.1",
    `--set=proxy.tcp.ports=${JSON.stringify(claimable)}`,
    '--set=proxy.trusted_proxies=["127.0.0.1"]',
    ...(await freePortFlags()),
  );
  await platform.stopSigner("first");
  await start("first", "run");
  await platform.addOnFreePorts("worker");
  await start("worker", "agent");
}, 120_000);

afterAll(async () => {
  await Promise.all(running.map((host) => host.end()));
  await platform[Symbol.asyncDispose]();
}, 120_000);

describe.each(HOSTS)("in a new cluster, on the host %s", (host) => {
  test("a TCP service sees visitors at 127.64.0.1 until it chooses local", async () => {
    const address = await listen(
      createServer((socket) => socket.on("error", () => undefined).end(socket.remoteAddress ?? "")),
    );
    const app = `tcp-${host}`;
    const port = await claimPort(app);
    const seen = () => readText(connect(port, "127.0.0.1")).catch(() => "");
    await publish(host, app, { address, protocol: "tcp" });
    await until("the service responds", async () => (await seen()) !== "");
    expect(await seen()).toBe("127.64.0.1");
    await publish(host, app, { address, protocol: "tcp", connect_as: "local" });
    await until("the source is local", async () => (await seen()) === "127.0.0.1");
    const stored = JSON.parse((await callApi(host, `GET machines/${app}`)).text);
    expect(stored).toMatchObject({ services: [{ connect_as: "local" }], checks: [] });
  });

  test("an HTTP service sees visitors at 127.0.0.1 until it chooses remote, which checks ignore", async () => {
    const checked = new Set<string | undefined>();
    const address = await listen(
      createHttpServer(({ url, socket }, response) => {
        if (url === "/up") checked.add(socket.remoteAddress);
        response.end(socket.remoteAddress);
      }),
    );
    const app = `http-${host}`;
    await callApi("first", `PUT hostnames/${app}.test`, { app });
    await publish(host, app, { address });
    await until("the service responds", async () => (await get(app)).status === 200);
    expect((await get(app)).text).toBe("127.0.0.1");
    const check = { name: "up", service: "main", type: "http", path: "/up", interval_ms: 500 };
    await publish(host, app, { address, connect_as: "remote" }, [check]);
    await until("the source is remote", async () => (await get(app)).text === "127.64.0.1");
    await until("the check has run", () => checked.size > 0);
    expect([...checked]).toEqual(["127.0.0.1"]);
  });
});

test("the edge reports a worker host's TCP service on ::1 until it chooses local", async () => {
  const isReported = async () =>
    /old-db.*local\s+users/s.test((await platform.run("first", "status")).stdout);
  const service = { address: "[::1]:5432", protocol: "tcp" };
  await publish("worker", "old-db", service);
  await until("the service is reported", isReported);
  await publish("worker", "old-db", { ...service, connect_as: "local" });
  await until("the problem has ended", async () => !(await isReported()));
});

test.each(["[::1]:5432", "[0::1]:5432", "unix:/run/patina-apps/db.sock"])(
  "a service at %s cannot choose remote",
  async (address) => {
    const services = [{ name: "main", address, protocol: "tcp", connect_as: "remote" }];
    const machine = { app: "db", state: "started", services };
    const { status, text } = await callApi("worker", "PUT machines/db", machine);
    expect(status).toBe(422);
    expect(text).toContain("services.0.connect_as");
  },
);

describe("with default login rules", needs("postgresql", "redis", "gunicorn"), () => {
  let servers: DatabaseServers;
  beforeAll(() => void (servers = new DatabaseServers()));
  afterAll(() => servers.close());

  test.each([
    {
      name: "postgres",
      start: (port: number) => servers.startPostgres(port),
      login: (port: number) =>
        runClient("psql", ["-XAtc", "SELECT 'welcome'", `postgres://postgres@127.0.0.1:${port}`]),
      rejection: 'no pg_hba.conf entry for host "127.64.0.1"',
    },
    {
      name: "redis",
      start: (port: number) => servers.startRedis(port),
      login: (port: number) => runClient("redis-cli", ["-p", String(port), "echo", "welcome"]),
      rejection: "DENIED Redis is running in protected mode",
    },
  ])("$name rejects a visitor, unless its service chooses local", async (database) => {
    const [ownPort = 0] = await freePorts(1);
    await database.start(ownPort);
    const service = { address: `localhost:${ownPort}`, protocol: "tcp" };
    for (const host of HOSTS) {
      const app = `${database.name}-${host}`;
      const port = await claimPort(app);
      const prints = (text: string) => async () =>
        (await database.login(port).catch(String)).includes(text);
      await publish(host, app, service);
      await until(`${app} rejects the visitor`, prints(database.rejection));
      await publish(host, app, { ...service, connect_as: "local" });
      const isAdmitted = async () => (await database.login(port).catch(String)) === "welcome\n";
      await until(`${app} admits the visitor`, isAdmitted);
    }
  });

  test("Gunicorn trusts the relay's X-Forwarded-Proto, unless its service chooses remote", async () => {
    const address = `127.0.0.1:${(await freePorts(1))[0]}`;
    const args = ["--bind", address, "wsgiref.simple_server:demo_app"];
    const gunicorn = spawn("gunicorn", args, { stdio: "ignore" });
    onTestFinished(async () => void (gunicorn.kill() && (await once(gunicorn, "exit"))));
    const scheme = async () => {
      const { text } = await get("django", { "x-forwarded-proto": "https" });
      return /wsgi.url_scheme = '(\w+)'/.exec(text)?.[1];
    };
    await callApi("first", "PUT hostnames/django.test", { app: "django" });
    await publish("worker", "django", { address });
    await until("Gunicorn responds", async () => (await scheme()) !== undefined);
    expect(await scheme()).toBe("https");
    await publish("worker", "django", { address, connect_as: "remote" });
    await until("Gunicorn ignores the header", async () => (await scheme()) === "http");
  });
});

async function start(host: string, command: string): Promise<void> {
  const args = [command, "--config", platform.path(host, "../patina.toml")];
  const patina = startPatina(args, { env: TOLERANT_CONFIG });
  running.push(patina);
  await until(
    `${host} is ready`,
    () => patina.hasEnded || patina.output.stderr.includes("edge-ready"),
  );
  expect(patina.output.stderr).toContain("edge-ready");
}

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function callApi(host: string, route: string, body?: object) {
  const [method = "", path] = route.split(" ");
  return platform.callApi(host, method, `/v1/${path}`, body);
}

async function claimPort(app: string): Promise<number> {
  const port = claimable.pop() ?? 0;
  const { status, text } = await callApi("first", `PUT hostnames/:${port}`, {
    app,
    service: "main",
  });
  expect(status, text).toBe(200);
  return port;
}

async function publish(host: string, app: string, service: object, checks: object[] = []) {
  const machine = { app, state: "started", services: [{ name: "main", ...service }], checks };
  const { status, text } = await callApi(host, `PUT machines/${app}`, machine);
  expect(status, text).toBe(200);
}

function get(app: string, headers: Record<string, string> = {}) {
  const { port } = splitHostPort(platform.config("first").proxy.http);
  return send(port, "/", { headers: { host: `${app}.test`, ...headers } });
}
