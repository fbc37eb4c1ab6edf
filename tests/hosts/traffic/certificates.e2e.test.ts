/**
 * Tests stored certificates on a platform with two regions: a worker host and an edge in one, and an
 * edge without the addon in the other.
 */
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "node:tls";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { readEdgeKeys } from "#proxy/certificates/edge-keys.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { until } from "../../support/request-fixture.ts";

const directory = mkdtempSync(join(tmpdir(), "patina-certs-"));
const keyFile = join(directory, "edge.key");
const watched = join(directory, "watched");
const issuer = await makeCustomCertificate({ subject: "CN=Intermediate" });
let cluster: Cluster;
let [worker, near]: TestHost[] = [];
let ports: number[];

beforeAll(async () => {
  expect(await callPatina(["certs", "key", "create", keyFile])).toMatchObject({ code: 0 });
  mkdirSync(watched);
  ports = await freePorts(2);
  const globals = await globalListeners(2);
  const edgeConfig = (index: number, region: string) => ({
    replica: { region },
    global: globals[index]!.section,
    certificates: { edge_key_file: keyFile },
    proxy: { tls: { addr: `127.0.0.1:${ports[index]}` } },
  });
  const certificates = { edge_key_file: `${keyFile}.pub`, directory: watched };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: { replica: { region: "ams" }, certificates } },
    { name: "near", kind: "edge", bootstrap: ["worker"], config: edgeConfig(0, "ams") },
    {
      name: "far",
      kind: "edge",
      config: edgeConfig(1, "syd"),
      env: { PATINA_SOCKETS_ADDON: "off" },
    },
  ]);
  [worker, near] = [cluster.host("worker"), cluster.host("near")];
  await writeCertificate(join(watched, "site.pem"), "watched", "watched.test");
  await cluster.start("worker", "near", "far");
}, 120_000);

afterAll(async () => {
  await cluster.close();
  rmSync(directory, { recursive: true });
});

test("a certificate in a worker host's directory is served in every region", async () => {
  await servedEverywhere("watched.test", "watched");
  expect(
    await near!.metric('patina_tls_certificate_lookups_total{result="found"}'),
  ).toBeGreaterThan(0);
});

test("an edge's metrics count the stored certificates, and report their first expiry", async () => {
  const valid = () => near!.metric('patina_stored_certificates{validity="valid"}');
  await expect.poll(valid, { timeout: 60_000, interval: 250 }).toBe(1);
  const expirySecs = await near!.metric("patina_stored_certificate_expiry_seconds");
  expect(expirySecs).toBeGreaterThan(Date.now() / 1_000);
});

test("patina certs adds, replaces, lists and removes a certificate, and rejects bad input", async () => {
  const file = join(directory, "a.pem");
  for (const label of ["first", "second"]) {
    await writeCertificate(file, label, "a.test");
    expect((await certs(worker!, "add", file)).stdout).toMatch(/^a.test: added/);
    await servedEverywhere("a.test", label);
  }
  expect((await certs(worker!, "add", file)).stdout).toBe("a.test: unchanged\n");
  const otherName = await certs(worker!, "add", file, "--hostname", "b.test");
  expect(otherName.stderr).toContain("not valid for b.test, but for a.test (CERTIFICATE_INVALID)");
  expect((await worker!.api("PUT", "/v1/certificates/a.test", { key: 1 })).status).toBe(422);
  expect((await certs(worker!, "renew", "a.test")).stderr).toContain("ACME does not manage a.test");
  expect((await certs(near!, "list", "--global")).stdout).toMatch(/a.test +uploaded +valid/);
  expect((await certs(worker!, "show", "a.test")).stdout).toMatch(/issuer +CN=Intermediate/);
  expect((await certs(worker!, "rm", "a.test")).stdout).toBe("a.test: removed\n");
  await servedEverywhere("a.test", null);
  expect((await worker!.api("GET", "/v1/certificates/a.test")).status).toBe(404);
});

