/** Tests the addon's bridge between Node's sockets, with and without TLS on each side. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { setImmediate as nextTurn } from "node:timers/promises";
import { connect as connectTls, createServer as createTlsServer } from "node:tls";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { FrameCursor } from "../exchange/core/websocket-frames.ts";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { HandleSocket } from "./handle-socket.ts";
import { SocketBridge } from "./socket-bridge.ts";
import type { SocketHandle, TlsCertificate } from "./types.ts";

let certificate: TlsCertificate;
let authority: string;

beforeAll(async () => {
  const certificates = await TestCertificates.create();
  const { certificatePem: chain, keyPem: key } = await certificates.issue([], 1, [HOST]);
  certificates.remove();
  authority = certificates.authority;
  certificate = { chain, key };
});

describe.runIf(TEST_SOCKETS.name === "native")("SocketBridge", () => {
  describe.each([
    { isClientTls: false, isMachineTls: false },
    { isClientTls: true, isMachineTls: false },
    { isClientTls: false, isMachineTls: true },
    { isClientTls: true, isMachineTls: true },
  ])("client TLS: $isClientTls, machine TLS: $isMachineTls", (kind) => {
    test("messages bypass JavaScript, and are counted while the bridge runs", async () => {
      const { client, machine, counts } = await bridged(kind);
      for (let round = 0; round < 3; round += 1) {
        expect(await pass(client, machine, "ping")).toBe("ping");
        expect(await pass(machine, client, "pong!")).toBe("pong!");
      }
      TEST_SOCKETS.collectBridged?.();
      expect(counts).toEqual({ fromClient: 12, fromMachine: 15, inJavaScript: 0 });
    });

    test("concurrent tunnels with stalled readers deliver only their own bytes, in order", async () => {
      const tunnels = [await bridged(kind), await bridged(kind)];
      await Promise.all(
        tunnels.map(async ({ client, machine, counts, inner }) => {
          const [upload, download] = [randomBytes(BULK_BYTES), randomBytes(BULK_BYTES + 1)];
          client.write(upload);
          machine.write(download);
          await untilTrue(
            () => inner.client.writableNeedDrain && inner.machine.writableNeedDrain,
            EVERY_TURN,
          );
          const [uploaded, downloaded] = await Promise.all([
            read(machine, upload.length),
            read(client, download.length),
          ]);
          expect(uploaded.equals(upload) && downloaded.equals(download)).toBe(true);
          // The bridge restarts once the queues are empty.
          await untilTrue(
            () => inner.client.writableLength + inner.machine.writableLength === 0,
            EVERY_TURN,
          );
          await pass(client, machine, "a");
          await untilTrue(() => inner.client.bridge !== null, EVERY_TURN);
          TEST_SOCKETS.collectBridged?.();
          expect(counts.fromClient + counts.fromMachine + counts.inJavaScript).toBe(
            2 * BULK_BYTES + 2,
          );
        }),
      );
    });

    test("a half-close follows the last bytes, and the other direction stays open", async () => {
      const { client, machine } = await bridged(kind);
      const received: Buffer[] = [];
      machine.on("data", (bytes: Buffer) => received.push(bytes));
      client.end("question");
      await once(machine, "end");
      machine.end("answer");
      expect(String(Buffer.concat(received))).toBe("question");
      expect(String(await buffer(client))).toBe("answer");
    });

    test("closing a socket stops the bridge and reports the uncollected bytes", async () => {
      const { client, machine, counts, inner } = await bridged(kind);
      await pass(client, machine, "last");
      inner.machine.destroy();
      expect(counts.fromClient).toBe(4);
      expect(inner.client.bridge).toBeNull();
    });
  });

  test("a reset reaches the owner of the socket as an error", async () => {
    const { client, errors } = await bridged({});
    client.resetAndDestroy();
    await untilTrue(() => errors.length > 0, EVERY_TURN);
    expect(errors).toEqual(["ECONNRESET"]);
  });

  test("an invalid TLS record fails the socket and is not forwarded", async () => {
    const { tcp, errors, counts } = await bridged({ isClientTls: true });
    tcp.write(Buffer.concat([Buffer.from([23, 3, 3, 0, 32]), Buffer.alloc(32)]));
    await untilTrue(() => errors.length > 0, EVERY_TURN);
    expect(errors).toEqual(["EPROTO"]);
    expect(counts).toEqual({ fromClient: 0, fromMachine: 0, inJavaScript: 0 });
  });

  test("the frame cursor matches JavaScript's wherever the bridge stops and restarts", async () => {
    const frames = new FrameCursor();
    const expected = new FrameCursor();
    const { client, machine, bridge, counts } = await bridged({ frames });
    const stream = Buffer.concat([
      Buffer.from([0x89, 0, 0x89, 0x80, 1, 2, 3, 4, 0x81, 0x82, 1, 2, 3, 4, 0x7e, 0x7f]),
      Buffer.from([0x82, 126, 0, 0, 0x82, 127, 0, 0, 0, 0, 0, 0, 0, 2, 0x7f, 0xff]),
      Buffer.concat([Buffer.from([0x82, 126, 1, 1]), Buffer.alloc(257, 0x7f)]),
    ]);
    for (const step of [1, 3, 7, stream.length]) {
      for (let at = 0; at < stream.length; at += step) {
        const piece = stream.subarray(at, at + step);
        machine.write(piece);
        await read(client, piece.length);
        bridge.stop();
        expected.advance(piece, 0, piece.length);
        expect(positionOf(frames)).toEqual(positionOf(expected));
        bridge.request();
        await nextTurn();
      }
    }
    expect([frames.isAtBoundary, counts.inJavaScript]).toEqual([true, 0]);
  });
});

function positionOf(cursor: FrameCursor): Float64Array {
  const fields = new Float64Array(4);
  cursor.save(fields, 0);
  return fields;
}

async function pass(from: Socket, to: Socket, text: string): Promise<string> {
  from.write(text);
  return String(await read(to, text.length));
}

async function read(socket: Socket, length: number): Promise<Buffer> {
  const pieces: Buffer[] = [];
  for (let left = length; left > 0;) {
    const piece = socket.read() as Buffer | null;
    if (piece === null) await once(socket, "readable");
    else left -= pieces[pieces.push(piece) - 1]!.length;
  }
  return Buffer.concat(pieces);
}

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, HOST), "listening");
  return (server.address() as AddressInfo).port;
}

interface Options {
  readonly isClientTls?: boolean;
  readonly isMachineTls?: boolean;
  readonly frames?: FrameCursor;
}

/** Connects a client to a machine through a running bridge, whose owner forwards with backpressure. */
async function bridged({ isClientTls = false, isMachineTls = false, frames }: Options) {
  const counts = { fromClient: 0, fromMachine: 0, inJavaScript: 0 };
  const errors: (string | undefined)[] = [];
  const wrap = (handle: SocketHandle, side: "client" | "machine"): HandleSocket => {
    const into = Buffer.alloc(65_536);
    const other = () => inner[side === "client" ? "machine" : "client"];
    const socket = new HandleSocket(handle, {
      buffer: () => into,
      callback: (length) => {
        counts.inJavaScript += length;
        if (!other().write(Buffer.from(into.subarray(0, length)))) socket.pause();
        bridge.request();
        return true;
      },
    });
    socket.on("drain", () => other().resume());
    socket.on("end", () => other().end());
    socket.on("error", ({ code }) => errors.push(code));
    onTestFinished(() => socket.destroy());
    return socket;
  };
  const { tcp, client, socket } = await acceptClient(isClientTls, (one) => wrap(one, "client"));
  const dialled = await dialMachine(isMachineTls, (one) => wrap(one, "machine"));
  const inner: Record<"client" | "machine", HandleSocket> = {
    client: socket,
    machine: dialled.socket,
  };
  const bridge: SocketBridge = SocketBridge.between(inner.client, inner.machine, {
    canBridge: true,
    frames: frames ?? null,
    bridged: (fromClient, fromMachine) => {
      counts.fromClient += fromClient;
      counts.fromMachine += fromMachine;
    },
  })!;
  for (const peer of [client, dialled.machine]) {
    // The tests end by closing the bridge's sockets, which may reset their peers.
    peer.on("error", () => undefined);
    onTestFinished(() => void peer.destroy());
  }
  bridge.request();
  await untilTrue(() => socket.bridge !== null, EVERY_TURN);
  return { client, tcp, machine: dialled.machine, inner, bridge, counts, errors };
}

