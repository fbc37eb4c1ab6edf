/**
 * Fixture for the HTTP/2 tests: an HTTP engine with a plaintext and a TLS listener, in front of the
 * test's HTTP/1.1 upstream.
 */
import { createLogger } from "#base/logger.ts";
import { createHttpListener } from "#proxy/listeners/http-listener.ts";
import { TlsCertificates } from "#proxy/tls/tls-certificates.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";

/** A running test edge. It routes every hostname except `unknown` to the upstream. */
export interface Http2Edge {
  readonly port: number;
  readonly tlsPort: number;
  /**
   * The CA certificate in PEM. The edge's certificate is valid for `localhost`, `unknown` and
   * 127.0.0.1.
   */
  readonly ca: string;
  /** Path of a file that contains the CA certificate. */
  readonly caFile: string;
}

/** Starts a test edge, which stops with the stack. */
export async function startHttp2Edge(stack: TestStack, machinePort: number): Promise<Http2Edge> {
  const certificates = await TestCertificates.create();
  stack.defer(() => certificates.remove());
  const { certificatePem, keyPem } = await certificates.issue(["localhost", "unknown"], 90, [
    "127.0.0.1",
  ]);
  const files = certificates.files("edge");
  certificates.replace(files.cert_file, certificatePem);
  certificates.replace(files.key_file, keyPem);
  const authority = certificates.files("authority").cert_file;
  certificates.replace(authority, certificates.authority);
  const proxy = await stack.proxy({ ports: [machinePort] });
  const listener = await createHttpListener({
    engine: proxy.engine,
    source: { host: "127.0.0.1", port: 0 },
    tls: {
      certificates: new TlsCertificates([files], "TLSv1.2"),
      minVersion: "TLSv1.2",
      handshakeMs: 10_000,
      log: createLogger({ level: "error", nowMs: () => Date.now(), write: () => undefined }),
      observer: {
        handshakeDone: () => undefined,
        handshakeFailed: () => undefined,
        reloadFailed: () => undefined,
        expiryKnown: () => undefined,
      },
    },
  });
  stack.defer(() => listener.close());
  return {
    port: proxy.port,
    tlsPort: listener.address.port,
    ca: certificates.authority,
    caFile: authority,
  };
}
