/**
 * Tests automatic certificates with an edge in each of two regions. The CA connects to a forwarder,
 * so that a test can choose the edge that it reaches, or delay the validation.
 */
import { X509Certificate } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { copyFileSync } from "node:fs";
import { get } from "node:https";
import { type AddressInfo, connect, createServer } from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream";
import type { TLSSocket } from "node:tls";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { DemoCa } from "#cli/demo/demo-ca.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { Rendezvous } from "#proxy/control/certificates/acme/core/rendezvous.ts";
import { type Pebble, startPebble } from "#proxy/control/certificates/acme/pebble-fixture.ts";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { send, until } from "../../support/request-fixture.ts";

const EDGES = ["ams", "nrt"] as const;
type EdgeName = (typeof EDGES)[number];
type Records = Record<string, Record<string, unknown> | undefined>;

let cluster: Cluster;
let worker: TestHost;
let root = "";
const ports = new Map<EdgeName, { https: number; globalApi: number }>();
const actors = new Map<EdgeName, string>();
/** Resolves to the edge that the CA's next connection reaches. */
let validatedEdge: () => Promise<EdgeName> = () => Promise.resolve("ams");
let isPartitioned = false;
const closers: (() => unknown)[] = [];

describe("with the demo CA", () => {
  let ca: DemoCa;
  beforeAll(async () => {
    ca = await DemoCa.start({ port: 0, validationPort: await forwarder(httpPortOf) });
    closers.push(() => ca[Symbol.asyncDispose]());
    root = ca.rootPem;
    // These tests count orders, so an edge must not take over from one that is merely slow.
    const acme = { check_dns: false, app_orders_max: 4, takeover_ms: "10m" };
    await startCluster({ directory: ca.directoryUrl, ...acme });
  });
  afterAll(stopCluster);

  test("a hostname with tls auto gets a certificate through an edge that does not order it, despite the app's rules", async () => {
    const settings = { ip_allow: ["192.0.2.0/24"], redirect_https: true };
    await worker.put("/v1/apps/locked", { settings });
    await worker.put("/v1/hostnames/plain.test", { app: "locked" });
    const hostname = orderedBy("ams", "locked");
    validatedEdge = () => Promise.resolve("nrt");
    await worker.put(`/v1/hostnames/${hostname}`, { app: "locked", tls: "auto" });
    await becomes(hostname, "active");
    expect(await servedEverywhere(hostname)).toBe(serialOf(await recordsOf("ams", hostname)));
    expect(ca.orders.map((order) => order.hostname)).toEqual([hostname]);
    expect(await recordsOf("ams", "plain.test")).toEqual({});
  });

  test("the challenge of an app's own ACME client reaches the app", async () => {
    for (const edge of EDGES) {
      const response = await cluster
        .host(edge)
        .request("one.test", "/.well-known/acme-challenge/their-token");
      expect(response).toMatchObject({ status: 200, text: "one" });
    }
  });

  test("a CA that returns garbage causes a failed status, and its retries write nothing", async () => {
    let requests = 0;
    ca.intercept = (_path, response) =>
      response.writeHead(500 + ((requests += 1) % 3)).end("<html>") !== null;
    await worker.put("/v1/hostnames/outage.test", { app: "one", tls: "auto" });
    await becomes("outage.test", "failed");
    const writeTimes = new Set<unknown>();
    for (let round = 0; round < 6; round += 1) {
      const goal = requests + 1;
      await until("an edge has retried", () => requests >= goal);
      writeTimes.add((await recordsOf("ams", "outage.test"))["status"]?.["at"]);
    }
    // Each edge writes its first failure, which can arrive at any time during the retries.
    expect(writeTimes).not.toContain(undefined);
    expect(writeTimes.size).toBeLessThanOrEqual(EDGES.length);
    ca.intercept = () => false;
    await becomes("outage.test", "active");
  });

  test("the API returns the tls field, and publishing without it removes the status", async () => {
    const path = "/v1/hostnames/outage.test";
    expect(JSON.parse((await worker.api("GET", path)).text)).toMatchObject({ tls: "auto" });
    expect(await worker.put(path, { app: "one", tls: "auto" })).toMatchObject({ version: null });
    expect((await worker.api("PUT", path, { app: "one", tls: "on" })).status).toBe(422);
    await worker.put(path, { app: "one" });
    expect(JSON.parse((await worker.api("GET", path)).text)).not.toHaveProperty("tls");
    await becomes("outage.test", undefined);
  });

  test("an app's limit on orders applies across the edges, and does not affect another app", async () => {
    await worker.publish("many.test", await cluster.startMachine("many"));
    for (const edge of EDGES) await cluster.host(edge).routes("many.test", "many");
    const [keeper] = new Rendezvous([...actors.values()]).candidatesFor("many");
    const [near, far] = actors.get("ams") === keeper ? EDGES : EDGES.toReversed();
    const orders = [
      [orderedBy(far!, "a"), "many", "active"],
      [orderedBy(far!, "b"), "many", "active"],
      [orderedBy(far!, "c"), "many", "active"],
      [orderedBy(near!, "d"), "many", "active"],
      [orderedBy(near!, "e"), "many", "rate-limited"],
      [orderedBy(near!, "f"), "one", "active"],
    ] as const;
    for (const [hostname, app, state] of orders) {
      await worker.put(`/v1/hostnames/${hostname}`, { app, tls: "auto" });
      await becomes(hostname, state);
    }
    const delayed = 'patina_global_acme_failing_hostnames{cause="app_limit"}';
    await until(
      "the metric counts it",
      async () => (await cluster.host(near!).metric(delayed)) === 1,
    );
  });
});