async function acceptClient(isTls: boolean, wrap: (handle: SocketHandle) => HandleSocket) {
  const server = createServer();
  const port = await listen(server);
  const { promise, resolve, reject } = Promise.withResolvers<HandleSocket>();
  const onConnection = (handle: SocketHandle): void => {
    const socket = wrap(handle);
    if (!isTls) return resolve(socket);
    socket.secure(
      TEST_SOCKETS.createTlsServer({
        minVersion: "TLSv1.3",
        speaksHttp2: false,
        clientAuthorities: null,
      }),
      {
        certificates: [certificate],
        resumptionName: null,
        isAcmeChallenge: false,
        first: Buffer.alloc(0),
      },
      () => resolve(socket),
    );
  };
  onTestFinished(TEST_SOCKETS.accept(server, { onConnection, onAcceptError: reject }));
  const tcp = connect({ host: HOST, port, allowHalfOpen: true });
  const client = isTls ? connectTls({ socket: tcp, host: HOST, ca: authority }) : tcp;
  return { tcp, client, socket: await promise };
}

async function dialMachine(isTls: boolean, wrap: (handle: SocketHandle) => HandleSocket) {
  const options = { allowHalfOpen: true, key: certificate.key, cert: certificate.chain };
  const server = isTls ? createTlsServer(options) : createServer(options);
  const place = { host: HOST, port: await listen(server) };
  const accepted = once(server, isTls ? "secureConnection" : "connection");
  const socket = wrap(
    isTls
      ? TEST_SOCKETS.connectTls!(
          { ...place, serverName: undefined, identity: HOST, isHttp2: false },
          { authorities: authority, allowsPartialChain: false, certificate: null },
        )
      : TEST_SOCKETS.connect!(place),
  );
  await new Promise<void>((ready) =>
    isTls ? socket.whenSecure(ready) : socket.on("connect", () => ready()),
  );
  const [machine] = (await accepted) as [Socket];
  server.close();
  return { machine, socket };
}

const HOST = "127.0.0.1";
/** More than the kernel buffers for a connection whose reader is stalled. */
const BULK_BYTES = 16 << 20;

const EVERY_TURN = { pauseMs: 0 };
