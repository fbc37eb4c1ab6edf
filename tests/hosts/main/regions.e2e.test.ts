/**
 * Tests three regions with real processes on loopback. Each region has its own cluster, and the
 * edges also form a global cluster. A request goes to a machine in its own region, or otherwise to
 * the nearest region that has one.
 */
import { once } from "node:events";
import { readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import type { IncomingHttpHeaders, RequestListener } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { connect } from "node:tls";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";

import { freePorts } from "#cli/demo/ports.ts";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { send, until } from "../../support/request-fixture.ts";
import { HookedMachines } from "../../support/autostart-fixture.ts";
import { autostartSuite } from "./autostart-suite.ts";
import {
  Cluster,
  type HostOptions,
  type TestHost,
  type TestMachine,
} from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { describeGlobalReplica } from "./global-replica-suite.ts";
import { describeGuards } from "./guards-suite.ts";
import { IS_FULL } from "../../support/rounds.ts";

const REGIONS = ["ams", "nrt", "syd"] as const;
type Region = (typeof REGIONS)[number];

const hooked = new HookedMachines();
let cluster: Cluster;
/** API port of Amsterdam's global replica. */
let globalApi = 0;
let tokyoGlobalApi = 0;
let sydneyGateway = 0;
const stack = new TestStack();

beforeAll(async () => {
  const ports = await freePorts(REGIONS.length * 3);
  globalApi = ports[1] ?? 0;
  tokyoGlobalApi = ports[4] ?? 0;
  sydneyGateway = ports.at(-1) ?? 0;
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  const tls = {
    cert_file: "server.pem",
    key_file: "server.key",
    ca_file: "ca.pem",
    client: { cert_file: "client.pem", key_file: "client.key" },
  };
  const hosts = REGIONS.flatMap((region, at): HostOptions[] => {
    const [gossip, api, gateway] = addresses.slice(at * 3, at * 3 + 3);
    const replica = { region };
    const global = {
      db: { path: "./global.db" },
      gossip: { addr: gossip, bootstrap: [addresses[0]], preset: "lan", tls },
      api: { addr: api },
      gateway: { addr: gateway },
    };
    // Amsterdam's `routing.machine_networks` excludes loopback, to verify that this restriction
    // does not apply to gateways.
    const routing = { machine_networks: [region === "ams" ? "10.0.0.0/8" : "127.0.0.1"] };
    const autostart = hooked.config;
    const config = {
      autostart,
      replica,
      global,
      routing: { ...routing, owner_writes_only: region !== "nrt" },
    };
    // Amsterdam only forwards requests and has no machines.
    if (region === "ams") return [{ name: "edge-ams", kind: "edge", config }];
    const worker = `worker-${region}`;
    return [
      { name: worker, kind: "worker", config: { replica, routing, autostart } },
      { name: `edge-${region}`, kind: "edge", bootstrap: [worker], config },
    ];
  });
  cluster = await Cluster.create(hosts);
  await cluster.start(...hosts.map(({ name }) => name));
});

afterAll(async () => {
  await cluster.close();
  hooked[Symbol.dispose]();
  await stack.close();
});

test("a request for an app in another region reaches a machine there", async () => {
  await run("shop", "syd");
  for (const region of REGIONS) await edge(region).routes("shop.test", "shop-syd");
});

test("the client's address, scheme, request ID and deadline are preserved across regions", async () => {
  let seen: IncomingHttpHeaders = {};
  await serve("echo", "syd", (request, response) => {
    seen = request.headers;
    response.end("echo");
  });
  await edge("ams").routes("echo.test", "echo");
  const headers = { host: "echo.test", "grpc-timeout": "100S" };
  const forged = { "fly-client-ip": "203.0.113.9", fly_region: "xyz" };
  const answer = await send(edge("ams").httpPort, "/", { headers: { ...headers, ...forged } });
  expect(Object.keys(seen).filter((name) => name.startsWith("fly"))).toEqual([]);
  expect(seen).toMatchObject({
    ...headers,
    "x-forwarded-for": "127.0.0.1",
    "x-forwarded-proto": "http",
    "x-request-id": String(answer.headers["x-request-id"]),
  });
});

test("a block list that one worker writes reaches the edges of all regions", async () => {
  for (const length of [IS_FULL ? 100_000 : 1_000, 0]) {
    const ranges = Array.from(
      { length },
      (_, at) => `10.${at >> 16}.${(at >> 8) & 255}.${at & 255}`,
    );
    await cluster.host("worker-syd").put("/v1/blocklist", { ranges });
    for (const region of REGIONS) {
      await until(`the edge in ${region} blocks ${length} ranges`, async () => {
        return (await edge(region).metric("patina_block_list_ranges")) === length;
      });
    }
  }
});

test("a gateway rejects a client without a certificate", async () => {
  const ca = readFileSync(join(edge("syd").folder, "ca.pem"));
  const socket = connect({ host: "127.0.0.1", port: sydneyGateway, ca }).resume();
  const [error] = await once(socket, "error");
  expect(error).toMatchObject({ code: "ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED" });
});

test("after a reset in another region a GET is retried in the next one, and a POST is not", async () => {
  const seen: string[] = [];
  for (const region of ["nrt", "syd"] as const) {
    await serve("reset", region, ({ method = "", socket }, response) => {
      if (seen.includes(method)) response.end(region);
      else socket.destroy();
      seen.push(method);
    });
  }
  await knowsTwoRegions("reset.test");
  const post = { method: "POST", headers: { host: "reset.test" } };
  const { headers } = await send(edge("ams").httpPort, "/", post);
  expect(headers["patina-error"]).toBe("UPSTREAM_RESET");
  expect(await edge("ams").request("reset.test")).toMatchObject({ status: 200 });
  expect(seen).toEqual(["POST", "GET", "GET"]);
});

test("an app in a region that no edge has announced gets ROUTE_REGION_UNKNOWN, and the region is listed as unknown", async () => {
  await inventRegion("ghost");
  expect(await errorOf("ghost.test")).toBe("503 ROUTE_REGION_UNKNOWN");
  const listed = await callPatina(["regions", "--config", edge("ams").configFile]);
  expect(listed.stderr).toContain("no edge has announced this region");
  expect(listed.stdout).toMatch(/^ghost +unknown +0 gateways +1 apps$/m);
  const out = await callPatina(["regions", "out", "ghost", "--config", edge("ams").configFile]);
  expect(out.stderr).toContain("unknown region ghost; known regions: ams, nrt, syd");
});

test("an unreachable gateway results in 502 UPSTREAM_GATEWAY", async () => {
  await inventRegion("closed", await stack.raw((socket) => socket.resetAndDestroy()));
  expect(await errorOf("closed.test")).toBe("502 UPSTREAM_GATEWAY");
});

test("a routing loop between regions is stopped after one hop", async () => {
  // Sydney's own routing table also sends this app to Sydney's gateway.
  await inventRegion("loop", sydneyGateway);
  await edge("syd").serves("loop.test", "loop");
  expect(await errorOf("loop.test")).toBe("503 ROUTE_REGION_LOOP");
});

test("a request for which one gateway has no machine is retried at another gateway of the region", async () => {
  await run("second", "syd");
  await edge("ams").routes("second.test", "second-syd");
  const missesMetric = 'patina_upstream_attempts_total{result="no-machine-there"';
  const missesBefore = await edge("ams").metric(missesMetric);
  // Tokyo's gateway stands in for a Sydney gateway that lacks the app and is tried first.
  await writeGlobal([
    "UPDATE patina_gateways SET state = 'behind' WHERE node_id = 'edge-syd'",
    `INSERT INTO patina_gateways (node_id, region, address)
      SELECT 'lacking', 'syd', address FROM patina_gateways WHERE node_id = 'edge-nrt'`,
  ]);
  onTestFinished(() =>
    writeGlobal([
      "UPDATE patina_gateways SET state = 'ready' WHERE node_id = 'edge-syd'",
      "DELETE FROM patina_gateways WHERE node_id = 'lacking'",
    ]),
  );
  await until("a request has tried that gateway", async () => {
    expect(await edge("ams").request("second.test")).toMatchObject({ text: "second-syd" });
    return (await edge("ams").metric(missesMetric)) > missesBefore;
  });
});

test("requests fail over to another region when the nearest region's machine is dead", async () => {
  const machines = [await run("twice", "nrt"), await run("twice", "syd")];
  await knowsTwoRegions("twice.test");
  const first = (await edge("ams").request("twice.test")).text;
  // The machine's state is not updated, so the region's gateway has to detect the failure.
  machines.find(({ id }) => id === first)?.kill();
  const answers = await Promise.all(
    Array.from({ length: 20 }, () => edge("ams").request("twice.test")),
  );
  const other = machines.find(({ id }) => id !== first)?.id;
  expect(new Set(answers.map(({ status, text }) => `${status} ${text}`))).toEqual(
    new Set([`200 ${other}`]),
  );
});

test("fly-replay from a machine in a second region reaches another app in a third region", async () => {
  const port = await stack.http((request, response) => {
    const source = request.headers["fly-replay-src"];
    if (source === undefined)
      response.setHeader("fly-replay", "app=back;region=syd;instance=back-1");
    void text(request).then((body) => response.end(`${body} from ${String(source)}`));
  });
  const machine = { state: "started", services: [{ name: "web", address: `127.0.0.1:${port}` }] };
  const [nrt, syd] = [cluster.host("worker-nrt"), cluster.host("worker-syd")];
  await nrt.put("/v1/hostnames/front.test", { app: "front" });
  await nrt.put("/v1/machines/front-1", { ...machine, app: "front", region: "nrt" });
  await syd.put("/v1/apps/back", { settings: { replay_from: ["front"] } });
  await syd.put("/v1/machines/back-1", { ...machine, app: "back", region: "syd" });
  for (const region of REGIONS) {
    const post = () =>
      send(edge(region).httpPort, "/", {
        method: "POST",
        headers: { host: "front.test" },
        body: "order",
      });
    await until(`${region} knows both apps`, async () => (await post()).status === 200);
    expect((await post()).text).toMatch(/^order from instance=front-1;region=nrt;t=/);
  }
});

test("after patina regions out, a region gets no cross-region requests until patina regions in", async () => {
  await run("out", "syd");
  await edge("ams").routes("out.test", "out-syd");
  await patina("regions", "out", "SYD");
  await edge("ams").refuses("out.test", 503);
  const { headers } = await edge("ams").request("out.test");
  expect(headers["patina-error"]).toBe("ROUTE_NO_GATEWAY");
  // The region still serves its own clients.
  await edge("syd").routes("out.test", "out-syd");
  await patina("regions", "in", "syd");
  await edge("ams").routes("out.test", "out-syd");
});

test("an edge logs no warning about its own gateway", () => {
  expect(
    edge("syd").log.filter(({ service }) => String(service).startsWith("gateway/edge-")),
  ).toEqual([]);
});

test("a machine is stored only in its own region's database", async () => {
  await run("own", "syd");
  await edge("ams").routes("own.test", "own-syd");
  const has = async (host: TestHost, port = host.ports.api): Promise<boolean> => {
    const body = JSON.stringify("SELECT id FROM machines");
    const request = { method: "POST", headers: host.authorization, body };
    const { status, text } = await send(port, "/v1/queries", request);
    expect(status, text).toBe(200);
    return text.includes("own-syd");
  };
  const [ams, syd] = [edge("ams"), edge("syd")];
  expect(await Promise.all([has(syd), has(ams), has(ams, globalApi)])).toEqual([
    true,
    false,
    false,
  ]);
});

test("app settings apply in other regions until they are unset", async () => {
  await run("tuned", "syd");
  await edge("ams").routes("tuned.test", "tuned-syd");
  const patch = (body: object) => cluster.host("worker-syd").api("PATCH", "/v1/apps/tuned", body);
  await patch({ set: { excluded_regions: "syd" } });
  await until(
    "Amsterdam's edge excludes Sydney",
    async () => (await edge("ams").regionOf("tuned.test")) === undefined,
  );
  await edge("ams").refuses("tuned.test", 503);
  await patch({ unset: ["excluded_regions"] });
  await edge("ams").routes("tuned.test", "tuned-syd");
});

describeGlobalReplica(() => ({
  edge: edge("nrt"),
  allEdges: REGIONS.map(edge),
  globalApiPort: tokyoGlobalApi,
  publishElsewhere: async (app) => [`${app}.test`, (await run(app, "syd")).id],
}));
describeGuards(() => ({ cluster, worker: cluster.host("worker-syd"), edge: edge("syd") }));
autostartSuite(hooked, () => ({
  worker: cluster.host("worker-syd"),
  edge: edge("syd"),
  farEdge: edge("ams"),
}));

test("an edge that starts without a saved routing table routes to other regions from its databases", async () => {
  const host = edge("ams");
  await run("kept", "syd");
  await host.routes("kept.test", "kept-syd");
  await host.end();
  rmSync(tableFileOf(host.databaseFile));
  host.start();
  await host.ready();
  expect(await host.request("kept.test")).toMatchObject({ status: 200, text: "kept-syd" });
  // Wait until its replicas are running again too.
  await host.serves("kept.test", "syd");
});

test.runIf(IS_FULL)(
  "an edge whose global database cannot be opened serves its own region and keeps retrying",
  async () => {
    const host = edge("syd");
    const file = join(host.folder, "global.db");
    await host.end();
    renameSync(file, `${file}.kept`);
    writeFileSync(file, "no database".repeat(1_000));
    const from = host.log.length;
    host.start();
    await host.logged("global-replica-lost", { from });
    const alert = await host.logged("replica-isolated", { from });
    expect(alert).toMatchObject({ level: "error", cluster: "global" });
    const { stdout } = await callPatina(["status", "--config", host.configFile]);
    expect(stdout).toContain("global cluster\nDOWN");
    await run("alone", "syd");
    await host.routes("alone.test", "alone-syd");
    renameSync(`${file}.kept`, file);
    await edge("ams").routes("alone.test", "alone-syd");
  },
);

test("no request is lost when all hosts of a region are killed", async () => {
  await run("both", "nrt");
  await run("both", "syd");
  await knowsTwoRegions("both.test");
  const nearest = (await edge("ams").request("both.test")).text.slice("both-".length);
  for (const name of [`worker-${nearest}`, `edge-${nearest}`]) {
    const host = cluster.host(name);
    const pid = host.edgePid();
    host.signal("SIGKILL");
    process.kill(pid, "SIGKILL");
  }
  const statuses = new Set<number>();
  for (let sent = 0; sent < 50; sent += 1) {
    statuses.add((await edge("ams").request("both.test")).status);
  }
  expect([...statuses]).toEqual([200]);
});

/** Starts a machine named `APP-REGION` and publishes it on the region's worker host. */
async function run(app: string, region: Region): Promise<TestMachine> {
  const machine = await cluster.startMachine(`${app}-${region}`);
  const worker = cluster.host(`worker-${region}`);
  await worker.put(`/v1/apps/${app}`, { name: app });
  await worker.put(`/v1/hostnames/${app}.test`, { app });
  await worker.put(`/v1/machines/${machine.id}`, machine.document(app));
  return machine;
}

/**
 * Serves `listener` in the test process and publishes it as a machine on the region's worker host.
 */
async function serve(app: string, region: Region, listener: RequestListener): Promise<void> {
  const services = [{ name: "web", address: `127.0.0.1:${await stack.http(listener)}` }];
  const worker = cluster.host(`worker-${region}`);
  await worker.put(`/v1/hostnames/${app}.test`, { app });
  await worker.put(`/v1/machines/${app}-${region}`, { app, region, state: "started", services });
}

/** Adds a fake region with no edges to the global cluster, serving the hostname `NAME.test`. */
async function inventRegion(name: string, gatewayPort?: number): Promise<void> {
  const statements = [
    `INSERT INTO hostnames (hostname, app_id) VALUES ('${name}.test', '${name}')`,
    `INSERT INTO patina_region_apps (app_id, region, room) VALUES ('${name}', '${name}', 2)`,
  ];
  if (gatewayPort !== undefined) {
    statements.push(
      `INSERT INTO patina_regions (region) VALUES ('${name}')`,
      `INSERT INTO patina_gateways (node_id, region, address, state)
        VALUES ('${name}', '${name}', '127.0.0.1:${gatewayPort}', 'ready')`,
    );
  }
  await writeGlobal(statements);
  await edge("ams").serves(`${name}.test`, name);
}

async function writeGlobal(statements: readonly string[]): Promise<void> {
  const headers = edge("ams").authorization;
  const request = { method: "POST", headers, body: JSON.stringify(statements) };
  expect(await send(globalApi, "/v1/transactions", request)).toMatchObject({ status: 200 });
}

/** Sends a request to Amsterdam's edge and returns its status and error code. */
async function errorOf(host: string): Promise<string> {
  const { status, headers } = await edge("ams").request(host);
  return `${status} ${String(headers["patina-error"])}`;
}

function edge(region: Region) {
  return cluster.host(`edge-${region}`);
}

/** Waits until Amsterdam's edge has two candidate regions for `host`. */
async function knowsTwoRegions(host: string): Promise<void> {
  await until(`two regions have ${host}`, async () => {
    const { stdout } = await patina("explain", host, "--json");
    return (JSON.parse(stdout) as { candidates: unknown[] }).candidates.length === 2;
  });
}

/** Runs a command with the config of Amsterdam's edge and expects success. */
async function patina(...words: readonly string[]): Promise<{ stdout: string }> {
  const { code, stdout, stderr } = await callPatina([...words, "--config", edge("ams").configFile]);
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  return { stdout };
}
