/** Tests app tokens and protected apps across two regions, with real processes. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type HostOptions } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const ROOT = "root-token";
let cluster: Cluster;
let globalApi = 0;

beforeAll(async () => {
  const ports = await freePorts(6);
  globalApi = ports[1] ?? 0;
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  const client = { cert_file: "client.pem", key_file: "client.key" };
  const tls = { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem", client };
  const api = { authz: { "bearer-token": ROOT } };
  const edges = ["ams", "nrt"].map((region, at): HostOptions => {
    const [gossip, addr, gateway] = addresses.slice(at * 3);
    const global = {
      gossip: { addr: gossip, bootstrap: [addresses[0]], preset: "lan", tls },
      api: { addr },
      gateway: { addr: gateway },
    };
    const proxy = { app_defaults: { ip_deny: ["192.0.2.1"] } };
    return { name: region, kind: "edge", config: { replica: { region }, global, api, proxy } };
  });
  const config = { replica: { region: "ams" }, api };
  cluster = await Cluster.create([
    ...edges,
    { name: "worker", kind: "worker", bootstrap: ["ams"], config },
  ]);
  await cluster.start("ams", "nrt", "worker");
  await call("nrt", "PUT /v1/apps/bank", { settings: { ip_allow: [], queue_share: 0.1 } });
  await call("nrt", "PUT /v1/hostnames/*.bank.test", { app: "bank" });
  await reaches("IP_DENIED");
});

afterAll(() => cluster.close());

test("the global API requires the regional API's token", async () => {
  const statusWith = async (headers: Record<string, string>) =>
    (await send(globalApi, "/v1/hostnames", { headers })).status;
  expect(await statusWith({})).toBe(401);
  expect(await statusWith({ authorization: `Bearer ${ROOT}` })).toBe(200);
});

test.each(["ams", "worker"])(
  "tokens on %s cannot override the rows of another region",
  async (host) => {
    const [shop, bank] = await Promise.all(
      ["shop", "bank"].map(async (app) => {
        const grant = { name: app, scope: "app", app, hostnames: ["*.test"] };
        return (await call(host, "POST /v1/tokens", grant))["token"] as string;
      }),
    );
    await until("the host has the edge's row", async () => {
      return (await call(host, "GET /v1/nodes/ams"))["kind"] === "edge";
    });
    const results = [
      await call(host, "PUT /v1/hostnames/login.bank.test", { app: "shop" }, shop),
      await call(host, "PUT /v1/apps/bank", { settings: { via: true } }, bank),
      await call(host, `PUT /v1/hostnames/${host}.test`, { app: "shop" }, shop),
    ];
    expect(results.map(({ code }) => code)).toEqual(["TOKEN_SCOPE", "TOKEN_SCOPE", undefined]);
  },
);

test("another region keeps a deleted app closed, until it is published without rules", async () => {
  await call("nrt", "DELETE /v1/apps/bank");
  await reaches("ACCESS_RULE_INVALID");
  await call("nrt", "PUT /v1/apps/bank", {});
  await reaches("ROUTE_NO_MACHINE");
});

test("an app whose rule SQL has removed opens without another write", async () => {
  await call("nrt", "PUT /v1/apps/bank", { settings: { ip_allow: [] } });
  await call("nrt", "PUT /v1/hostnames/bank.test", { app: "bank" });
  await reaches("IP_DENIED");
  await call("nrt", "POST /v1/transactions", ["UPDATE apps SET settings = NULL WHERE id = 'bank'"]);
  await reaches("ROUTE_NO_MACHINE");
});

test.each(["nrt", "ams"])(
  "an app with a row in both regions is closed in one while only %s protects it",
  async (region) => {
    const other = region === "ams" ? "nrt" : "ams";
    const [app, hostname] = [`both-${region}`, `both-${region}.test`];
    const reachesIn = (host: string, code: string) =>
      until(`${host} responds with ${code}`, async () => {
        return (await cluster.host(host).request(hostname)).headers["patina-error"] === code;
      });
    // The global cluster gets Tokyo's row, because it is published before the hostname.
    await call("nrt", `PUT /v1/apps/${app}`, { settings: { via: true } });
    await call("nrt", `PUT /v1/hostnames/${hostname}`, { app });
    await reachesIn("ams", "ROUTE_NO_MACHINE");
    await call("ams", `PUT /v1/apps/${app}`, { settings: { via: true } });
    await call(region, `PUT /v1/apps/${app}`, { settings: { ip_allow: [] } });
    await reachesIn(region, "IP_DENIED");
    await reachesIn(other, "ACCESS_RULE_INVALID");
    await until("the status lists the difference", async () => {
      const { stdout } = await callPatina(["--config", cluster.host("ams").configFile, "status"]);
      return stdout
        .replaceAll(/\s+/g, " ")
        .includes(`The app ${app} has other access rules in ams`);
    });
    await call(region, `PUT /v1/apps/${app}`, { settings: { via: true } });
    for (const host of [region, other]) await reachesIn(host, "ROUTE_NO_MACHINE");
  },
);

test("a worker host's token cannot replace an access rule in the edge's defaults", async () => {
  const { token } = await call("worker", "POST /v1/tokens", {
    name: "blog",
    scope: "app",
    app: "blog",
  });
  const put = async (settings: object) =>
    (await call("worker", "PUT /v1/apps/blog", { settings }, String(token)))["code"];
  expect([await put({ ip_deny: [] }), await put({ ip_allow: [] })]).toEqual([
    "TOKEN_SCOPE",
    undefined,
  ]);
  await call("worker", "DELETE /v1/apps/blog");
  expect(JSON.stringify(await call("worker", "GET /v1/tokens"))).not.toContain("blog");
});

/** Waits until Amsterdam's edge responds to a request for the bank with this error. */
function reaches(code: string): Promise<unknown> {
  return until(`the edge responds with ${code}`, async () => {
    const { headers } = await cluster.host("ams").request("login.bank.test");
    return headers["patina-error"] === code;
  });
}

async function call(host: string, line: string, body?: unknown, token = ROOT) {
  const [method = "", path = ""] = line.split(" ");
  const headers = { authorization: `Bearer ${token}` };
  const request = {
    method,
    headers,
    ...(body === undefined ? {} : { body: JSON.stringify(body) }),
  };
  const response = await send(cluster.host(host).ports.api, path, request);
  return JSON.parse(response.text) as Record<string, unknown>;
}
