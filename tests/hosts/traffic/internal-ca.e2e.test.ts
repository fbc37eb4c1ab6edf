/** Tests the internal CA on two edges, and the reports about hostnames that get no certificate. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { get } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";

const directory = mkdtempSync(join(tmpdir(), "patina-internal-ca-"));
const sites = join(directory, "sites");
const PATIENT = { timeout: 30_000, interval: 200 };
let cluster: Cluster;
let edge: TestHost;
let ports: number[];

beforeAll(async () => {
  const keyFile = join(directory, "edge.key");
  createEdgeKeyFile(keyFile);
  mkdirSync(sites);
  ports = await freePorts(3);
  const configOf = (at: number) => ({
    certificates: { edge_key_file: keyFile, internal_zones: ["office.org"] },
    proxy: { tls: { addr: `127.0.0.1:${ports[at]}`, redirect_http: "public" } },
  });
  // No CA listens on this port.
  const acme = {
    directory: `http://127.0.0.1:${ports[2]}/`,
    check_dns: false,
    default_tls: "auto",
    retry_ms: "1s",
  };
  cluster = await Cluster.create([
    { name: "first", kind: "edge", config: { ...configOf(0), acme } },
    { name: "second", kind: "edge", bootstrap: ["first"], config: configOf(1) },
  ]);
  edge = cluster.host("first");
  await cluster.start("first", "second");
  await edge.publish("shop.org", await cluster.startMachine("one"));
}, 120_000);

afterAll(async () => {
  await cluster.close();
  rmSync(directory, { recursive: true });
});

test("both edges serve private names with certificates of the root that patina certs root prints", async () => {
  expect((await patina("certs", "root")).stderr).toContain("does not exist yet");
  for (const hostname of ["nas.lan", "*.office.org"])
    await edge.put(`/v1/hostnames/${hostname}`, { app: "one", tls: "internal" });
  await expect
    .poll(async () => (await edge.api("GET", "/v1/certificates/-/root")).status, PATIENT)
    .toBe(200);
  const { stdout: root, stderr } = await patina("certs", "root");
  expect(stderr).toContain("update-ca-certificates");
  for (const port of ports.slice(0, 2)) {
    for (const host of ["nas.lan", "wiki.office.org"])
      await expect.poll(() => requestHttps(port, host, root), PATIENT).toBe(200);
  }
  expect((await patina("certs", "list")).stdout).toMatch(/nas\.lan +internal +valid/);
});

test("HTTP is redirected only once the hostname has a certificate", async () => {
  await edge.put("/v1/hostnames/office.org", { app: "one" });
  const request = () => edge.request("office.org");
  await expect
    .poll(request, PATIENT)
    .toMatchObject({ status: 503, text: expect.stringContaining("no certificate") });
  await edge.put("/v1/hostnames/office.org", { app: "one", tls: "internal" });
  await expect.poll(request, PATIENT).toMatchObject({ status: 301 });
});

test.each(["unpublished.org", "203.0.113.9"])(
  "HTTP for %s, which no app has, gets 404 instead of a certificate error",
  async (host) => {
    await expect
      .poll(() => edge.request(host), PATIENT)
      .toMatchObject({ status: 404, text: expect.stringContaining("No app is configured") });
    expect((await patina("explain", `http://${host}:81/`)).stdout).toMatch(
      new RegExp(`sites/.*patina hostnames add ${host} --app[^]*result: .*404`),
    );
  },
);

test("a hostname with tls: off serves HTTP while it has no certificate, and the app's other hostnames do not", async () => {
  const statusOf = (host: string) => async () => (await edge.request(host)).status;
  const add = (...words: string[]) =>
    patina("hostnames", "add", ...words, "--app", "one", "--replace");
  await add("intranet.org", "*.open.org", "**.deep.open.org", "--tls", "off");
  await add("closed.open.org");
  for (const host of ["intranet.org", "a.open.org", "a.b.deep.open.org"])
    await expect.poll(statusOf(host), PATIENT).toBe(200);
  for (const host of ["closed.open.org", "shop.org"])
    await expect.poll(statusOf(host), PATIENT).toBe(503);
  expect((await patina("explain", "http://intranet.org/")).stdout).not.toMatch(
    /^ +\w+ +(?:certificate|redirect) /m,
  );
  expect((await edge.api("GET", "/v1/apps/one")).text).not.toContain("redirect_https");
  const { pem: certificate, keyPem: key } = await makeCustomCertificate({
    subject: "CN=a",
    names: ["a.open.org"],
  });
  await edge.put("/v1/certificates/a.open.org", { certificate, key });
  await expect.poll(statusOf("a.open.org"), PATIENT).toBe(301);
  await add("intranet.org", "--tls", "auto");
  await expect.poll(statusOf("intranet.org"), PATIENT).toBe(503);
  await patina("hostnames", "rm", "intranet.org", "closed.open.org");
});

test("without [acme], when_ready redirects only a hostname with a certificate, and true redirects any", async () => {
  const publish = (choice: unknown) =>
    edge.put("/v1/apps/two", { settings: { redirect_https: choice } });
  const statusOf = (host: string) => async () =>
    (await cluster.host("second").request(host)).status;
  await publish("when_ready");
  for (const host of ["nas", "two.lan"])
    await edge.put(`/v1/hostnames/${host}`, { app: "two", tls: "internal" });
  await expect.poll(statusOf("two.lan"), PATIENT).toBe(301);
  expect(await cluster.host("second").request("nas")).toMatchObject({
    status: 503,
    text: expect.stringContaining("no certificate"),
  });
  await publish(true);
  await expect.poll(statusOf("nas"), PATIENT).toBe(301);
  await edge.api("DELETE", "/v1/hostnames/nas");
});

test("patina status names each hostname without a certificate and the cause, before any visit", async () => {
  await edge.put("/v1/hostnames/*.apps.org", { app: "one" });
  await edge.put("/v1/hostnames/bank.org", { app: "one", tls: "internal" });
  await edge.put("/v1/hostnames/*.plain.org", { app: "one", tls: "off" });
  const status = async () => (await patina("status")).stdout.replaceAll(/\s+/g, " ");
  await expect
    .poll(status, PATIENT)
    .toMatch(/shop\.org has no certificate, so HTTPS fails: .*the CA/);
  const text = await status();
  expect(text).toMatch(
    /\*\.apps\.org has no certificate, so HTTPS fails: a wildcard needs DNS validation/,
  );
  expect(text).toMatch(/bank\.org has no certificate, so HTTPS fails: .*internal_zones/);
  expect(text).not.toContain("plain.org");
});

test("patina check warns about sites and DNS providers that cannot get a certificate", async () => {
  const hostnames = [
    { id: "*.own.org" },
    { id: "*.other.org" },
    { id: "*.delegated.org" },
    { id: "*.home.arpa", tls: "internal" },
    { id: "**.deep.org" },
    { id: "bank.org", tls: "internal" },
  ];
  writeFileSync(
    join(sites, "a.json"),
    JSON.stringify({ hostnames: hostnames.map((one) => ({ ...one, app: "one" })) }),
  );
  const providers = JSON.stringify([
    {
      provider: "cloudflare",
      zones: ["own.org", "_acme-challenge.delegated.org"],
      secret_env: "UNSET_TOKEN",
    },
  ]);
  const { stderr } = await patina(
    "check",
    "--set",
    `sources.files.path=${sites}`,
    "--set",
    `acme.dns_providers=${providers}`,
  );
  expect(stderr).toContain("acme.dns_providers.0: the variable that secret_env names is not set");
  expect(stderr).toContain("*.other.org is in no zone of acme.dns_providers");
  expect(stderr).toMatch(/\*\*\.deep\.org gets no certificate.*set tls: off/);
  expect(stderr).toMatch(/bank\.org gets no certificate.*internal_zones/);
  expect(stderr).toMatch(/\*\.home\.arpa gets no certificate.*as in \*\.lab\.home\.arpa/);
  expect(stderr).not.toMatch(/\*\.(?:own|delegated)\.org/);
});

function patina(...words: string[]) {
  return callPatina([...words, "--config", edge.configFile]);
}

function requestHttps(port: number, host: string, ca: string): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = {
      host: "127.0.0.1",
      port,
      servername: host,
      headers: { host },
      ca,
      agent: false,
    };
    get(options, (response) => resolve(response.resume().statusCode)).on("error", reject);
  });
}