describe("with Pebble", needs("pebble"), () => {
  let pebble: Pebble;
  beforeAll(async () => {
    const tlsPort = await forwarder((edge) => ports.get(edge)?.https ?? 0);
    pebble = await startPebble({ httpPort: await forwarder(httpPortOf), tlsPort });
    closers.push(() => pebble.stop());
    root = pebble.root;
    await startCluster({
      ...pebble.config,
      challenges: ["tls-alpn-01", "http-01"],
      default_tls: "auto",
    });
  });
  afterAll(stopCluster);

  test("a hostname waits for DNS, and is then validated by TLS-ALPN-01 at the other edge", async () => {
    const hostname = orderedBy("ams", "moving");
    validatedEdge = () => Promise.resolve("nrt");
    await pebble.dns("add-a", { host: hostname, addresses: ["127.0.0.9"] });
    await worker.put(`/v1/hostnames/${hostname}`, { app: "one" });
    await becomes(hostname, "waiting-for-dns");
    await pebble.dns("clear-a", { host: hostname });
    await servedEverywhere(hostname);
    expect(cluster.host("ams").log.filter((line) => line["hostname"] === hostname)).toMatchObject([
      { event: "acme-issued" },
    ]);
  });

  test("a renewal under traffic reaches both edges without a failed request", async () => {
    const first = await servedEverywhere("one.test");
    const statuses = new Set<unknown>();
    await worker.api("POST", "/v1/certificates/one.test/renew");
    await until("both edges serve a new certificate", async () => {
      const responses = await Promise.all(
        [...EDGES, ...EDGES].map((edge) =>
          requestHttps(edge, "one.test").catch((error: unknown) => ({
            status: error,
            serial: first,
          })),
        ),
      );
      for (const { status } of responses) statuses.add(status);
      return responses.every(({ serial }) => serial !== first);
    });
    expect([...statuses]).toEqual([200]);
  });

  test("both sides of a partition order a certificate, and serve the same one after it heals", async () => {
    const hostname = orderedBy("ams", "split");
    await pebble.dns("add-a", { host: hostname, addresses: ["127.0.0.9"] });
    // With only the default, nrt would wait until an edge of the hostname's region confirms the order.
    await worker.put(`/v1/hostnames/${hostname}`, { app: "one", tls: "auto" });
    await becomes(hostname, "waiting-for-dns");
    await until(
      "nrt has the status",
      async () => (await recordsOf("nrt", hostname))["status"] !== undefined,
    );
    isPartitioned = true;
    await pebble.dns("clear-a", { host: hostname });
    const serials: (string | undefined)[] = [];
    for (const edge of EDGES) {
      validatedEdge = () => Promise.resolve(edge);
      await until(
        `${edge} has a certificate`,
        async () => serialOf(await recordsOf(edge, hostname)) !== undefined,
      );
      serials.push(serialOf(await recordsOf(edge, hostname)));
    }
    expect(serials[0]).not.toBe(serials[1]);
    isPartitioned = false;
    expect(serials).toContain(await servedEverywhere(hostname));
  });

  test("when the ordering edge is killed during validation, the other edge obtains the certificate", async () => {
    const hostname = orderedBy("nrt", "orphan");
    const validating = Promise.withResolvers<void>();
    const killed = Promise.withResolvers<EdgeName>();
    validatedEdge = () => (validating.resolve(), killed.promise);
    await worker.put(`/v1/hostnames/${hostname}`, { app: "one" });
    await validating.promise;
    const nrt = cluster.host("nrt");
    const edgePid = nrt.edgePid();
    nrt.signal("SIGKILL");
    process.kill(edgePid, "SIGKILL");
    killed.resolve("ams");
    await becomes(hostname, "active");
    expect(await requestHttps("ams", hostname)).toMatchObject({ status: 200 });
  });
});