test("patina certs add serves a certificate without SNI if it has only addresses, or on request", async () => {
  const file = join(directory, "address.pem");
  await writeCertificate(file, "address", "127.0.0.1", "::1");
  expect((await certs(worker!, "add", file)).stdout).toMatch(/^127.0.0.1: added.*\n\[::1\]: added/);
  await servedEverywhere("", "address");
  await writeCertificate(file, "customer", "customer.test", "127.0.0.1");
  expect((await certs(worker!, "add", file)).stderr).toContain("--hostname 127.0.0.1");
  await servedEverywhere("customer.test", "customer");
  await servedEverywhere("", "address");
  await certs(worker!, "add", file, "--hostname", "127.0.0.1");
  await servedEverywhere("", "customer");
  await certs(worker!, "rm", "127.0.0.1", "::1", "customer.test");
  await servedEverywhere("", null);
});

test("a session resumes on the other region's edge, and certificates are served after a crash", async () => {
  await servedEverywhere("watched.test", "watched");
  const { session } = await visit(ports[0]!, "watched.test");
  expect(await visit(ports[1]!, "watched.test", session)).toMatchObject({ isResumed: true });
  const pid = near!.edgePid();
  process.kill(pid, "SIGKILL");
  await until("the edge has been restarted", () => (near!.childPid() ?? pid) !== pid);
  expect(await visit(ports[0]!, "watched.test")).toMatchObject({ label: "watched" });
  expect(await visit(ports[0]!, "watched.test", session)).toMatchObject({ isResumed: true });
  await near!.ready();
});

test("no handshake fails while the edge key is rotated", async () => {
  await servedEverywhere("watched.test", "watched");
  const oldKey = readFileSync(keyFile, "utf8");
  const stop = new AbortController();
  const traffic = ports.map(async (port) => {
    while (!stop.signal.aborted) expect((await visit(port, "watched.test")).label).toBe("watched");
  });
  for (const step of ["add", "activate"]) await certs(near!, "key", step, keyFile);
  await until(
    "the edge has resealed the keys",
    async () => (await certs(near!, "reseal")).code === 0,
  );
  await certs(near!, "key", "retire", keyFile, "--yes");
  const [{ id }] = readEdgeKeys(keyFile);
  for (const [host, ...flags] of [[worker!], [cluster.host("far"), "--global"]] as const) {
    await until("the resealed key has replicated", async () => {
      return (await certs(host, "show", "watched.test", ...flags)).stdout.includes(id);
    });
  }
  stop.abort();
  await Promise.all(traffic);
  expect(readFileSync(keyFile, "utf8")).not.toContain(oldKey);
});

function certs(host: TestHost, ...words: string[]) {
  return callPatina(["certs", ...words, "--config", host.configFile]);
}

async function writeCertificate(file: string, label: string, ...names: string[]): Promise<void> {
  const leaf = await makeCustomCertificate({ subject: `CN=${label}`, issuer, names });
  writeFileSync(file, issuer.pem + leaf.keyPem + leaf.pem);
}

/** Waits until every edge serves the certificate with this common name, or rejects the name if null. */
async function servedEverywhere(name: string, label: string | null): Promise<void> {
  for (const port of ports) {
    await until(`${name} gets ${label}`, async () => {
      return ((await visit(port, name).catch(() => null))?.label ?? null) === label;
    });
  }
}

async function visit(port: number, servername: string, session?: Buffer) {
  const socket = connect({
    host: "127.0.0.1",
    port,
    servername,
    session,
    rejectUnauthorized: false,
  });
  try {
    const [[ticket]] = await Promise.all([once(socket, "session"), once(socket, "secureConnect")]);
    const label = socket.getPeerCertificate().subject?.CN;
    return { label, isResumed: socket.isSessionReused(), session: ticket as Buffer };
  } finally {
    socket.destroy();
  }
}
