/**
 * Tests HTTPS listeners with Node's TLS client: certificate selection, reloads and request
 * handling.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { buffer } from "node:stream/consumers";
import { checkServerIdentity, connect, type ConnectionOptions, type TLSSocket } from "node:tls";
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { createLogger, type LogFields } from "#base/logger.ts";
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { makeCustomCertificate } from "../testing/custom-certificates.ts";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TestClient } from "../testing/test-client.ts";
import type { TestProxy } from "../testing/test-proxy.ts";
import { TestStack } from "../testing/test-stack.ts";
import { createHttpListener, type HttpListener } from "../listeners/http-listener.ts";
import type { CertificateFiles } from "./certificate-files.ts";
import { TlsCertificates } from "./tls-certificates.ts";

const LARGE_BYTES = 4_000_000;
const stack = new TestStack();
let certificates: TestCertificates;

beforeAll(async () => {
  certificates = await TestCertificates.create();
});

afterAll(() => certificates.remove());
afterEach(() => stack.close());

test.each([
  ["shop.test", "shop.test"],
  ["SHOP.test", "shop.test"],
  ["a.wild.test", "*.wild.test"],
  ["a.b.wild.test", "first.test"],
  ["unknown.test", "first.test"],
  [undefined, "first.test"],
])(
  "a client that sends the server name %s gets the certificate for %s",
  async (servername, shown) => {
    const edge = await start({ names: ["first.test", "shop.test", "*.wild.test"] });
    const socket = await secure(edge, { servername, checkServerIdentity: () => undefined });
    expect(socket.getPeerCertificate().subjectaltname).toBe(`DNS:${shown}`);
  },
);

test("with RSA and ECDSA certificates for one name, each client gets the one that it can verify", async () => {
  const pairs: CertificateFiles[] = [];
  for (const isRsa of [true, false]) {
    const names = ["shop.test"];
    const { pem, keyPem } = await makeCustomCertificate({ subject: "CN=shop.test", names, isRsa });
    const files = certificates.files(isRsa ? "rsa" : "ecdsa");
    certificates.replace(files.cert_file, pem);
    certificates.replace(files.key_file, keyPem);
    pairs.push(files);
  }
  const clients: [ConnectionOptions, "rsa" | "ecdsa"][] = [
    [{ sigalgs: "rsa_pss_rsae_sha256:RSA+SHA256" }, "rsa"],
    [{ sigalgs: "ECDSA+SHA256" }, "ecdsa"],
    [{ maxVersion: "TLSv1.2", ciphers: "ECDHE-RSA-AES128-GCM-SHA256" }, "rsa"],
    [{ maxVersion: "TLSv1.2", ciphers: "ECDHE-ECDSA-AES128-GCM-SHA256" }, "ecdsa"],
  ];
  for (const names of [["first.test"], []]) {
    const edge = await start({ names, pairs });
    for (const [options, keyType] of clients) {
      const servername = "shop.test";
      const socket = await secure(edge, { servername, rejectUnauthorized: false, ...options });
      const { subjectaltname, asn1Curve } = socket.getPeerCertificate();
      expect(subjectaltname).toBe("DNS:shop.test");
      expect(asn1Curve === undefined ? "rsa" : "ecdsa").toBe(keyType);
    }
  }
});

test("a client that connects by IP address gets the certificate for that address", async () => {
  const { certificatePem, keyPem } = await certificates.issue([], 90, ["127.0.0.1"]);
  const files = certificates.files("address");
  certificates.replace(files.cert_file, certificatePem);
  certificates.replace(files.key_file, keyPem);
  const edge = await start({ names: ["first.test"], pairs: [files] });
  const socket = await secure(edge, { checkServerIdentity });
  expect(socket.getPeerCertificate().subjectaltname).toBe("IP Address:127.0.0.1");
});

test.each(["TLSv1.2", "TLSv1.3"] as const)("requests are proxied over %s", async (version) => {
  const edge = await start({ names: ["a.test"] });
  const socket = await secure(edge, { minVersion: version, maxVersion: version });
  expect(socket.getProtocol()).toBe(version);
  expect(socket.alpnProtocol).toBe("http/1.1");
  const client = new TestClient(socket);
  for (let index = 0; index < 3; index += 1) {
    client.write("GET /x HTTP/1.1\r\nHost: a.test\r\n\r\n");
    const response = await client.response();
    const seen = JSON.parse(response.body);
    expect(seen["x-forwarded-proto"]).toBe("https");
    expect(seen["x-forwarded-port"]).toBe("443");
    expect(response.headers.get("strict-transport-security")).toBe("max-age=60");
  }
  expect(edge.proxy.engine.pool.stats.dialled).toBe(1);
});

test("the listener uses the socket implementation that this test run selects", async () => {
  const edge = await start({ names: ["a.test"] });
  expect(edge.proxy.engine.sockets.name).toBe(socketsAddonPath() === undefined ? "node" : "native");
});

test.each([
  [["http/1.0"], "http/1.0"],
  [["http/1.0", "http/1.1"], "http/1.1"],
])("a client that offers %j by ALPN is served with %s", async (ALPNProtocols, agreed) => {
  const socket = await secure(await start({ names: ["a.test"] }), { ALPNProtocols });
  expect(socket.alpnProtocol).toBe(agreed);
  const client = new TestClient(socket);
  client.write("GET / HTTP/1.0\r\nHost: a.test\r\n\r\n");
  expect(await client.closed()).toMatch(/^HTTP\/1.1 200/);
});

test.for([
  "-tls1_2 -cipher ECDHE-ECDSA-AES256-SHA384",
  "-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256",
  "-tls1_3",
])(
  "a client that negotiates 512-byte records (%s) receives a large body",
  async (flags, { skip }) => {
    skip(spawnSync("openssl", ["version"]).status !== 0, "openssl is not installed");
    const { port } = (await start({ names: ["a.test"] })).listener.address;
    const args = `s_client -quiet -connect 127.0.0.1:${port} -maxfraglen 512 ${flags}`.split(" ");
    const client = spawn("openssl", args, { stdio: ["pipe", "pipe", "ignore"] });
    stack.defer(() => void client.kill());
    client.stdin.write("GET /large HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n");
    const received = await buffer(client.stdout);
    expect(received.length - received.indexOf("\r\n\r\n") - 4).toBe(LARGE_BYTES);
  },
);

test("a handshake below the minimum TLS version fails and is counted", async () => {
  const edge = await start({ names: ["a.test"], minVersion: "TLSv1.3" });
  await expect(secure(edge, { maxVersion: "TLSv1.2" })).rejects.toThrow(/alert|version/i);
  await edge.happened("failed");
});

test("a plain HTTP connection to the HTTPS port is closed and counted", async () => {
  const edge = await start({ names: ["a.test"] });
  const client = await stack.client({ port: edge.listener.address.port });
  client.write("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
  await edge.happened("failed");
  expect(edge.proxy.engine.connectionCount).toBe(0);
});

test("a session can be resumed on another listener that shares the ticket key", async () => {
  const ticketKeys = new Uint8Array(48).fill(7);
  const one = await start({ names: ["a.test"], ticketKeys });
  const two = await start({ names: ["a.test"], ticketKeys });
  const three = await start({ names: ["a.test"] });
  const session = await sessionFrom(one);
  expect((await secure(two, { session })).isSessionReused()).toBe(true);
  await two.happened("resumed");
  expect((await secure(three, { session })).isSessionReused()).toBe(false);
});

test("new connections get a renewed certificate, and existing connections keep working", async () => {
  const edge = await start({ names: ["one.test", "two.test"] });
  const old = await secure(edge, { servername: "two.test" });
  const before = old.getPeerCertificate().serialNumber;
  const firstBefore = (await secure(edge, {})).getPeerCertificate().serialNumber;
  await certificates.write("two.test", ["two.test"]);
  await certificates.write("one.test", ["one.test"]);
  await edge.listener.refreshCertificates();
  const after = await secure(edge, { servername: "two.test" });
  expect(after.getPeerCertificate().serialNumber).not.toBe(before);
  const nameless = await secure(edge, {});
  expect(nameless.getPeerCertificate().serialNumber).not.toBe(firstBefore);
  const client = new TestClient(old);
  client.write("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
  expect((await client.response()).status).toBe(200);
});

test("a renewed certificate is not used until its matching key has been written", async () => {
  const edge = await start({ names: ["one.test"] });
  const before = (await secure(edge, {})).getPeerCertificate().serialNumber;
  const renewed = await certificates.issue(["one.test"]);
  const files = certificates.files("one.test");
  certificates.replace(files.cert_file, renewed.certificatePem);
  await edge.listener.refreshCertificates();
  await edge.listener.refreshCertificates();
  expect((await secure(edge, {})).getPeerCertificate().serialNumber).toBe(before);
  expect(edge.events).toEqual(["reload-failed"]);
  certificates.replace(files.key_file, renewed.keyPem);
  await edge.listener.refreshCertificates();
  expect((await secure(edge, {})).getPeerCertificate().serialNumber).not.toBe(before);
  rmSync(files.key_file);
  await edge.listener.refreshCertificates();
  expect(edge.events).toEqual(["reload-failed", "reload-failed"]);
  expect((await secure(edge, {})).authorized).toBe(true);
});

test("refresh reports a renewal first, and then each broken certificate once", async () => {
  const names = ["renewed", "broken", "broken-too"];
  const files = await Promise.all(names.map((name) => certificates.write(name, [`${name}.test`])));
  const loaded = new TlsCertificates(files, "TLSv1.2");
  await certificates.write("renewed", ["renewed.test"]);
  for (const { cert_file } of files.slice(1)) certificates.replace(cert_file, "damaged");
  const kinds = await Array.fromAsync({ length: 5 }, async () => (await loaded.refresh()).kind);
  expect(kinds).toEqual(["changed", "failed", "failed", "same", "same"]);
});

test("a warning is logged for a certificate with 20 of 90 days left, but not for a new six-day one", async () => {
  const [nowMs, dayMs] = [Date.now(), 86_400_000];
  const period = { notBeforeMs: nowMs - 70 * dayMs, notAfterMs: nowMs + 20 * dayMs };
  const old = await makeCustomCertificate({ subject: "CN=old", names: ["old.test"], ...period });
  const files = certificates.files("old");
  certificates.replace(files.cert_file, old.pem);
  certificates.replace(files.key_file, old.keyPem);
  const edge = await start({ names: ["a.test"], validityDays: 6, pairs: [files] });
  await edge.listener.refreshCertificates();
  expect(edge.logged.filter(({ event }) => event === "certificate-expires")).toMatchObject([
    { level: "warn", daysLeft: 19 },
  ]);
  expect(edge.expiresAtMs() / 86_400_000 - Date.now() / 86_400_000).toBeCloseTo(6, 1);
});

test("a listener does not start if its certificate does not match its key", async () => {
  const one = await certificates.write("one.test", ["one.test"]);
  const two = await certificates.write("two.test", ["two.test"]);
  const mixed = { cert_file: one.cert_file, key_file: two.key_file };
  expect(() => new TlsCertificates([mixed], "TLSv1.2")).toThrow(
    expect.objectContaining({ code: "CERTIFICATE_UNREADABLE" }),
  );
});

test("3 MB bodies pass unchanged in both directions, and a truncated response closes the connection", async () => {
  const edge = await start({ names: ["a.test"] });
  const client = new TestClient(await secure(edge, {}));
  const body = Buffer.alloc(3_000_000, "0123456789abcdef");
  client.write(`PUT /echo HTTP/1.1\r\nHost: a.test\r\nContent-Length: ${body.length}\r\n\r\n`);
  client.write(body);
  expect((await client.response()).bytes.equals(body)).toBe(true);
  const socket = await secure(edge, {});
  const other = new TestClient(socket);
  other.write("GET /cut HTTP/1.1\r\nHost: a.test\r\n\r\n");
  await other.until("part");
  if (!socket.closed) await once(socket, "close");
  expect(edge.proxy.finished.at(-1)?.errorCode).toBe("UPSTREAM_RESET");
});

test("an incomplete handshake times out", async () => {
  const edge = await start({ names: ["a.test"], handshakeMs: 20 });
  const client = await stack.client({ port: edge.listener.address.port });
  client.write("\x16\x03\x01");
  await edge.happened("failed");
  // If the computer running the tests is busy, the timeout may expire before the bytes are read,
  // and the kernel then sends a reset.
  expect(await client.closed()).toBe("");
});

test("draining lets the request in flight finish and closes every socket", async () => {
  const edge = await start({ names: ["a.test"] });
  const busy = new TestClient(await secure(edge, {}));
  const pending = await stack.client({ port: edge.listener.address.port });
  pending.write("\x16\x03\x01");
  busy.write("PUT /echo HTTP/1.1\r\nHost: a.test\r\nContent-Length: 4\r\n\r\n12");
  await edge.proxy.nextProgress();
  const drained = edge.listener.drain(30_000);
  busy.write("34");
  const response = await busy.response();
  expect(response.body).toBe("1234");
  expect(response.headers.get("connection")).toBe("close");
  busy.socket.end();
  expect(await drained).toBe(0);
});

test("plain HTTP requests are redirected to HTTPS, except for ACME challenges", async () => {
  const port = await stack.http((_request, response) => response.end("served"));
  const config = { tls: { redirect_http: true, public_port: 8443 } };
  const proxy = await stack.proxy({ ports: [port], config });
  const listener = await createHttpListener({
    engine: proxy.engine,
    source: { host: "127.0.0.1", port: 0 },
  });
  stack.defer(() => listener.close());
  const client = await stack.client({ port: listener.address.port });
  client.write("GET /a?b=c HTTP/1.1\r\nHost: Shop.test:8080\r\n\r\n");
  const redirect = await client.response();
  expect(redirect.status).toBe(301);
  expect(redirect.headers.get("location")).toBe("https://shop.test:8443/a?b=c");
  expect(redirect.headers.get("x-request-id")).toMatch(/^[0-9a-f]{24}$/);
  client.write("OPTIONS * HTTP/1.1\r\nHost: shop.test\r\n\r\n");
  expect((await client.response()).headers.get("location")).toBe("https://shop.test:8443");
  client.write("GET /.well-known/acme-challenge/x HTTP/1.1\r\nHost: shop.test\r\n\r\n");
  expect((await client.response()).body).toBe("served");
  client.write("POST /a HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 1\r\n\r\nx");
  const moved = await client.response();
  expect(moved.status).toBe(308);
  expect(moved.headers.get("connection")).toBe("close");
  expect(proxy.picks).toHaveLength(1);
});

interface Edge {
  readonly proxy: TestProxy;
  readonly listener: HttpListener;
  /** Handshake and reload events, in order. */
  readonly events: string[];
  readonly logged: LogFields[];
  expiresAtMs(): number;
  happened(event: string): Promise<void>;
}

