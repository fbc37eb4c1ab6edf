import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import type { AddressInfo, Socket } from "node:net";
import { createServer } from "node:tls";
import { describe, expect, test } from "vitest";
import { createThrowawayCertificate } from "../process/warm-up/certificate.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { createUpstreamTls } from "../tls/upstream-tls.ts";
import { dial, type DialOptions } from "./dial.ts";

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

describe.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])("with $name sockets", (sockets) => {
  const common: Omit<DialOptions, "upstream" | "tls"> = {
    sockets,
    offersHttp2: false,
    oneWayMs: 0,
    onread: { buffer: () => new Uint8Array(1_024), callback: () => true },
    splicer: null,
    onConnect: () => undefined,
    onSecure: () => undefined,
  };

  test.each([false, true])("a connection uses its source address, with TLS: %s", async (isTls) => {
    const { chain, key } = createThrowawayCertificate();
    await using server = createServer({ cert: chain, key });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const { port } = server.address() as AddressInfo;
    const trust = { authorities: chain, allowsPartialChain: false, certificate: null };
    const socket = dial({
      ...common,
      upstream: { host: "127.0.0.1", port, sourceIp: "127.64.0.1" },
      tls: isTls ? createUpstreamTls(trust) : null,
    });
    const [{ remoteAddress }] = (await once(server, "connection")) as [Socket];
    socket.destroy();
    expect(remoteAddress).toBe("127.64.0.1");
  });

  test("a connection to ::1 fails if it has an IPv4 source address", async () => {
    const upstream = { host: "::1", port: 1, sourceIp: "127.64.0.1" };
    const socket = dial({ ...common, upstream, tls: null });
    const { code } = await new Promise<{ code?: string | undefined }>((resolve) =>
      socket.on("error", resolve),
    );
    // A host without IPv6 cannot even create the socket.
    expect(code).toMatch(/^(?:EINVAL|EAFNOSUPPORT)$/);
  });
});

/** A chain of identical certificates would compress to little more than one of them. */
const COPIES = 40;
