/** Tests HTTPS requests through a forward proxy while bytes of the TLS handshake wait in the socket. */
import { X509Certificate } from "node:crypto";
import { channel } from "node:diagnostics_channel";
import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import { createServer as createSecureServer, request } from "node:https";
import { type AddressInfo, connect } from "node:net";
import type { Duplex } from "node:stream";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { createOutboundAgent } from "#base/net/outbound.ts";
import { callSigner } from "#proxy/control/hosts/enrollment/signer-client.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { signerNameOf } from "#proxy/tls/host-verifier.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";

/** The first byte of a TLS record. TLS 1.3 disguises a session ticket as application data. */
const RECORD_TYPE = { handshake: 22, applicationData: 23 };

test("an outbound-only host reaches a signer whose ServerHello arrives before the request has its socket", async () => {
  const certificates = await createCertificates();
  const authority = new X509Certificate(certificates.authority);
  const sendEarly = await startProxy(certificates, signerNameOf(pinOf(authority.publicKey)));
  const requests = channel("http.client.request.created");
  const onRequest = (message: unknown): void => {
    const { method } = (message as { request: { method: string } }).request;
    if (method === "POST") sendEarly(RECORD_TYPE.handshake);
  };
  requests.subscribe(onRequest);
  onTestFinished(() => requests.unsubscribe(onRequest));
  const route = { outbound_only: true, proxy: undefined };
  const message = { path: "/", body: {}, response: z.literal("ok") };
  expect(await callSigner({ address: "signer.test:8790", authority, route }, message)).toBe("ok");
});

test("a request reaches a service whose session ticket arrives while its certificate is being verified", async () => {
  const certificates = await createCertificates();
  const sendEarly = await startProxy(certificates, "service.test");
  const url = new URL("https://service.test/");
  const outgoing = request(url, {
    agent: createOutboundAgent(url, { timeoutMs: 60_000, hasOwnCas: true }),
    ca: certificates.authority,
    checkServerIdentity: () => {
      sendEarly(RECORD_TYPE.applicationData);
      return undefined;
    },
  });
  const [response] = (await once(outgoing.end(), "response")) as [IncomingMessage];
  expect(response.resume().statusCode).toBe(200);
});

async function createCertificates(): Promise<TestCertificates> {
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  return certificates;
}

/**
 * Starts an HTTPS server for `name`, and a proxy that connects every tunnel to it. The returned function sends
 * the server's next byte to the client immediately, as if the server had been faster.
 */
async function startProxy(
  certificates: TestCertificates,
  name: string,
): Promise<(byte: number) => void> {
  const { certificatePem: cert, keyPem: key } = await certificates.issue([name]);
  const server = createSecureServer({ cert, key }, (_, response) => response.end('"ok"'));
  let client: Duplex | undefined;
  let sentEarly = 0;
  const proxy = createServer().on("connect", (_, socket) => {
    client = socket;
    const upstream = connect((server.address() as AddressInfo).port, "127.0.0.1");
    for (const side of [socket, upstream]) {
      side.on("error", () => side.destroy());
      onTestFinished(() => void side.destroy());
    }
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    socket.pipe(upstream).on("data", (bytes: Buffer) => {
      socket.write(bytes.subarray(sentEarly));
      sentEarly = 0;
    });
  });
  for (const one of [server, proxy]) {
    await once(one.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => void one.close());
  }
  vi.stubEnv("https_proxy", `127.0.0.1:${(proxy.address() as AddressInfo).port}`);
  vi.stubEnv("no_proxy", "localhost");
  onTestFinished(() => void vi.unstubAllEnvs());
  return (byte) => {
    client?.write(Buffer.of(byte));
    sentEarly = 1;
  };
}
