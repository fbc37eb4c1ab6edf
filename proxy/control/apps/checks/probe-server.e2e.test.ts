import { once } from "node:events";
import * as http from "node:http";
import * as http2 from "node:http2";
import * as https from "node:https";
import * as net from "node:net";
import { beforeAll, expect, onTestFinished, test } from "vitest";
import { PORT_CHECK } from "#replica/store/write/check-definition.ts";
import { createCertificateAuthority } from "#replica/driver/certificates/certificates.ts";
import { probeServer } from "./probe-server.ts";
import { probeOf } from "./check-probe.ts";

let tls: { readonly cert: string; readonly key: string };
let requests = 0;
const handle = (_: unknown, response: { end(): unknown }): void => {
  requests += 1;
  response.end();
};

beforeAll(async () => {
  const { certificatePem, keyPem } = await createCertificateAuthority({ nowMs: Date.now() });
  tls = { cert: certificatePem, key: keyPem };
});

test.each([
  ["http", () => http.createServer(handle)],
  ["https", () => https.createServer(tls, handle)],
  ["h2c", () => http2.createServer(handle)],
  ["h2", () => http2.createSecureServer(tls, handle)],
])(
  "askServing detects an %s server behind a port forwarder only while the server is running",
  async (protocol, create) => {
    const server: net.Server = create();
    const inner = await listen(server);
    const outer = await listen(
      net.createServer((client) => {
        const onward = net.connect(inner, "127.0.0.1", () => client.pipe(onward).pipe(client));
        onward.on("error", () => client.destroy());
        client.on("error", () => onward.destroy());
      }),
    );
    requests = 0;
    expect(await ask(outer, protocol)).toBeNull();
    expect(requests).toBe(0);
    server.close();
    expect(await ask(outer, protocol)).toContain("closes them without a response");
    expect(await ask(inner, protocol)).toContain("ECONNREFUSED");
  },
);

test("askServing retries with a valid request if the server drops the invalid one", async () => {
  const server = http.createServer({ requireHostHeader: false }, (request, response) => {
    if (request.headers.host === undefined) response.destroy();
    else response.end();
  });
  expect(await ask(await listen(server), "http")).toBeNull();
});

test("askServing treats a server that rejects the TLS handshake with an alert as running", async () => {
  const server = https.createServer({ ...tls, ALPNProtocols: ["other"] });
  expect(await ask(await listen(server), "https")).toBeNull();
});

test("askServing treats a server that keeps the connection open without responding as running", async () => {
  const server = net.createServer((socket) => socket.on("error", () => undefined).resume());
  expect(await ask(await listen(server), "http")).toBeNull();
});

async function listen(server: net.Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return (server.address() as net.AddressInfo).port;
}

function ask(port: number, protocol: string): Promise<string | null> {
  const question = probeOf({ definition: PORT_CHECK, address: `127.0.0.1:${port}`, protocol });
  return probeServer(question!, new AbortController().signal, 60_000);
}
