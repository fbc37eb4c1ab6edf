/**
 * Tests that objects from files, Docker, Consul and `patina apply` receive traffic through an edge.
 * Docker is a stand-in, the DNS server is the test's own, and Consul is a real agent on loopback.
 */
import { spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { DockerStandIn } from "#proxy/control/sources/docker/docker-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { runPatina, type ProcessExit } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const dns = createSocket("udp4");
/** The last byte of the loopback address to which every name resolves. */
let dnsAnswer = 1;
let engine: DockerStandIn;
let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;
let consulPorts: number[];

beforeAll(async () => {
  dns.on("message", (query, from) => dns.send(answerTo(query), from.port, from.address));
  await once(dns.bind(0, "127.0.0.1"), "listening");
  engine = await new DockerStandIn().listen();
  consulPorts = await freePorts(3);
  const config = {
    replica: { tombstone_retention_secs: 1_800 },
    consul: { client: { address: `127.0.0.1:${consulPorts[0]}` }, pull_secs: 0.1 },
    sources: {
      files: { path: "apps" },
      docker: { socket: engine.socket },
      consul: {},
      dns: { servers: [`127.0.0.1:${dns.address().port}`], interval_ms: 100 },
    },
  };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config },
    { name: "edge", kind: "edge", bootstrap: ["worker"] },
  ]);
  [worker, edge] = [cluster.host("worker"), cluster.host("edge")];
  mkdirSync(join(worker.folder, "apps"));
  writeFileSync(join(worker.folder, "apps", "none.json"), "[]");
  await cluster.start("worker", "edge");
});

afterAll(async () => {
  await cluster.close();
  await engine[Symbol.asyncDispose]();
  dns.close();
});

test("a machine in a watched file receives traffic, and follows its DNS name", async () => {
  const { port } = splitHostPort((await cluster.startMachine("from-file")).address);
  write("apps/shop.yaml", shopFile("shop", `http://web.test:${port}`));
  await edge.routes("shop.test", "from-file");
  dnsAnswer = 2;
  await until("the edge has the new address", async () =>
    (await edge.api("GET", "/v1/machines/shop-1")).text.includes(`127.0.0.2:${port}`),
  );
  expect(await worker.metric('patina_source_objects{source="files"}')).toBe(3);
  write("apps/shop.yaml", "machines: []");
  await edge.refuses("shop.test", 404);
});

test("a worker host's source problems are in the edge's overview, status and explain until they are fixed", async () => {
  const command = async (host: TestHost, ...words: string[]) =>
    (await runPatina([...words, "--config", host.configFile])).stdout;
  const overview = async () => (await edge.api("GET", "/v1/fleet")).text;
  write("apps/typo.yaml", "hostnames: [{id: typo.test, ap: typo}]");
  write("apps/open.yaml", "apps:\n  - id: open\n    settings:\n      sticky_header: $http_x_id\n");
  await until("the overview has both", async () => /typo\.yaml.*open\.yaml/.test(await overview()));
  const lines =
    /PROBLEM +The files source on worker .*typo\.yaml:1.*did you mean "app"[^]*WARNING .*sticky_header: .*write "x-id"/;
  expect(await command(edge, "status")).toMatch(lines);
  expect(await command(worker, "status")).toMatch(lines);
  const explained = await command(edge, "explain", "typo.test");
  expect(explained).toMatch(lines);
  expect(explained).not.toContain("PUT /v1/hostnames");
  expect((await edge.api("GET", "/v1/explain?url=typo.test")).text).toContain("typo.yaml");
  write("apps/typo.yaml", "[]");
  write("apps/open.yaml", "[]");
  await until("the overview has neither", async () => !(await overview()).includes(".yaml"));
});

test("a likely mistake from patina apply, and the edge's other warnings, are in a worker host's status", async () => {
  const apply = (settings: string) =>
    patina("apply", write("once.yaml", `apps: [{ id: once, settings: { ${settings} } }]`));
  await worker.api("PUT", "/v1/hostnames/once.test", { app: "once", tls: "auto" });
  await apply("");
  expect((await apply("sticky_header: $http_x_id")).stdout).toContain("1 changed");
  await until("the worker host lists both", async () =>
    /once may not work as intended: settings\.sticky_header[^]*once\.test .*no \[acme\]/.test(
      (await patina("status")).stdout,
    ),
  );
  await worker.api("DELETE", "/v1/hostnames/once.test");
  await apply("");
  await until(
    "the worker host lists neither",
    async () => !(await patina("status")).stdout.includes(" once"),
  );
});

