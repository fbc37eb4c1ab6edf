/** Tests that `patina status` and `patina explain` name the causes of outages, with real processes. */
import { readFileSync, writeFileSync } from "node:fs";
import { once } from "node:events";
import { createConnection } from "node:net";
import { join } from "node:path";
import { connect } from "node:tls";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";

const PATIENT = { timeout: 60_000, interval: 250 };
const BALANCER = "127.0.0.9";
let cluster: Cluster;
let ams: TestHost;
let nrt: TestHost;
let worker: TestHost;
let httpsPort = 0;
let closedPort = 0;

async function patina(host: TestHost, ...words: string[]): Promise<string> {
  const { stdout, stderr } = await callPatina([...words, "--config", host.configFile]);
  return stdout + stderr;
}

beforeAll(async () => {
  const [first, second] = await globalListeners(2);
  [httpsPort = 0, closedPort = 0] = await freePorts(2);
  const https = {
    proxy: { tls: { addr: `127.0.0.1:${httpsPort}` }, proxy_protocol_from: [BALANCER] },
    certificates: { edge_key_file: "edge.key" },
  };
  cluster = await Cluster.create([
    { name: "ams", kind: "edge", config: { replica: { region: "ams" }, global: first!.section } },
    { name: "worker", kind: "worker", config: { replica: { region: "nrt" } } },
    {
      name: "nrt",
      kind: "edge",
      bootstrap: ["worker"],
      config: { replica: { region: "nrt" }, global: second!.section, ...https },
    },
  ]);
  [ams, nrt, worker] = [cluster.host("ams"), cluster.host("nrt"), cluster.host("worker")];
  await callPatina(["certs", "key", "create", join(nrt.folder, "edge.key")]);
  await cluster.start("ams", "worker", "nrt");
  // This name resolves without a DNS server.
  await worker.put("/v1/hostnames/localhost", { app: "shop" });
  await worker.put("/v1/machines/shop-1", {
    app: "shop",
    state: "started",
    services: [{ name: "web", address: `127.0.0.1:${closedPort}` }],
  });
  await nrt.refuses("localhost", 502);
});

afterAll(() => cluster.close());

test("an app that refuses connections is in the status of every host, the dashboard and the gauge", async () => {
  await expect
    .poll(() => patina(nrt, "status"), PATIENT)
    .toMatch(/^FAILING .* shop .*shop-1.*ECONNREFUSED.*\n +fix: /m);
  for (const host of [worker, ams])
    await expect
      .poll(() => patina(host, "status"), PATIENT)
      .toMatch(/^WARNING +On nrt: requests fail .* shop /m);
  await expect
    .poll(async () => (await nrt.api("GET", "/v1/fleet")).text, PATIENT)
    .toContain("app-failing");
  expect(await nrt.metric('patina_conditions{code="app-failing"}')).toBe(1);
});

test("patina explain --probe tests a machine of its own region, and the gateway of another", async () => {
  const probe = (host: TestHost) => patina(host, "explain", "http://localhost/", "--probe");
  await expect
    .poll(() => probe(nrt), PATIENT)
    .toMatch(/shop-1 .*connection refused[^]*first failing step: machine/);
  await expect.poll(() => probe(ams), PATIENT).toMatch(/ok +gateway +gateway\/nrt/);
});

test("a published hostname without a certificate or tls: off is in the status and in both explanations", async () => {
  await worker.put("/v1/hostnames/plain.test", { app: "shop", tls: "off" });
  await worker.put("/v1/hostnames/*.plain.test", { app: "shop", tls: "off" });
  await nrt.refuses("any.plain.test", 502);
  const names = "SELECT name FROM patina_certificates WHERE kind = 'tls'";
  await expect.poll(() => patina(nrt, "query", "--global", names), PATIENT).toContain("*.plain");
  for (const servername of ["invented.test", "plain.test", "any.plain.test", "localhost"])
    await once(connect({ host: "127.0.0.1", port: httpsPort, servername }), "error");
  await expect
    .poll(() => patina(nrt, "status"), PATIENT)
    .toMatch(/^TLS .* no certificate for localhost$/m);
  await expect
    .poll(() => patina(nrt, "explain", "localhost"), PATIENT)
    .toContain("first failing step: certificate");
  await expect
    .poll(async () => (await nrt.api("GET", "/v1/explain?url=localhost")).text, PATIENT)
    .toContain("has no certificate");
});

test.each([
  [{ ip_allow: ["10.0.0.0/8"] }, /FAILED +access +IP rules/],
  [{ maintenance: true }, /FAILED +access +maintenance/],
  [{ redirect_https: true }, /redirect .*public_port/],
])("patina explain names the effect of the settings %j", async (settings, line) => {
  await worker.put("/v1/apps/shop", { settings });
  await expect
    .poll(() => patina(nrt, "explain", "http://localhost/", "--client", "192.0.2.1"), PATIENT)
    .toMatch(line);
});

test.each([
  [{ respond: { headers: { "x-key": "hunter2" } } }, "x-key: [secret]"],
  [{ redirect: { path: "/new" }, response_headers: { "x-key": "hunter2" } }, "location: /new"],
])("patina explain hides the header values of the rule %j", async (rule, line) => {
  await worker.put("/v1/apps/shop", { settings: { routes: [rule] } });
  await expect.poll(() => patina(nrt, "explain", "localhost"), PATIENT).toContain(line);
  expect(await patina(nrt, "explain", "localhost", "--json")).not.toContain("hunter2");
});

test("patina explain and status report connections that lack the required PROXY header", async () => {
  expect(await patina(nrt, "explain", "localhost")).not.toContain("PROXY header");
  const socket = createConnection({ host: "127.0.0.1", port: httpsPort, localAddress: BALANCER });
  // The edge may reset the connection.
  socket
    .on("error", () => undefined)
    .resume()
    .write("GET / HTTP/1.1\r\n\r\n");
  await expect
    .poll(() => patina(nrt, "explain", "localhost"), PATIENT)
    .toMatch(/PROXY header.*\n +fix: .*proxy_protocol_from/);
  await expect.poll(() => patina(nrt, "status"), PATIENT).toContain("sends no PROXY header");
});

test("a hostname that names an unknown app is in the status", async () => {
  await worker.put("/v1/hostnames/typo.test", { app: "shpo" });
  await expect.poll(() => patina(nrt, "status"), PATIENT).toContain("shpo, which does not exist");
});

test("a change of the config file that is not in effect is in the status", async () => {
  const text = readFileSync(nrt.configFile, "utf8");
  writeFileSync(nrt.configFile, `${text}\n[usage]\nmetrics_apps_max = 7\n`);
  expect(await patina(nrt, "status")).toMatch(/not in effect .*usage\.metrics_apps_max/);
});

test("the status lists the mistakes of an edited config file on separate lines", async () => {
  const text = readFileSync(nrt.configFile, "utf8");
  writeFileSync(nrt.configFile, `${text}\n[dns]\nno_such_key = 1\nnor_this = 2\n`);
  const status = await patina(nrt, "status");
  writeFileSync(nrt.configFile, text);
  expect(status).toMatch(
    /^WARNING +the config file cannot be compared.*no_such_key.*\n {9}.*nor_this/m,
  );
  expect(status).not.toContain("\\n");
});

test("a worker host that stops is in the edge's status", async () => {
  await worker.end();
  await expect.poll(() => patina(nrt, "status"), PATIENT).toMatch(/^DOWN .* worker is down/m);
});
