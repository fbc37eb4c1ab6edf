/** Runs hosts whose configs have no token, and checks who can use their APIs. */
import { once } from "node:events";
import { readFileSync, rmSync, statSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { runPatina } from "../../support/process-fixture.ts";
import { send } from "../../support/request-fixture.ts";

let cluster: Cluster;
let host: TestHost;

beforeAll(async () => {
  const gossip = { standalone: true };
  cluster = await Cluster.create([
    { name: "default", kind: "worker", config: { gossip } },
    { name: "open", kind: "worker", config: { gossip, api: { authz: { required: false } } } },
  ]);
  host = cluster.host("default");
  await cluster.start("default", "open");
});

afterAll(() => cluster.close());

const tokenFile = (): string => `${host.databaseFile}.admin-token`;
const patina = (...args: string[]) => callPatina([...args, "--config", host.configFile]);
const put = (target: TestHost, headers: Record<string, string> = {}) =>
  send(target.ports.api, "/v1/apps/shop", { method: "PUT", body: "{}", headers });

test.each([
  ["no token", {}],
  ["an empty token", { authorization: "Bearer " }],
  ["the word undefined", { authorization: "Bearer undefined" }],
])("the default API rejects a write with %s, and says how to get a token", async (_, headers) => {
  expect(await put(host, headers)).toMatchObject({
    status: 401,
    headers: { "www-authenticate": "Bearer" },
    text: expect.stringContaining("patina tokens admin"),
  });
});

test("the generated token is private, is accepted, and appears in no log or check", async () => {
  const token = (await patina("tokens", "admin")).stdout.trim();
  expect(token).toMatch(/^[0-9a-f]{48}$/);
  expect(statSync(tokenFile()).mode & 0o777).toBe(0o600);
  expect((await put(host, { authorization: `Bearer ${token}` })).status).toBe(200);
  expect(JSON.stringify([host.log, await patina("check", "--agent")])).not.toContain(token);
});

test("commands find the generated token, also if --api-addr names the host's own API", async () => {
  expect(await patina("apps", "list")).toMatchObject({ code: 0 });
  expect(await patina("apps", "list", "--api-addr", host.apiAddress)).toMatchObject({ code: 0 });
  const grants = ["--app", "shop", "--network", "127.0.0.1", "--loopback-port", "3000-3009"];
  expect(await patina("tokens", "create", "shop-ci", ...grants)).toMatchObject({ code: 0 });
  expect((await patina("tokens", "list")).stdout).toContain("127.0.0.1 ports=3000-3009");
});

test("commands do not send the host's token to another address", async () => {
  const seen: unknown[] = [];
  await using other = createServer((request, response) => {
    seen.push(request.headers.authorization);
    response.writeHead(401, { connection: "close" }).end();
  });
  await once(other.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(other.address() as AddressInfo).port}`;
  expect((await patina("apps", "list", "--api-addr", address)).stderr).toContain(
    "PATINA_API_TOKEN",
  );
  expect(new Set(seen)).toEqual(new Set([undefined]));
});

test("api.authz.required = false opens the API", async () => {
  expect((await put(cluster.host("open"))).status).toBe(200);
});

test("a reload and a restart keep the token, and a reload replaces one whose file was deleted", async () => {
  const first = host.authorization;
  const reload = () => runPatina(["reload", "--config", host.configFile]);
  expect(await reload()).toMatchObject({ code: 0, stdout: expect.not.stringContaining("authz") });
  await host.end();
  await cluster.start("default");
  expect((await put(host, first)).status).toBe(200);

  rmSync(tokenFile());
  expect(await reload()).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/api\.authz\.bearer-token +"\[secret]" -> "\[secret]"/),
  });
  const authorization = `Bearer ${readFileSync(tokenFile(), "utf8").trim()}`;
  expect([(await put(host, first)).status, (await put(host, { authorization })).status]).toEqual([
    401, 200,
  ]);
});
