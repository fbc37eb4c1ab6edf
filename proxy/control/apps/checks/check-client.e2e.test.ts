/** Compares health checks with requests through a real data plane, against the same machines. */
import { hash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import * as http2 from "node:http2";
import * as net from "node:net";
import { join } from "node:path";
import * as tls from "node:tls";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import type { z } from "zod";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { SERVER_NAME_SERVICE } from "#model/rows/service-attributes.ts";
import { createLogger } from "#base/logger.ts";
import { type CheckDefinition, PORT_CHECK } from "#replica/store/write/check-definition.ts";
import type { AppUpstream } from "./app-upstreams.ts";
import { probeOf } from "./check-probe.ts";
import { probeResponse } from "./probe-response.ts";
import { hostnameRow, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { proxySection } from "../../../config/config.ts";
import { TestCertificates } from "../../../testing/test-certificates.ts";
import { TestEdge } from "../../../testing/test-edge.ts";
import { TestStack } from "../../../testing/test-stack.ts";
import { CheckClient } from "./check-client.ts";
import {
  data,
  headers,
  HTTP1_RESPONSES,
  HTTP2_RESPONSES,
  serveFrames,
} from "./responses-fixture.ts";

type ProxyConfig = z.input<typeof proxySection>;

const stack = new TestStack();
let certificates: TestCertificates;
let pems: { readonly cert: string; readonly key: string };
let verifying: { readonly upstream_tls: { ca_file: string; server_name: string } };
const logged: string[] = [];

beforeAll(async () => {
  certificates = await TestCertificates.create();
  const { certificatePem, keyPem } = await certificates.issue(["machine.test"]);
  pems = { cert: certificatePem, key: keyPem };
  const ca_file = join(certificates.folder, "ca.pem");
  writeFileSync(ca_file, certificates.authority);
  verifying = { upstream_tls: { ca_file, server_name: "machine.test" } };
});
afterAll(() => certificates.remove());
afterEach(() => stack.close());

test.each([...HTTP_PROTOCOLS])(
  "over %s, a health check accepts exactly those unusual responses that the edge would forward to a client",
  async (protocol, { isHttp2 }) => {
    const edge = await TestEdge.start(stack, verifying);
    const client = clientOf(verifying);
    const served: Record<string, boolean> = {};
    const passed: Record<string, boolean> = {};
    const responses = Object.entries(isHttp2 ? HTTP2_RESPONSES : HTTP1_RESPONSES);
    for (const [app, response] of responses) {
      const port = await listen(protocol, (socket) => {
        if (typeof response === "function") serveFrames(socket, response);
        else socket.once("data", () => socket.end(response, "latin1"));
      });
      edge.apply([hostnameRow(app), ...machineRows(app, { app, port, protocol })]);
      served[app] = (await statusAt(edge, app)) < 400;
      passed[app] = (await check(client, { port, protocol })) === null;
    }
    expect(passed).toEqual(served);
    for (const [name, isServed] of Object.entries(served)) {
      if (/^(?:good|bad)-/.test(name))
        expect([name, isServed]).toEqual([name, name.startsWith("good")]);
    }
  },
);

test("a health check passes if the response arrives one byte at a time", async () => {
  const text =
    "\r\nHTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 200 OK\nTransfer-Encoding : chunked\n\n0\r\n\r\n";
  const port = await listen("http", (socket) => {
    const send = (at: number): void => {
      if (at < text.length) socket.write(text[at]!, () => setImmediate(send, at + 1));
    };
    socket.setNoDelay().once("data", () => send(0));
  });
  expect(await check(clientOf(), { port })).toBeNull();
});

describe.each(["https", "h2"])("over %s", (protocol) => {
  test.each([
    ["the right CA and name", true, () => verifying.upstream_tls],
    ["the wrong name", false, () => ({ ...verifying.upstream_tls, server_name: "other.test" })],
    ["no name", false, () => ({ ca_file: verifying.upstream_tls.ca_file })],
    ["the system's CAs", false, () => ({ server_name: "machine.test" })],
  ])(
    "with %s, a check and a request send the same ClientHello and get the same verification result",
    async (_, isValid, settings) => {
      const { port, hellos } = await listenForHellos(protocol);
      const proxy = { upstream_tls: settings() };
      const edge = await TestEdge.start(stack, proxy);
      edge.apply([hostnameRow(), ...machineRows("m", { port, protocol })]);
      expect((await statusAt(edge, "a")) === 200).toBe(isValid);
      const ofRequest = hellos.splice(0);
      const failure = await check(clientOf(proxy), { port, protocol, headers: { Host: "a.test" } });
      expect([failure === null, hellos]).toEqual([isValid, ofRequest]);
    },
  );

  test.each([
    ["its DNS name", "machine.test", {}, true],
    ["a wrong DNS name", "other.test", {}, false],
    ["a name in the config", "other.test", { config: "machine.test" }, true],
    [
      "a name in the app's settings",
      "other.test",
      { config: "no.test", app: "machine.test" },
      true,
    ],
  ])(
    "a check and a request verify a service alike by %s",
    async (_, serverName, names: { config?: string; app?: string }, isValid) => {
      const { port, hellos } = await listenForHellos(protocol);
      const proxy = { upstream_tls: { ...verifying.upstream_tls, server_name: names.config } };
      const ofApp =
        names.app === undefined
          ? undefined
          : { server_name: names.app, ca: certificates.authority };
      const edge = await TestEdge.start(stack, proxy);
      edge.apply([
        hostnameRow(),
        settingsRow({ upstream_tls: ofApp }),
        ...machineRows("m", { port, protocol }),
        nameRow(serverName),
      ]);
      expect((await statusAt(edge, "a")) === 200).toBe(isValid);
      const ofRequest = hellos.splice(0);
      const failure = await check(clientOf(proxy), {
        port,
        protocol,
        serverName,
        app: { tls: ofApp },
      });
      expect([failure === null, hellos]).toEqual([isValid, ofRequest]);
    },
  );

  test("a check requires one of the fingerprints in the app's upstream_tls", async () => {
    const { port } = await listenForHellos(protocol);
    const checkWith = (pem: string) => {
      const fingerprint = [hash("sha256", new X509Certificate(pem).raw)];
      return check(clientOf(), { port, protocol, app: { tls: { fingerprint } } });
    };
    expect(await checkWith(pems.cert)).toBeNull();
    expect(await checkWith(certificates.authority)).toContain("CERT_FINGERPRINT_MISMATCH");
  });

  test("an edge's check accepts any certificate from an unverified service", async () => {
    const { port } = await listenForHellos(protocol);
    expect(await check(clientOf(), { port, protocol: `${protocol}-unverified` })).toBeNull();
  });

  test("health checks on a worker host (which runs machines but no proxy) accept any certificate if the CA file is unreadable", async () => {
    const { port, hellos } = await listenForHellos(protocol);
    const target = { port, protocol, headers: { HOST: "shop.test:8443" } };
    const missing = { upstream_tls: { ca_file: "/nowhere/ca.pem", server_name: "machine.test" } };
    expect(await check(clientOf({}, false), target)).toBeNull();
    expect(await check(clientOf({}, false), { ...target, headers: { host: "[::1]" } })).toBeNull();
    expect(await check(clientOf(missing, false), target)).toBeNull();
    expect(hellos.map(({ servername }) => servername)).toEqual([
      "shop.test",
      undefined,
      "machine.test",
    ]);
    expect(logged.splice(0).join()).toContain("check-ca-unreadable");
  });
});

test("a service with a DNS name may have a private CA's certificate for its IP address", async () => {
  const { certificatePem: cert, keyPem: key } = await certificates.issue([], 90, ["127.0.0.1"]);
  const serve = (socket: net.Socket) =>
    socket.once("data", () => socket.end("HTTP/1.1 204 OK\r\n\r\n"));
  const target = { port: await listen("https", serve, { cert, key }), protocol: "https" };
  const proxy = { upstream_tls: { ca_file: verifying.upstream_tls.ca_file } };
  const edge = await TestEdge.start(stack, proxy);
  edge.apply([hostnameRow(), ...machineRows("m", target), nameRow("machine.test")]);
  expect(await statusAt(edge, "a")).toBe(204);
  expect(await check(clientOf(proxy), { ...target, serverName: "machine.test" })).toBeNull();
});

test("a check sends its app's upstream_host, unless it has its own Host header", async () => {
  const hosts: unknown[] = [];
  const port = await stack.http((request, response) =>
    response.end(String(hosts.push(request.headers.host))),
  );
  const target = { port, app: { host: "app.test" } };
  await check(clientOf(), target);
  await check(clientOf(), { ...target, headers: { host: "own.test" } });
  expect(hosts).toEqual(["app.test", "own.test"]);
});

test("requests and health checks follow a changed upstream CA file, unless it is damaged", async () => {
  vi.useFakeTimers({ toFake: ["setInterval"] });
  onTestFinished(() => void vi.useRealTimers());
  const ca_file = join(certificates.folder, "rotated.pem");
  certificates.replace(ca_file, tls.rootCertificates[0]!);
  const proxy = { upstream_tls: { ca_file, server_name: "machine.test" } };
  const target = { port: (await listenForHellos("https")).port, protocol: "https" };
  const [edge, client] = [await TestEdge.start(stack, proxy), clientOf(proxy)];
  edge.apply([hostnameRow(), ...machineRows("m", target)]);
  expect(await statusAt(edge, "a")).toBe(502);
  expect(await check(client, target)).not.toBeNull();

  certificates.replace(ca_file, certificates.authority);
  await edge.plane.reloadCertificates();
  expect(await statusAt(edge, "a")).toBe(200);
  vi.advanceTimersByTime(5_000);
  await until("the check passes", async () => (await check(client, target)) === null);

  certificates.replace(ca_file, "not a certificate");
  await edge.plane.reloadCertificates();
  expect(edge.logged.at(-1)).toMatchObject({ event: "certificate-unreadable", files: [ca_file] });
  edge.apply(machineRows("m", { ...target, port: (await listenForHellos("https")).port }));
  expect(await statusAt(edge, "a")).toBe(200);
});

test("a check on a separate port does not verify the certificate, even on an edge", async () => {
  const { port } = await listenForHellos("https");
  expect(await check(clientOf(), { port, protocol: "tls" })).toBeNull();
});

test("health checks on a worker host accept a larger response head than on an edge with the same config", async () => {
  const response = `HTTP/1.1 204 OK\r\n${`A: ${"a".repeat(200)}\r\n`.repeat(200)}\r\n`;
  const port = await listen("http", (socket) => socket.once("data", () => socket.end(response)));
  expect(await check(clientOf({}, true), { port })).toContain("invalid response");
  expect(await check(clientOf({}, false), { port })).toBeNull();
});

test.each(["http", "h2c"])(
  "over %s, the header names in a check's definition are case-insensitive",
  async (protocol) => {
    const seen: object[] = [];
    const respond = (request: { readonly headers: object }, response: { end(): unknown }): void => {
      seen.push(request.headers);
      response.end();
    };
    const server = http2.createServer(respond);
    const port =
      protocol === "http"
        ? await stack.http(respond)
        : await listen(protocol, (socket) => void server.emit("connection", socket));
    const framing = { Connection: "close", "Keep-Alive": "1", "Content-Length": "5" };
    const headers = { Host: "shop.test", "USER-AGENT": "mine", "X-Probe": " yes ", ...framing };
    expect(await check(clientOf(), { port, protocol, headers })).toBeNull();
    const host = protocol === "http" ? "host" : ":authority";
    expect(seen).toMatchObject([{ [host]: "shop.test", "user-agent": "mine", "x-probe": "yes" }]);
  },
);

test("an HTTP/2 check with an invalid Host fails with the reason", async () => {
  const target = { port: await stack.deadPort(), protocol: "h2c", headers: { host: "a b" } };
  expect(await check(clientOf(), target)).toContain("REQUEST_HOST");
});

test.each([
  ["HTTP/1.1 200 OK\r\n\r\nendless", null],
  ["HTTP/1.1 500 Oops\r\n\r\nendless", "status 500"],
  ["HTTP/1.1 200", "too late"],
])("a check that times out after receiving %j returns %j", async (text, failure) => {
  const client = clientOf();
  const sent = Promise.withResolvers<unknown>();
  const port = await listen("http", (socket) =>
    socket.once("data", () => socket.write(text, sent.resolve)),
  );
  const timeout = new AbortController();
  const result = check(client, { port }, timeout.signal);
  await sent.promise;
  // Run another check as a barrier. Once it has completed, the first check has read the partial
  // response.
  await check(client, { port: await stack.http((_, response) => response.end()) });
  timeout.abort(new Error("too late"));
  expect(await result).toBe(failure);
});

test.each([
  ["a HEAD response that announces a body", "HEAD", "Content-Length: 5\r\n\r\n"],
  ["a response with an endless body", "GET", `\r\n${"a".repeat(200_000)}`],
])("a check does not wait for the end of %s", async (_, method, rest) => {
  const port = await listen("http", (socket) =>
    socket.once("data", () => socket.write(`HTTP/1.1 200 OK\r\n${rest}`)),
  );
  expect(await check(clientOf(), { port, method })).toBeNull();
});

const GRPC = [":status: 200", "content-type: application/grpc"];
const message = (status: number) => Buffer.from([0, 0, 0, 0, 2, 0x08, status]);

test.each([
  [null, GRPC, 1, ["grpc-status: 0"]],
  [null, [...GRPC, "content-length: 7"], 1, ["grpc-status: 0"]],
  ["NOT_SERVING", GRPC, 2, ["grpc-status: 0"]],
  ["gRPC status 14 down", GRPC, 1, ["grpc-status: 14", "grpc-message: down"]],
  ["gRPC status missing", GRPC, 1, ["other: 0"]],
  ["HTTP status 404", [":status: 404"], 1, ["grpc-status: 0"]],
])(
  "a gRPC check returns %j for the headers %j, serving status %i and trailers %j",
  async (failure, head, status, last) => {
    const port = await listen("h2c", (socket) =>
      serveFrames(socket, (id) => [
        headers(id, head),
        data(id, message(status)),
        headers(id, last, true),
      ]),
    );
    expect(await check(clientOf(), { port, type: "grpc" })).toBe(failure);
  },
);

function nameRow(status: string) {
  return rowOf("checks", ["m", SERVER_NAME_SERVICE, "web"], { status });
}

test.each([...HTTP_PROTOCOLS])(
  "over %s, a deploy's probe without a check fails for 500, and passes for 404",
  async (protocol, { isHttp2 }) => {
    const client = clientOf(verifying);
    const results = [];
    for (const status of [500, 404]) {
      const port = await listen(protocol, (socket) => {
        if (isHttp2) serveFrames(socket, (id) => [headers(id, [`:status: ${status}`], true)]);
        else socket.once("data", () => socket.end(`HTTP/1.1 ${status} X\r\n\r\n`));
      });
      const probe = probeOf({ definition: PORT_CHECK, address: `127.0.0.1:${port}`, protocol })!;
      const { signal } = new AbortController();
      results.push(await probeResponse(probe, signal, (one) => client.run(one, signal)));
    }
    expect(results).toEqual(["status 500", null]);
  },
);

function clientOf(proxy: ProxyConfig = {}, isEdge = true): CheckClient {
  const log = createLogger({
    level: "warn",
    nowMs: () => 0,
    write: (line) => void logged.push(line),
  });
  return new CheckClient({ proxy: proxySection.parse(proxy), isEdge, log });
}

function check(
  client: CheckClient,
  target: { readonly port: number; readonly protocol?: string } & Partial<
    Omit<CheckDefinition, "port"> & { serverName: string; app: AppUpstream }
  >,
  signal = new AbortController().signal,
): Promise<string | null> {
  const { port, protocol = "http", serverName, app, ...keys } = target;
  const definition = { ...PORT_CHECK, type: "http", method: "GET", path: "/", ...keys } as const;
  return client.run(
    { ...probeOf({ definition, address: `127.0.0.1:${port}`, protocol })!, serverName },
    signal,
    app,
  );
}

/** Returns the final status of a request. HTTP/1.0 clients are sent no interim responses. */
async function statusAt(edge: TestEdge, app: string): Promise<number> {
  const socket = net.connect(edge.port, "127.0.0.1");
  socket.write(`GET / HTTP/1.0\r\nHost: ${app}.test\r\n\r\n`);
  const [first] = (await once(socket, "data")) as [Buffer];
  socket.destroy();
  return Number(first.toString("latin1", 9, 12));
}

async function listen(
  protocol: string,
  serve: (socket: net.Socket) => void,
  options: tls.TlsOptions = { ALPNProtocols: ["h2", "http/1.1"] },
): Promise<number> {
  if (!HTTP_PROTOCOLS.get(protocol)!.isTls) return await stack.raw(serve);
  const server = tls.createServer({ ...pems, ...options }, (socket) => {
    serve(socket.on("error", () => undefined));
  });
  return await stack.raw((socket) => void server.emit("connection", socket));
}

/** Starts a healthy TLS machine that records the SNI name and ALPN protocols of each connection. */
async function listenForHellos(protocol: string) {
  const hellos: { servername: string | undefined; protocols: string[] }[] = [];
  const serve = (socket: net.Socket): void => {
    if (protocol === "h2") serveFrames(socket, (id) => [headers(id, [":status: 200"], true)]);
    else socket.once("data", () => socket.end("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"));
  };
  const port = await listen(protocol, serve, {
    ALPNCallback: ({ servername, protocols }) => {
      hellos.push({ servername: servername || undefined, protocols });
      return protocols[0];
    },
  });
  return { port, hellos };
}
