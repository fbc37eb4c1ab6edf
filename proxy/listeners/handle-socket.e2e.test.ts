/** What `HandleSocket` relies on in Node, with a real peer: the first to fail when Node is another. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { buffer } from "node:stream/consumers";
import { connect as connectTls, createServer as createTlsServer } from "node:tls";
import { describe, expect, onTestFinished, test } from "vitest";
import { TestCertificates } from "../testing/test-certificates.ts";
import { acceptSockets } from "./accepted-sockets.ts";
import { HandleSocket } from "./handle-socket.ts";

describe.each(["TCP", "TLS"])("over %s", (kind) => {
  test("writes that wait arrive in order, then the end, and both ends close it", async () => {
    const { socket, peer } = await pair(kind);
    const closed = once(socket, "close");
    const pieces = fill(socket);
    const received = buffer(peer);
    await once(socket, "drain");
    expect([socket.writableLength, socket.writableNeedDrain]).toEqual([0, false]);
    socket.cork();
    pieces.push(...fill(socket));
    socket.uncork();
    socket.end();
    expect((await received).equals(Buffer.concat(pieces))).toBe(true);
    await closed;
  });

  test("a peer that has ended its side is still answered", async () => {
    const { socket, peer, read } = await pair(kind);
    peer.end("question");
    await once(socket, "end");
    socket.write(Buffer.from(`${read.join("")} from ${socket.remoteAddress}`));
    socket.end();
    expect(String(await buffer(peer))).toBe("question from 127.0.0.1");
  });

  test.each(["the peer", "a reset"])(
    "closed by %s while writes wait, it takes every call",
    async (cause) => {
      const { socket, peer } = await pair(kind);
      fill(socket);
      socket.end();
      if (cause === "the peer") peer.destroy();
      else socket.resetAndDestroy();
      await once(socket, "close");
      for (const call of [
        "pause",
        "resume",
        "uncork",
        "end",
        "resetAndDestroy",
        "destroy",
      ] as const)
        socket[call]();
      expect([socket.destroyed, socket.write(Buffer.from("late"))]).toEqual([true, false]);
    },
  );
});

/** Writes until the socket says that it is behind, and some more. */
function fill(socket: HandleSocket): Buffer[] {
  const pieces: Buffer[] = [];
  for (let refused = 0; refused < 3;) {
    pieces.push(randomBytes(50_000));
    if (!socket.write(pieces.at(-1)!)) refused += 1;
  }
  return pieces;
}

async function pair(kind: string) {
  const certificates = await TestCertificates.create();
  const { certificatePem: cert, keyPem: key } = await certificates.issue([], 1, ["127.0.0.1"]);
  certificates.remove();
  const read: string[] = [];
  const into = Buffer.alloc(100);
  const onread = {
    buffer: () => into,
    callback: (length: number) => read.push(into.toString("latin1", 0, length)) > 0,
  };
  const { promise, resolve, reject } = Promise.withResolvers<HandleSocket>();
  const server =
    kind === "TCP"
      ? createServer()
      : createTlsServer({ cert, key }, (tls) => resolve(HandleSocket.ofTls(tls, onread)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  if (kind === "TCP")
    acceptSockets(server, {
      take: (handle) => resolve(new HandleSocket(handle, onread)),
      lost: reject,
    });
  const place = {
    host: "127.0.0.1",
    port: (server.address() as AddressInfo).port,
    ca: certificates.authority,
  };
  const peer = kind === "TCP" ? connect(place) : connectTls(place);
  // Some tests reset it.
  peer.on("error", () => undefined);
  const socket = await promise;
  onTestFinished(() => {
    peer.destroy();
    socket.destroy();
    server.close();
  });
  return { socket, peer, read };
}