test("a labelled container receives traffic until it is unhealthy", async () => {
  const { port } = splitHostPort((await cluster.startMachine("from-docker")).address);
  const container = engine.run("web", {
    labels: { "patina.app": "box", "patina.hostnames": "box.test" },
    ports: { "80/tcp": [{ HostIp: "0.0.0.0", HostPort: String(port) }] },
  });
  await edge.routes("box.test", "from-docker");
  container.State.Health = { Status: "unhealthy" };
  engine.emit(container, "health_status: unhealthy");
  await edge.refuses("box.test", 503);
  expect((await edge.api("GET", "/v1/machines/worker:docker:web")).text).toContain("critical");
});

test(
  "a tagged Consul service receives traffic while its checks pass",
  needs("consul"),
  async () => {
    const { port } = splitHostPort((await cluster.startMachine("from-consul")).address);
    await using consul = await startConsul();
    const Tags = ["patina", "patina.hostnames=api.test"];
    const Check = { CheckID: "up", TTL: "10m", Status: "passing" };
    await consul.put("service/register", { Name: "untagged", Port: port });
    await consul.put("service/register", { Name: "api", Port: port, Tags, Check });
    await edge.routes("api.test", "from-consul");
    expect((await edge.api("GET", "/v1/machines")).text).not.toContain("untagged");
    for (const [down, up] of [
      ["check/fail/up", "check/warn/up"],
      ["maintenance?enable=true", "maintenance?enable=false"],
    ] as const) {
      await consul.put(down);
      await edge.refuses("api.test", 503);
      await consul.put(up);
      await edge.routes("api.test", "from-consul");
    }
    await consul.put("service/deregister/api");
    await edge.refuses("api.test", 404);
  },
);

test("patina apply shows a diff with --dry-run, and writes only what differs", async () => {
  const file = write("cart.yaml", shopFile("cart", "cart.test:81"));
  expect((await patina("apply", file)).stdout).toContain("3 created, 0 changed, 0 unchanged");
  write("cart.yaml", shopFile("cart", "cart.test:82"));
  expect((await patina("apply", file, "--dry-run")).stdout.split("\n")).toEqual([
    "~ machine cart-1",
    '    ~ services.web.address: "cart.test:81" -> "cart.test:82"',
    "0 to create, 1 to change, 2 unchanged; nothing was written",
    "",
  ]);
  expect((await patina("apply", file)).stdout).toContain("0 created, 1 changed, 2 unchanged");
});

test("patina apply writes nothing if one file in the directory has an unknown field", async () => {
  mkdirSync(join(worker.folder, "batch"));
  write("batch/a.yaml", shopFile("good", "192.0.2.1:80"));
  write("batch/b.toml", 'id = "b"\napp = "b"\nstate = "started"\ncheck = []');
  const { code, stderr } = await patina("apply", join(worker.folder, "batch"));
  expect(stderr).toContain('b.toml:4:1: machine b: check: unknown field; did you mean "checks"?');
  expect([code === 0, (await worker.api("GET", "/v1/apps/good")).status]).toEqual([false, 404]);
});

test("patina publish locates an unknown field, and rejects it only with --strict", async () => {
  const file = write(
    "typo.json",
    '[{"id": "typo", "app": "t", "state": "started",\n "check": []}]',
  );
  const strict = await patina("publish", file, "--strict");
  expect(strict.stderr).toContain(`${file}:2:2`);
  expect((await worker.api("GET", "/v1/machines/typo")).status).toBe(404);
  expect(await patina("publish", file)).toMatchObject({
    code: 0,
    stderr: `typo: check: unknown field, ignored; did you mean "checks"? (${file}:2:2)\n`,
  });
});

test("patina status warns about a tombstone retention below an hour", async () => {
  const warning = "replica.tombstone_retention_secs: 1800 seconds is less than an hour";
  expect((await patina("status")).stdout).toMatch(new RegExp(`^WARNING .*${warning}`, "m"));
  expect(JSON.parse((await patina("status", "--json")).stdout)).toMatchObject({
    warnings: [expect.stringContaining(warning)],
  });
});

