import { hash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { createServer } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { TestCertificates } from "../../../testing/test-certificates.ts";
import { upstreamTlsOfApp } from "../../../tls/upstream-tls.ts";
import { testConnection } from "./test-connection.ts";

test("a probe accepts a listed fingerprint, and otherwise reports the machine's", async () => {
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  const { certificatePem: cert, keyPem: key } = await certificates.issue(["web.test"]);
  const server = createServer({ cert, key }, (socket) => socket.on("error", () => undefined).end());
  onTestFinished(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
  const probe = (digest: string) =>
    testConnection(address, upstreamTlsOfApp({ fingerprint: [digest] }));
  const { raw, fingerprint256 } = new X509Certificate(cert);
  expect(await probe(hash("sha256", raw))).toBeNull();
  expect(await probe("0".repeat(64))).toEqual({
    kind: "tls",
    isUntrusted: true,
    text: expect.stringContaining(fingerprint256),
  });
});