interface EdgeOptions {
  /** One certificate is created for each name. */
  readonly names: readonly string[];
  /** Additional certificate files. */
  readonly pairs?: readonly CertificateFiles[];
  readonly minVersion?: "TLSv1.2" | "TLSv1.3";
  readonly ticketKeys?: Uint8Array;
  readonly validityDays?: number;
  readonly handshakeMs?: number;
}

async function start(options: EdgeOptions): Promise<Edge> {
  const upstream = await stack.http((request, response) => {
    if (request.url === "/echo") request.pipe(response);
    else if (request.url === "/large") response.end(Buffer.alloc(LARGE_BYTES));
    else if (request.url === "/cut") {
      response.writeHead(200, { "content-length": "100" });
      response.write("part", () => request.socket.destroy());
    } else response.end(JSON.stringify(request.headers));
  });
  const proxy = await stack.proxy({ ports: [upstream] });
  const pairs: CertificateFiles[] = [];
  for (const name of options.names) {
    pairs.push(await certificates.write(name.replace("*", "any"), [name], options.validityDays));
  }
  pairs.push(...(options.pairs ?? []));
  const minVersion = options.minVersion ?? "TLSv1.2";
  const events: string[] = [];
  const logged: LogFields[] = [];
  let wake = (): void => undefined;
  let expiresAtMs = 0;
  const note = (event: string): void => {
    events.push(event);
    wake();
  };
  const listener = await createHttpListener({
    engine: proxy.engine,
    source: { host: "127.0.0.1", port: 0 },
    addedLines: "strict-transport-security: max-age=60\r\n",
    tls: {
      certificates: new TlsCertificates(pairs, minVersion),
      minVersion,
      handshakeMs: options.handshakeMs ?? 10_000,
      ticketSecrets: options.ticketKeys && (() => [options.ticketKeys as Uint8Array]),
      log: createLogger({
        level: "info",
        nowMs: () => Date.now(),
        write: (line) => logged.push(JSON.parse(line) as LogFields),
      }),
      observer: {
        handshakeDone: (isResumed) => (isResumed ? note("resumed") : undefined),
        handshakeFailed: () => note("failed"),
        reloadFailed: () => note("reload-failed"),
        expiryKnown: (ms) => void (expiresAtMs = ms),
      },
    },
  });
  stack.defer(() => listener.close());
  return {
    proxy,
    listener,
    events,
    logged,
    expiresAtMs: () => expiresAtMs,
    happened: async (event) => {
      while (!events.includes(event)) await new Promise<void>((resolve) => (wake = resolve));
    },
  };
}

/** Connects a TLS client and waits for the handshake. */
async function secure(edge: Edge, options: ConnectionOptions): Promise<TLSSocket> {
  const socket = connect({
    port: edge.listener.address.port,
    host: "127.0.0.1",
    ca: certificates.authority,
    ALPNProtocols: ["http/1.1"],
    // The tests check the certificate themselves.
    checkServerIdentity: () => undefined,
    ...options,
  });
  stack.defer(() => void socket.destroy());
  await once(socket, "secureConnect");
  return socket;
}

/** Returns a resumable session. The ticket arrives after the handshake. */
async function sessionFrom(edge: Edge): Promise<Buffer> {
  const socket = connect({
    port: edge.listener.address.port,
    host: "127.0.0.1",
    ca: certificates.authority,
    checkServerIdentity: () => undefined,
  });
  stack.defer(() => void socket.destroy());
  const [session] = (await once(socket, "session")) as [Buffer];
  return session;
}
