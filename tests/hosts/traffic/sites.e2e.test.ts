/** Tests the sites of a running edge whose API has a token: the dashboard, the defaults, and reports of mistakes. */
import { once } from "node:events";
import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request as httpRequest, type IncomingMessage } from "node:http";
import { request } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { stringify } from "smol-toml";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { loadConfig, stateFolderOf } from "#cli/config/config-file.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { runPatina, startPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { get, send, until } from "../../support/request-fixture.ts";

const TOKEN = "a-token-that-is-long-enough-for-the-api";
const ADMIN = { authorization: `Bearer ${TOKEN}` };
const certificates = await TestCertificates.create();
const [config, sites] = [
  join(certificates.folder, "patina.toml"),
  join(certificates.folder, "sites"),
];
const [http = 0, https = 0, api = 0, health = 0, closed = 0] = await freePorts(5);
const app = createServer((incoming, response) => incoming.resume().on("end", () => response.end()));
let backend: string;
let edge: PatinaProcess;

beforeAll(async () => {
  await once(app.listen(0, "127.0.0.1"), "listening");
  backend = `127.0.0.1:${(app.address() as AddressInfo).port}`;
  mkdirSync(sites);
  writeSites("dashboard", [{ hostnames: "admin.test", backends: "dashboard" }]);
  writeSites("shop", [
    { hostnames: "shop.test", backends: backend },
    { hostnames: "strict.test", backends: backend, limit_profile: "standard" },
    { hostnames: "down.test", backends: closed },
  ]);
  const tls = {
    addr: `127.0.0.1:${https}`,
    certificates: [await certificates.write("a", ["admin.test"])],
  };
  const sections = {
    proxy: { http: `127.0.0.1:${http}`, tls, body_bytes_max: 1_000, require_app_settings: true },
    api: { addr: `127.0.0.1:${api}`, authz: { "bearer-token": TOKEN } },
    telemetry: { prometheus: { addr: `127.0.0.1:${health}` } },
    sources: { files: { path: sites } },
    sites: { limit_profile: "relaxed" },
  };
  writeFileSync(config, stringify(sections));
  edge = startPatina(["run", "--config", config], { env: TOLERANT_CONFIG });
  await until("the edge is ready", async () => (await get(health, "/readyz")).status === 200);
  await until("the sites are served", async () => (await upload("shop.test", 1)) === 200);
  await until("the dashboard is served", async () => (await visit("/dashboard/")).status === 200);
}, 120_000);

afterAll(async () => {
  await edge.end();
  app.close();
  rmSync(certificates.folder, { recursive: true });
});

test("the dashboard's site serves the page over HTTPS, and its data only with a token", async () => {
  expect((await visit("/")).status).toBe(302);
  expect((await visit("/v1/whoami")).status).toBe(401);
  const views = ["detail", "machines", "traffic"].map((view) => `apps/shop.test/${view}`);
  const lists = ["whoami", "fleet", "search", "history", "stalls", "quarantine", "requests"];
  for (const path of [...lists, ...views, "explain?url=shop.test"])
    expect([path, (await visit(`/v1/${path}`, ADMIN)).status]).toEqual([path, 200]);
  const plain = await send(http, "/v1/whoami", { headers: { host: "admin.test", ...ADMIN } });
  expect(plain.headers.location).toMatch(/^https:\/\/admin.test/);
});

test.each([
  "POST /v1/queries",
  "POST /v1/transactions",
  "GET /v1/tokens",
  "POST /v1/tokens",
  "GET /v1/apps/shop.test",
  "DELETE /v1/requests/x",
  "GET /v1/apps/../tokens",
  "GET /v1/requests/%2e%2e/tokens",
  "GET /dashboard/../v1/tokens",
])("%s is not reachable through the dashboard's site, even with the admin token", async (line) => {
  const [method, path = ""] = line.split(" ");
  const { status, body } = await visit(path, ADMIN, method);
  expect([status, body]).toEqual([404, "The dashboard does not use this route.\n"]);
});

test("the API cannot publish the dashboard", async () => {
  for (const address of ["unix:/@patina/dashboard", `unix:${socketPath()}`]) {
    const machine = { app: "other", state: "started", services: [{ name: "web", address }] };
    expect((await put("/v1/machines/other-1", machine)).text).toMatch(
      /only a site|controls this host/,
    );
  }
});

test("the dashboard's socket rejects another hostname, and a request that did not use HTTPS", async () => {
  const statusOf = async (host: string, scheme: string) => {
    const headers = { host, "x-forwarded-proto": scheme, ...ADMIN };
    const outgoing = httpRequest({ socketPath: socketPath(), path: "/v1/whoami", headers }).end();
    const [response] = (await once(outgoing, "response")) as [IncomingMessage];
    return response.resume().statusCode;
  };
  expect(await statusOf("admin.test", "https")).toBe(200);
  expect(await statusOf("other.test", "https")).toBe(421);
  expect(await statusOf("admin.test", "http")).toBe(403);
});

