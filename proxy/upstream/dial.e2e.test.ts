import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import type { AddressInfo, Socket } from "node:net";
import { createServer } from "node:tls";
import { expect, test } from "vitest";
import { createThrowawayCertificate } from "../process/warm-up/certificate.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { createUpstreamTls } from "../tls/upstream-tls.ts";
import { dial } from "./dial.ts";

test.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])(
  "with $name sockets, a client certificate is sent uncompressed although the server accepts Brotli",
  async (sockets) => {
    const { chain, key } = createThrowawayCertificate();
    await using server = createServer({
      cert: chain,
      key,
      requestCert: true,
      rejectUnauthorized: false,
      certificateCompression: ["brotli"],
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const socket = dial({
      sockets,
      upstream: { host: "127.0.0.1", port: (server.address() as AddressInfo).port },
      tls: createUpstreamTls({
        authorities: chain,
        allowsPartialChain: false,
        acceptsAnyServer: true,
        certificate: { chain: chain.repeat(COPIES), key },
      }),
      offersHttp2: false,
      oneWayMs: 0,
      onread: { buffer: () => new Uint8Array(1_024), callback: () => true },
      splicer: null,
      onConnect: () => undefined,
      onSecure: () => undefined,
    });
    const [tcp] = (await once(server, "connection")) as [Socket];
    await once(server, "secureConnection");
    const receivedBytes = tcp.bytesRead;
    socket.destroy();
    expect(receivedBytes).toBeGreaterThan(COPIES * new X509Certificate(chain).raw.length);
  },
);

/** A chain of identical certificates would compress to little more than one of them. */
const COPIES = 40;
