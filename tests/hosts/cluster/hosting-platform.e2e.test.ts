/**
 * Does the jobs of docs/guides/hosting-platform.md with the commands, and with a client that Orval generates from
 * the OpenAPI document. The client knows one URL, whose name has the addresses of two edges, and one of the edges restarts.
 */
import { lookup } from "node:dns";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { globalAgent } from "node:https";
import type { AddressInfo } from "node:net";
import { generate } from "orval";
import { Agent, buildConnector, getGlobalDispatcher, request, setGlobalDispatcher } from "undici";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";

const API_URL = "https://api.internal";
/** The client prefers `edge`, which also owns the new apps, because it is first by name. */
const EDGES = ["edge", "first"];

/** The generated functions, by operation ID. */
type Client = Record<
  string,
  // oxlint-disable-next-line typescript/no-explicit-any -- the client does not exist at compile time
  (...args: unknown[]) => Promise<{ status: number; data: any; stream: Response }>
>;

let cluster: TokenCluster;
/** The root certificate of the site. */
let ca = "";

beforeAll(async () => {
  cluster = await TokenCluster.start({ edges: ["edge"], workers: ["worker"] });
  await publishApi();
}, 240_000);

afterAll(() => cluster?.[Symbol.asyncDispose](), 120_000);

test("the commands manage a customer through the site, on a computer that is not a member", async () => {
  globalAgent.options.lookup = (_name, options, done) => lookup("127.0.0.1", options, done);
  onTestFinished(() => void delete globalAgent.options.lookup);
  const root = cluster.platform.path("first", "../root.crt");
  writeFileSync(root, ca);
  const patina = async (token: string, line: string): Promise<string> => {
    const api = [`--api-addr=${API_URL}:${httpsPortOf("edge")}`, `--api-ca=${root}`];
    const outcome = await callPatina([...line.split(" "), ...api, `--token=${token}`]);
    expect({ line, ...outcome }).toMatchObject({ code: 0 });
    return outcome.stdout.trim();
  };
  const { admin } = cluster;
  const port = await serve("blog");
  await patina(admin, "hostnames add blog.test --app blog");
  const grant = `--host worker --network 127.0.0.1 --loopback-port ${port}`;
  const customer = await patina(admin, `tokens create blog-ci --cluster --app blog ${grant}`);
  expect(await patina(customer, `deploy blog --to 127.0.0.1:${port}`)).toContain("deployed");
  for (const line of ["usage", "requests", "history"]) await patina(customer, line);
  for (const line of ["apps suspend blog", "apps resume blog"]) await patina(admin, line);
  for (const line of ["hosts drain worker --yes", "hosts resume worker"]) await patina(admin, line);
  expect(await patina(admin, "tokens history blog-ci")).toContain("/v1/apps/blog/deploy");
  await patina(admin, "apps rm blog --yes");
  expect(await patina(admin, "hostnames list")).not.toContain("blog.test");
}, 240_000);