test("an app without settings is denied until patina apply stores empty ones, and explain names the cause", async () => {
  await put("/v1/apps/bare", {});
  await put("/v1/hostnames/bare.test", { app: "bare" });
  const services = [{ name: "web", address: backend }];
  await put("/v1/machines/bare-1", { app: "bare", state: "started", services });
  await until("the app is denied", async () => (await upload("bare.test", 1)) === 403);
  const { stdout } = await patina("explain", `http://bare.test:${http}/`);
  expect(stdout).toContain("has not received the settings of bare");
  const path = join(certificates.folder, "bare.json");
  writeFileSync(path, JSON.stringify({ apps: [{ id: "bare", settings: {} }] }));
  expect((await patina("apply", path)).stdout).toContain("1 changed");
  await until("the app is served", async () => (await upload("bare.test", 1)) === 200);
  expect((await patina("apply", path)).stdout).toContain("1 unchanged");
});

test("only sites lose the limit on uploads, and patina apply gives them the same defaults", async () => {
  await put("/v1/apps/tenant", { settings: {} });
  await put("/v1/hostnames/tenant.test", { app: "tenant" });
  const services = [{ name: "web", address: backend }];
  await put("/v1/machines/tenant-1", { app: "tenant", state: "started", services });
  await until("the app is served", async () => (await upload("tenant.test", 1)) === 200);
  const hosts = ["shop.test", "strict.test", "tenant.test"];
  expect(await Promise.all(hosts.map((host) => upload(host, 2_000)))).toEqual([200, 413, 413]);
  const { stdout } = await patina("apply", join(sites, "shop.json"), "--dry-run");
  expect(stdout).toContain("0 to create, 0 to change");
});

test("explain --strict exits with an error only if a step fails", async () => {
  const codeOf = async (host: string, ...flags: string[]) =>
    (await runPatina(["explain", `http://${host}:${http}/`, "--config", config, ...flags])).code;
  expect(await codeOf("shop.test", "--strict")).toBe(0);
  expect(await codeOf("down.test", "--probe")).toBe(0);
  expect(await codeOf("down.test", "--probe", "--strict", "--json")).toBe(15);
});

test("the API reports an edit of a backend as pending until the new one listens, and no request fails", async () => {
  const [port = 0] = await freePorts(1);
  const readHandover = async () =>
    JSON.parse((await send(api, "/v1/apps/blue.test/handover", { headers: ADMIN })).text) as {
      pending: boolean;
    };
  writeSites("blue", [{ hostnames: "blue.test", backends: backend }]);
  await until("the site is served", async () => (await upload("blue.test", 1)) === 200);
  writeSites("blue", [{ hostnames: "blue.test", backends: `127.0.0.1:${port}` }]);
  expect(await readHandover()).toMatchObject({
    pending: true,
    machines: [{ state: "declared" }, { state: "waiting", source: "files", unit: "blue.json" }],
  });
  for (let count = 0; count < 10; count += 1) expect(await upload("blue.test", 1)).toBe(200);
  await using next = createServer((incoming, response) =>
    incoming.resume().on("end", () => response.writeHead(201).end()),
  );
  await once(next.listen(port, "127.0.0.1"), "listening");
  await until("the handover has finished", async () => !(await readHandover()).pending);
  expect(await upload("blue.test", 1)).toBe(201);
});

test("patina apply replaces the backend of a site whose address has changed", async () => {
  const path = join(certificates.folder, "applied.json");
  const applyWith = async (backends: unknown) => {
    writeFileSync(path, JSON.stringify({ sites: [{ hostnames: "applied.test", backends }] }));
    return (await patina("apply", path)).stdout;
  };
  const [, id] = /^\+ machine (.*)$/m.exec(await applyWith(closed)) ?? [];
  expect(await applyWith(backend)).toContain(`- machine ${id}`);
  expect(await applyWith(backend)).toBe("0 created, 0 changed, 3 unchanged\n");
});

test("status and explain name a file that is ignored because of its extension", async () => {
  for (const name of ["blog.conf", "ca.pem"]) writeFileSync(join(sites, name), "");
  await until("the file is reported", async () =>
    (await patina("status")).stdout.includes("blog.conf"),
  );
  const { stdout } = await patina("explain", `http://blog.test:${http}/`);
  expect(stdout).toMatch(/^fix: .*blog.conf is ignored/m);
  expect(stdout).not.toContain("ca.pem");
});

test("deleting the dashboard's site closes its socket", async () => {
  rmSync(join(sites, "dashboard.json"));
  await until("the socket is closed", () => Promise.resolve(!existsSync(socketPath())));
  await until("the site is removed", async () => (await visit("/dashboard/")).status === 404);
});

function writeSites(name: string, list: readonly object[]): void {
  writeFileSync(join(sites, `${name}.json`), JSON.stringify({ sites: list }));
}

function socketPath(): string {
  return join(stateFolderOf(loadConfig({ file: config }).config), "dashboard.sock");
}

function patina(...args: string[]) {
  return callPatina([...args, "--config", config]);
}

function put(path: string, document: object) {
  return send(api, path, { method: "PUT", headers: ADMIN, body: JSON.stringify(document) });
}

async function upload(host: string, bytes: number): Promise<number> {
  return (await send(http, "/", { method: "POST", headers: { host }, body: "x".repeat(bytes) }))
    .status;
}

async function visit(path: string, headers: object = {}, method = "GET") {
  const outgoing = request({
    host: "127.0.0.1",
    port: https,
    servername: "admin.test",
    ca: certificates.authority,
    agent: false,
    method,
    path,
    headers: { host: "admin.test", ...headers },
  }).end();
  const [response] = (await once(outgoing, "response")) as [IncomingMessage];
  return { status: response.statusCode, body: await text(response) };
}