test("patina apply --dry-run checks rules against the published and the declared hostnames", async () => {
  for (const name of ["kept", "moved"])
    await worker.api("PUT", `/v1/hostnames/${name}.test`, { app: "plan" });
  const file = write(
    "plan.yaml",
    `hostnames: [{ id: bücher.test, app: plan }, { id: moved.test, app: other }]
apps:
  - id: plan
    settings:
      routes:
        - hostnames: [kept.test, xn--bcher-kva.test, moved.test, kept.tset]
          respond: { status: 403 }
`,
  );
  const { code, stderr } = await patina("apply", file, "--dry-run");
  expect([code, (await worker.api("GET", "/v1/apps/plan")).status]).toEqual([0, 404]);
  expect(stderr).toContain(
    "app plan: settings.routes: the app does not have the hostname moved.test or kept.tset,",
  );
});

test("patina explain counts the problems of other apps, and lists its own and those without an app", async () => {
  const explain = async () =>
    (await runPatina(["explain", "ledger.test", "--config", edge.configFile])).stdout;
  write(
    "apps/two.yaml",
    "hostnames: [{ id: ledger.test, app: ledger }]\napps: [{ id: wiki, settings: { sticky_header: $http_x_id } }]",
  );
  engine.run("own", { labels: { "patina.app": "ledger", "patina.prot": "80" } });
  engine.run("foreign", { labels: { "patina.app": "wiki", "patina.prot": "80" } });
  engine.run("nameless", { labels: { "patina.prot": "80" } });
  const names = ["two.yaml", "container own", "container foreign", "container nameless"];
  await until("the edge has the problems", async () => {
    const { text } = await edge.api("GET", "/v1/fleet");
    return names.every((name) => text.includes(name));
  });
  await until("the edge has the hostname", async () => !(await explain()).includes("no app has"));
  const explained = await explain();
  expect(names.filter((name) => explained.includes(name))).toEqual([
    "container own",
    "container nameless",
  ]);
  expect(explained).toMatch(/^WARNING {2}\d+ problems of other apps are not shown/m);
});

function patina(...args: string[]): Promise<ProcessExit> {
  return runPatina(["--config", worker.configFile, ...args]);
}

function write(name: string, text: string): string {
  writeFileSync(join(worker.folder, name), text);
  return join(worker.folder, name);
}

function shopFile(app: string, address: string): string {
  return `apps: [{ id: ${app}, settings: { body_bytes_max: 1MB } }]
hostnames: [{ id: ${app}.test, app: ${app} }]
machines:
  - { id: ${app}-1, app: ${app}, state: started, services: [{ name: web, address: "${address}" }] }
`;
}

/** Returns a DNS response with the query's question and one A record (RFC 1035, section 4.1). */
function answerTo(query: Buffer): Buffer {
  const question = query.subarray(12, query.indexOf(0, 12) + 5);
  const header = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
  const record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, dnsAnswer];
  return Buffer.concat([query.subarray(0, 2), Buffer.from(header), question, Buffer.from(record)]);
}

/** Starts a Consul agent that listens only on loopback and makes no outgoing connections. */
async function startConsul(): Promise<
  AsyncDisposable & { put(path: string, body?: unknown): Promise<void> }
> {
  const [http, server, serf_lan] = consulPorts;
  const config = write(
    "consul.json",
    JSON.stringify({
      node_name: "test",
      bind_addr: "127.0.0.1",
      client_addr: "127.0.0.1",
      disable_update_check: true,
      connect: { enabled: false },
      ports: { http, server, serf_lan, serf_wan: -1, dns: -1, grpc: -1 },
    }),
  );
  const child = spawn("consul", ["agent", "-dev", "-config-file", config], { stdio: "ignore" });
  const exited = once(child, "exit");
  const url = `http://127.0.0.1:${http}/v1/agent`;
  await until("Consul responds", () =>
    fetch(`${url}/self`).then(
      ({ ok }) => ok,
      () => false,
    ),
  );
  return {
    put: async (path, body) => {
      const response = await fetch(`${url}/${path}`, { method: "PUT", body: JSON.stringify(body) });
      expect([response.status, await response.text()]).toEqual([200, ""]);
    },
    [Symbol.asyncDispose]: async () => {
      child.kill("SIGKILL");
      await exited;
    },
  };
}