test("a generated client manages a customer from sign-up to deletion through one URL, while an edge restarts", async () => {
  const dispatcher = connectTo(...EDGES);
  const usual = getGlobalDispatcher();
  setGlobalDispatcher(dispatcher);
  onTestFinished(() => {
    setGlobalDispatcher(usual);
    return dispatcher.destroy();
  });
  const as = (token: string) => ({ headers: { authorization: `Bearer ${token}` } });
  const control = as(cluster.admin);
  const client = await generateClient(control);
  /** Calls an operation that must succeed. */
  const call = async (operation: string, ...args: unknown[]) => {
    const { status, data } = await client[operation]!(...args);
    expect({ operation, status, data }).toMatchObject({ status: 200 });
    return data;
  };
  const visit = async (edge: string) => {
    const port = portOf(cluster.platform.config(edge).proxy.http);
    const { status, text } = await send(port, "/", { headers: { host: "shop.test" } });
    return status === 200 ? text : status;
  };

  const [v1, v2] = await Promise.all([serve("v1"), serve("v2")]);
  await call("putApp", "shop", { name: "Shop" }, {}, control);
  await call("putHostname", "shop.test", { app: "shop", tls: "off" }, {}, control);
  const grant = { hosts: ["worker"], networks: ["127.0.0.1"], loopback_ports: [`${v1}`, `${v2}`] };
  const fields = { name: "shop-ci", scope: "app", app: "shop", ...grant };
  const customer = as((await call("createToken", fields, control)).token);
  const deploy = async (port: number, version: string): Promise<string[]> => {
    const body = { to: `127.0.0.1:${port}`, version };
    const { stream } = await client["deployApp"]!("shop", body, {}, customer);
    const last = JSON.parse((await stream.text()).trim().split("\n").at(-1)!);
    expect(last).toHaveProperty("result");
    return last.result.machines;
  };
  await deploy(v1, "v1");
  expect(await Promise.all(EDGES.map(visit))).toEqual(["v1", "v1"]);
  expect(await call("listUsage", {}, customer)).toMatchObject({
    usage: [{ app: "shop", requests: 2, edges: EDGES.map((node) => ({ node, requests: 1 })) }],
    missing_edges: [],
  });

  expect(await call("getWhoami", control)).toMatchObject({ node: "edge" });
  await cluster.stop("edge");
  const [machine] = await deploy(v2, "v2");
  expect(await call("getMachine", machine, customer)).toMatchObject({
    node: "worker",
    version: "v2",
  });
  expect(await visit("first")).toBe("v2");
  expect(await call("listUsage", {}, customer)).toMatchObject({
    usage: [{ requests: 2 }],
    missing_edges: [{ node: "edge" }],
  });
  expect(await client["putApp"]!("shop", { name: "Renamed" }, {}, control)).toMatchObject({
    status: 503,
    data: { code: "MEMBER_UNREACHABLE", error: expect.stringContaining("the host edge ") },
  });
  await call("suspendApp", "shop", {}, control);
  expect((await client["resumeApp"]!("shop", {}, customer)).status).toBe(403);
  expect(await visit("first")).toBe(403);

  const restarted = Promise.allSettled([cluster.start("edge")]);
  const unconfirmed = await client["drainHost"]!("worker", {}, control);
  expect(unconfirmed).toMatchObject({ status: 409, data: { apps_without_machines: ["shop"] } });
  expect(await call("drainHost", "worker", { confirm: true }, control)).toMatchObject({
    machines: [{ id: machine, drained: true }],
  });
  expect(await call("resumeHost", "worker", control)).toMatchObject({ machines: [machine] });
  await call("revokeToken", "shop-ci", {}, control);
  expect((await client["listUsage"]!({}, customer)).status).toBe(401);
  expect(await restarted).toMatchObject([{ status: "fulfilled" }]);
  await until("both edges report their usage again", async () => {
    return (await client["listUsage"]!({}, control)).data.missing_edges?.length === 0;
  });

  await call("resumeApp", "shop", {}, control);
  expect(await Promise.all(EDGES.map(visit))).toEqual(["v2", "v2"]);
  const { requests } = await call("getTokenHistory", "shop-ci", {}, control);
  const deploys = requests.filter(({ path }: { path: string }) => path.includes("/deploy"));
  expect(deploys).toMatchObject([{ host: "first" }, { host: "edge" }]);
  expect(await call("removeApp", "shop", {}, control)).toMatchObject({
    hostnames: ["shop.test"],
    machines: [machine],
  });
  expect((await client["getApp"]!("shop", control)).status).toBe(404);
  expect(await call("listUsage", { app: ["shop"] }, control)).toMatchObject({
    usage: [{ app: "shop", requests: 6 }],
    missing_edges: [],
  });
}, 400_000);

async function publishApi(): Promise<void> {
  const { platform } = cluster;
  const site = "sites: [{hostnames: api.internal, backends: api, tls: internal}]";
  for (const edge of EDGES) writeFileSync(platform.path(edge, "../sites/api.yaml"), site);
  for (const edge of EDGES) {
    await until(`${edge} serves the site`, async () => {
      ca = (await platform.run("first", "certs", "root")).stdout;
      const dispatcher = connectTo(edge);
      const headers = { authorization: `Bearer ${cluster.admin}` };
      try {
        const { body } = await request(`${API_URL}/v1/whoami`, { dispatcher, headers });
        return (await body.text()).includes(`"node":"${edge}"`);
      } finally {
        await dispatcher.destroy();
      }
    });
  }
}

/** Returns a dispatcher that tries the edges in turn, as a client does with the addresses of a name. */
function connectTo(...edges: string[]): Agent {
  const connect = buildConnector({ ca });
  return new Agent({
    connect: function tryNext(options, done, [edge = "", ...rest]: string[] = edges) {
      const port = String(httpsPortOf(edge));
      connect(
        { ...options, hostname: "127.0.0.1", servername: "api.internal", port },
        (...result) => {
          if (result[0] !== null && rest.length > 0) tryNext(options, done, rest);
          else done(...result);
        },
      );
    },
  });
}

function httpsPortOf(edge: string): number {
  return portOf(cluster.platform.config(edge).proxy.tls!.addr);
}

async function generateClient(options: object): Promise<Client> {
  const { platform } = cluster;
  const input = platform.path("first", "../openapi.json");
  const target = platform.path("first", "../client/client.ts");
  writeFileSync(input, await (await fetch(`${API_URL}/v1/openapi.json`, options)).text());
  await generate({ input, output: { target, client: "fetch", baseUrl: API_URL } });
  return await import(target);
}

/** Starts a customer's server, and returns its port. */
async function serve(text: string): Promise<number> {
  const server = createServer((_request, response) => response.end(text));
  onTestFinished(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

function portOf(addr: string | readonly string[] | undefined): number {
  return splitHostPort([addr].flat()[0]!).port;
}
