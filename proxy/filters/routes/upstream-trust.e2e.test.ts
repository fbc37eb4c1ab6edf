/** Tests the app setting `upstream_tls` against machines that respond with the server name they received. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { createSecureServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { rootCertificates, type TLSSocket } from "node:tls";
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { TestCertificates } from "../../testing/test-certificates.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { upstreamTrust } from "./upstream-trust.ts";

const stack = new TestStack();
let certificates: TestCertificates;
let issued: { certificatePem: string; keyPem: string };

beforeAll(async () => {
  certificates = await TestCertificates.create();
  issued = await certificates.issue(["web.test"]);
});
afterAll(() => certificates.remove());
afterEach(() => stack.close());

test.each(["https", "h2", "https-unverified"])(
  "a machine with the protocol %s is verified with its app's current name and CA",
  async (protocol) => {
    for (const change of [{ server_name: "b.test" }, { ca: rootCertificates[0] }, { ca: null }]) {
      const { edge, setTls } = await start(protocol);
      setTls({});
      expect([await resultOf(edge), await resultOf(edge)]).toEqual(["web.test", "web.test"]);
      setTls(change);
      expect(await resultOf(edge)).toBe("UPSTREAM_CONNECT");
    }
  },
);

test.each(["https", "h2", "https-unverified"])(
  "a machine with the protocol %s receives requests only while its fingerprint is listed",
  async (protocol) => {
    const { edge, setTls, onRequest } = await start(protocol);
    let requests = 0;
    onRequest(() => Promise.resolve(void (requests += 1)));
    const own = `sha256 Fingerprint=${new X509Certificate(issued.certificatePem).fingerprint256}`;
    const ofCa = new X509Certificate(certificates.authority).fingerprint256;
    const pin = (...fingerprint: string[]) =>
      setTls({ ca: null, server_name: "b.test", fingerprint });
    pin(ofCa, own);
    expect(await resultOf(edge)).toBe("b.test");
    pin(ofCa);
    expect(await resultOf(edge)).toBe("UPSTREAM_CONNECT");
    expect(requests).toBe(1);
  },
);

test("upstream_tls rejects a SHA-1 fingerprint, an empty list, and a fingerprint next to a CA", () => {
  const { fingerprint: sha1, fingerprint256 } = new X509Certificate(issued.certificatePem);
  const both = { fingerprint: fingerprint256, ca: certificates.authority };
  for (const setting of [{ fingerprint: sha1 }, { fingerprint: [] }, both])
    expect(upstreamTrust.read(setting)).toBeUndefined();
});

test("a connection that is in use while the CA changes is not reused", async () => {
  const { edge, setTls, onRequest } = await start("https");
  setTls({});
  const [arrived, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  onRequest(() => (arrived.resolve(), released.promise));
  const slow = resultOf(edge);
  await arrived.promise;
  setTls({ ca: rootCertificates[0] });
  expect(await resultOf(edge)).toBe("UPSTREAM_CONNECT");
  released.resolve();
  expect([await slow, await resultOf(edge)]).toEqual(["web.test", "UPSTREAM_CONNECT"]);
});

test("upstream_tls stores no private key, and rejects a CA without a certificate", () => {
  const read = upstreamTrust.read({ ca: `${issued.keyPem}\n${certificates.authority}` });
  expect(read?.ca?.match(/BEGIN [A-Z ]+/g)).toEqual(["BEGIN CERTIFICATE"]);
  for (const ca of ["", issued.keyPem, certificates.authority.slice(0, 200)])
    expect(upstreamTrust.read({ ca })).toBeUndefined();
});

async function start(protocol: string) {
  let wait = (): Promise<void> => Promise.resolve();
  const options = { cert: issued.certificatePem, key: issued.keyPem, allowHTTP1: true };
  const server = createSecureServer(options, (request, response) => {
    void wait().then(() => response.end(String((request.socket as TLSSocket).servername)));
  });
  server.on("secureConnection", (socket) => stack.defer(() => void socket.destroy()));
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => void server.close());
  const { port } = server.address() as AddressInfo;
  const edge = await TestEdge.start(stack);
  edge.apply([hostnameRow(), ...machineRows("m", { port, protocol })]);
  const valid = { server_name: "web.test", ca: certificates.authority };
  return {
    edge,
    setTls: (change: object) =>
      edge.apply([settingsRow({ upstream_tls: { ...valid, ...change } })]),
    onRequest: (hook: typeof wait) => void (wait = hook),
  };
}

async function resultOf(edge: TestEdge): Promise<string> {
  const { headers, body } = await edge.ask();
  return headers.get("patina-error") ?? body;
}