async function startCluster(acme: object): Promise<void> {
  const [listeners, httpsPorts] = [await globalListeners(2), await freePorts(2)];
  const relays = await Promise.all(listeners.map(({ gossipPort }) => relay(gossipPort)));
  const edges = EDGES.map((name, at) => {
    const { section, apiPort } = listeners[at]!;
    ports.set(name, { https: httpsPorts[at]!, globalApi: apiPort });
    const gossip = {
      ...(section["gossip"] as object),
      external_addr: relays[at],
      bootstrap: [relays[1 - at]],
    };
    const config = {
      replica: { region: name },
      global: { ...section, gossip },
      proxy: { tls: { addr: `127.0.0.1:${httpsPorts[at]}` } },
      certificates: { edge_key_file: "edge.key" },
      acme: { retry_ms: "200ms", takeover_ms: "500ms", ...acme },
    };
    return { name, kind: "edge" as const, config };
  });
  const config = {
    replica: { region: "ams" },
    certificates: { edge_key_file: "../ams/edge.key.pub" },
  };
  cluster = await Cluster.create([
    ...edges,
    { name: "worker", kind: "worker", bootstrap: ["ams"], config },
  ]);
  worker = cluster.host("worker");
  const [first, second] = EDGES.map((name) => join(cluster.host(name).folder, "edge.key")) as [
    string,
    string,
  ];
  createEdgeKeyFile(first);
  copyFileSync(first, second);
  await cluster.start(...EDGES, "worker");
  await worker.publish("one.test", await cluster.startMachine("one"));
  for (const edge of EDGES) {
    await cluster.host(edge).routes("one.test", "one");
    const { text } = await send(ports.get(edge)!.globalApi, "/v1/status", {
      headers: cluster.host(edge).authorization,
    });
    actors.set(edge, (JSON.parse(text) as { actor: string }).actor);
  }
}

async function stopCluster(): Promise<void> {
  const lines = EDGES.flatMap((edge) => cluster.host(edge).log);
  await cluster.close();
  for (const close of closers.splice(0)) await close();
  expect(lines.filter(({ event }) => event === "acme-store-failed")).toEqual([]);
}

function httpPortOf(edge: EdgeName): number {
  return cluster.host(edge).httpPort;
}

/** Returns the port of a TCP forwarder to `validatedEdge`. */
async function forwarder(portOf: (edge: EdgeName) => number): Promise<number> {
  const server = createServer((socket) => {
    // The CA reports a broken connection as a failed validation.
    socket.on("error", () => socket.destroy());
    void validatedEdge().then((edge) =>
      pipeline(socket, connect(portOf(edge), "127.0.0.1"), socket, () => socket.destroy()),
    );
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  closers.push(() => server.close());
  return (server.address() as AddressInfo).port;
}

/** Returns the address of a UDP relay between one peer and `port`, which a partition interrupts. */
async function relay(port: number): Promise<string> {
  const socket = createSocket("udp4");
  let peerPort = 0;
  socket.on("message", (packet, from) => {
    if (from.port !== port) peerPort = from.port;
    if (!isPartitioned && peerPort !== 0)
      socket.send(packet, from.port === port ? peerPort : port, "127.0.0.1");
  });
  await once(socket.bind(0, "127.0.0.1"), "listening");
  closers.push(() => socket.close());
  return `127.0.0.1:${socket.address().port}`;
}

/** Returns a hostname whose first candidate is `edge`. */
function orderedBy(edge: EdgeName, label: string): string {
  const rendezvous = new Rendezvous([...actors.values()]);
  for (let at = 0; ; at += 1) {
    const hostname = `${label}-${at}.test`;
    if (rendezvous.candidatesFor(hostname)[0] === actors.get(edge)) return hostname;
  }
}

/** Returns a hostname's records in an edge's global replica, by kind. */
async function recordsOf(edge: EdgeName, hostname: string): Promise<Records> {
  const body = JSON.stringify([
    "SELECT kind, record FROM patina_certificates WHERE name = ?",
    [hostname],
  ]);
  const request = { method: "POST", headers: cluster.host(edge).authorization, body };
  const { text } = await send(ports.get(edge)!.globalApi, "/v1/queries", request);
  const lines = text
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line) as { row?: [number, [string, string]] });
  return Object.fromEntries(
    lines.flatMap(({ row }) => (row ? [[row[1][0], JSON.parse(row[1][1])]] : [])),
  );
}

function serialOf({ acme }: Records): string | undefined {
  return acme && new X509Certificate(Buffer.from(String(acme["leaf"]), "base64")).serialNumber;
}

function becomes(hostname: string, state: string | undefined): Promise<void> {
  return until(
    `the status of ${hostname} is ${state}`,
    async () => (await recordsOf("ams", hostname))["status"]?.["state"] === state,
  );
}

function requestHttps(
  edge: EdgeName,
  host: string,
): Promise<{ status: number | undefined; serial: string }> {
  return new Promise((resolve, reject) => {
    const options = {
      host: "127.0.0.1",
      port: ports.get(edge)?.https,
      servername: host,
      headers: { host },
      ca: root,
      agent: false,
    };
    get(options, (response) => {
      const serial = (response.socket as TLSSocket).getPeerX509Certificate()?.serialNumber ?? "";
      response.resume().on("end", () => resolve({ status: response.statusCode, serial }));
    }).on("error", reject);
  });
}

/** Waits until both edges serve the same trusted certificate, and returns its serial number. */
async function servedEverywhere(hostname: string): Promise<string> {
  let serials: (string | null)[] = [];
  await until(`both edges serve a certificate for ${hostname}`, async () => {
    serials = await Promise.all(
      EDGES.map((edge) =>
        requestHttps(edge, hostname).then(
          ({ serial }) => serial,
          () => null,
        ),
      ),
    );
    return serials[0] !== null && serials[0] === serials[1];
  });
  return serials[0] ?? "";
}
