/**
 * Tests both socket implementations against a real peer. Run this first after changing the Node
 * version.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { setImmediate as nextTurn } from "node:timers/promises";
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from "node:tls";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { builtSocketsAddonPath } from "#scripts/setup/paths.js";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { HandleSocket } from "./handle-socket.ts";
import { NODE_SOCKETS } from "./node-sockets.ts";
import type { Sockets, TlsSettings, TlsHandshake } from "./types.ts";

const KINDS = [...new Set([TEST_SOCKETS, NODE_SOCKETS])];
let settings: TlsSettings;
let handshake: TlsHandshake;
const TICKET_KEYS = randomBytes(48);
let authority: string;

beforeAll(async () => {
  const certificates = await TestCertificates.create();
  const { certificatePem: chain, keyPem: key } = await certificates.issue([], 1, ["127.0.0.1"]);
  certificates.remove();
  authority = certificates.authority;
  handshake = { certificates: [{ chain, key }], resumptionName: "test", isAcmeChallenge: false };
  settings = {
    minVersion: "TLSv1.2",
    speaksHttp2: true,
    clientAuthorities: null,
  };
});

test("setup has built the sockets addon", () => {
  expect(existsSync(builtSocketsAddonPath())).toBe(true);
});

test.runIf(TEST_SOCKETS.name === "native")(
  "a splice respects bytesMax, and bytes that the target does not accept are read normally",
  async () => {
    const bytes = randomBytes(16 << 20);
    const { promise: target, resolve } = Promise.withResolvers<Socket>();
    const dial = async (serve: (peer: Socket) => void, onRead: (read: Buffer) => void) => {
      const server = createServer(serve).listen(0, "127.0.0.1");
      await once(server, "listening");
      const place = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
      const into = Buffer.alloc(65_536);
      const socket = new HandleSocket(TEST_SOCKETS.connect!(place), {
        buffer: () => into,
        callback: (length) => (onRead(Buffer.from(into.subarray(0, length))), true),
      });
      onTestFinished(() => (socket.destroy(), void server.close()));
      await new Promise<void>((connected) => socket.on("connect", () => connected()));
      return socket;
    };
    const out = await dial(resolve, () => undefined);
    const read: Buffer[] = [];
    const source = await dial(
      (peer) => peer.once("data", () => peer.end(bytes)),
      (some) => read.push(some),
    );
    let passed = 0;
    source.splicer = {
      nextSplice: () => (read.length > 0 ? null : { target: out.idleHandle!, bytesMax: 50_000 }),
      spliced: (length) => {
        expect(length).toBeLessThanOrEqual(50_000);
        passed += length;
      },
    };
    source.write(Buffer.from("go"));
    await new Promise<void>((ended) => source.on("end", () => ended()));
    out.end();
    const arrived = await buffer(await target);
    expect(arrived).toHaveLength(passed);
    expect(Math.min(passed, read.length)).toBeGreaterThan(0);
    expect(Buffer.concat([arrived, ...read]).equals(bytes)).toBe(true);
  },
);

describe.each(KINDS)("$name sockets", (sockets) => {
  describe.each(["TCP", "TLS"])("over %s", (kind) => {
    const pair = () => connected(sockets, kind === "TLS" ? {} : null);

    test("queued writes arrive in order before the FIN, and the socket closes once both sides have ended", async () => {
      const { socket, peer, closed } = await pair();
      const pieces = fill(socket);
      const received = buffer(peer);
      await nextEvent(socket, "drain");
      expect([socket.writableLength, socket.writableNeedDrain]).toEqual([0, false]);
      socket.cork();
      pieces.push(...fill(socket), randomBytes(1_000_000));
      socket.write(pieces.at(-1)!);
      socket.uncork();
      socket.end();
      expect((await received).equals(Buffer.concat(pieces))).toBe(true);
      await closed;
    });

    test.runIf(sockets.name === "native").each([
      [0, 5_000],
      [300, 16_084],
      [300, 131_072],
      [16_384, 5_000],
      [20_000, 5_000],
      [300, 300_000],
    ])(
      "writePair sends %d and %d bytes in order, and keeps no reference to the second buffer under backpressure",
      async (firstBytes, secondBytes) => {
        const { socket, peer } = await pair();
        const pieces: Buffer[] = [];
        const shared = Buffer.from(new SharedArrayBuffer(secondBytes));
        while (socket.writableLength === 0) {
          const [first, second] = [randomBytes(firstBytes), randomBytes(secondBytes)];
          pieces.push(first, second);
          second.copy(shared);
          expect(socket.writePair(first, shared)).not.toBeNull();
          shared.fill(0);
        }
        socket.end();
        expect((await buffer(peer)).equals(Buffer.concat(pieces))).toBe(true);
      },
    );

    test("writeCopy keeps no reference to its bytes while two sockets are backpressured", async () => {
      const pairs = [await pair(), await pair()];
      const shared = Buffer.alloc(50_000);
      const expected = pairs.map(({ socket }) => {
        const pieces: Buffer[] = [];
        for (let hasRoom = true; hasRoom; shared.fill(0)) {
          pieces.push(randomBytes(shared.length));
          pieces.at(-1)!.copy(shared);
          hasRoom = socket.writeCopy(shared);
        }
        socket.end();
        return Buffer.concat(pieces);
      });
      for (const [at, { peer }] of pairs.entries())
        expect((await buffer(peer)).equals(expected[at]!)).toBe(true);
    });

    test("the socket can still write after the peer has half-closed", async () => {
      const { socket, peer, read } = await pair();
      peer.end("question");
      await nextEvent(socket, "end");
      socket.write(Buffer.from(`${read.join("")} from ${socket.remoteAddress}`));
      socket.end();
      expect(String(await buffer(peer))).toBe("question from 127.0.0.1");
    });

    test("bytes that arrive during a pause are all read after resume, before the end event", async () => {
      const { socket, peer, read } = await pair();
      const sent = randomBytes(5_000_000);
      socket.pause();
      await new Promise((resolve) => peer.write("first", resolve));
      peer.end(sent);
      await nextTurn();
      await nextTurn();
      expect(read).toEqual([]);
      socket.resume();
      await nextEvent(socket, "end");
      expect(Buffer.concat(read).equals(Buffer.concat([Buffer.from("first"), sent]))).toBe(true);
    });

    test.each(["the peer", "a reset"])(
      "after being closed by %s with writes pending, the socket tolerates every method call",
      async (cause) => {
        const { socket, peer, closed } = await pair();
        fill(socket);
        socket.end();
        if (cause === "the peer") peer.destroy();
        else socket.resetAndDestroy();
        await closed;
        for (const call of CALLS) socket[call]();
        expect([socket.destroyed, socket.write(Buffer.from("late"))]).toEqual([true, false]);
      },
    );
  });

  test("writeLast delivers its bytes even if the socket is closed with unread input", async () => {
    const { socket, peer } = await connected(sockets, null);
    socket.pause();
    await new Promise((resolve) => peer.write("stray", resolve));
    socket.writeLast(Buffer.from("answer"));
    socket.destroy();
    expect(String((await once(peer, "data"))[0])).toBe("answer");
  });

  test("writeLast sends its bytes after the queued writes", async () => {
    const { socket, peer } = await connected(sockets, null);
    const pieces = [...fill(socket), Buffer.from("last")];
    socket.writeLast(pieces.at(-1)!);
    socket.end();
    expect((await buffer(peer)).equals(Buffer.concat(pieces))).toBe(true);
  });

  test("writeLast over TLS delivers its bytes and a clean end, and the socket still reads", async () => {
    const { socket, peer, read, closed } = await connected(sockets, {});
    peer.allowHalfOpen = true;
    const received: Buffer[] = [];
    peer.on("data", (bytes: Buffer) => received.push(bytes));
    socket.writeLast(Buffer.from("answer"));
    socket.end();
    await once(peer, "end");
    peer.end("late");
    await closed;
    expect([received, read].map((all) => String(Buffer.concat(all)))).toEqual(["answer", "late"]);
  });

  test("resetAndDestroy gives the peer ECONNRESET", async () => {
    const { socket, peer } = await connected(sockets, null);
    socket.resetAndDestroy();
    expect((await once(peer, "error"))[0]).toMatchObject({ code: "ECONNRESET" });
  });

  test.each(["TLSv1.2", "TLSv1.3"] as const)(
    "%s negotiates HTTP/2 and resumes a session on another server with the same ticket keys",
    async (maxVersion) => {
      const options = { maxVersion, ALPNProtocols: ["http/1.1", "h2"] };
      const first = await connected(sockets, options);
      first.peer.resume();
      const second = await connected(sockets, { ...options, session: await first.session });
      expect([first.isResumed, second.isResumed]).toEqual([false, true]);
      expect(second.socket.alpnProtocol).toBe("h2");
    },
  );

  test.each([
    ["TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256", "TLS_AES_128_GCM_SHA256"],
    ["TLS_AES_256_GCM_SHA384", "TLS_AES_256_GCM_SHA384"],
  ])("a client that offers %s gets %s", async (ciphers, chosen) => {
    const { peer } = await connected(sockets, { ciphers });
    expect((peer as TLSSocket).getCipher().name).toBe(chosen);
  });

  test("a corrupt TLS record closes the connection and delivers no bytes", async () => {
    const { raw, read, closed } = await connected(sockets, {});
    const record = Buffer.concat([Buffer.from([23, 3, 3, 0, 40]), randomBytes(40)]);
    (await raw).write(record);
    await closed;
    expect(read).toEqual([]);
  });

  test.runIf(sockets.name === "native")("a TLS 1.2 client cannot renegotiate", async () => {
    const { socket, peer } = await connected(sockets, { maxVersion: "TLSv1.2" });
    socket.write(Buffer.from("secured"));
    await once(peer, "data");
    await nextTurn();
    (peer as TLSSocket).renegotiate({}, () => undefined);
    expect(String((await once(peer, "error"))[0])).toContain("no renegotiation");
  });

  test("a client that offers no supported ALPN protocol is rejected", async () => {
    await expect(connected(sockets, { ALPNProtocols: ["spdy/3"] })).rejects.toThrow("not secured");
  });

  test("a client without a certificate is rejected when client certificates are required", async () => {
    const clientAuthorities = Buffer.from(authority);
    await expect(connected(sockets, {}, { clientAuthorities })).rejects.toThrow("not secured");
  });
});

/** Writes until the socket has signalled backpressure three times. Returns the chunks written. */
function fill(socket: HandleSocket): Buffer[] {
  const pieces: Buffer[] = [];
  for (let refused = 0; refused < 3;) {
    pieces.push(randomBytes(50_000));
    if (!socket.write(pieces.at(-1)!)) refused += 1;
  }
  return pieces;
}

function nextEvent(socket: HandleSocket, event: "drain" | "end" | "close"): Promise<unknown> {
  return new Promise((resolve) => socket.on(event, resolve));
}

/**
 * Creates a connected socket and peer. With TLS they are joined by a relay, and `raw` is the
 * relay's connection to the socket.
 */
async function connected(
  sockets: Sockets,
  tls: ConnectionOptions | null,
  own: Partial<TlsSettings> = {},
) {
  const read: Buffer[] = [];
  const into = Buffer.alloc(65_536);
  const onread = {
    buffer: () => into,
    callback: (length: number) => read.push(Buffer.from(into.subarray(0, length))) > 0,
  };
  const { promise, resolve, reject } = Promise.withResolvers<HandleSocket>();
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const place = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
  let isResumed = false;
  const stop = sockets.accept(server, {
    onConnection: (handle) => {
      const socket = new HandleSocket(handle, onread);
      onTestFinished(() => socket.destroy());
      if (tls === null) return resolve(socket);
      socket.on("close", () => reject(new Error("not secured")));
      const tlsServer = sockets.createTlsServer({ ...settings, ...own });
      tlsServer.setTicketKeys(TICKET_KEYS);
      socket.secure(tlsServer, { ...handshake, first: Buffer.alloc(0) }, (was) => {
        isResumed = was;
        resolve(socket);
      });
    },
    onAcceptError: reject,
  });
  const raw = Promise.withResolvers<Socket>();
  const relay = createServer({ allowHalfOpen: true }, (near) => {
    const far = connect({ ...place, allowHalfOpen: true });
    for (const [one, other] of [
      [near, far],
      [far, near],
    ] as const) {
      one.pipe(other);
      one.on("error", () => other.destroy()).on("close", () => other.destroySoon());
    }
    raw.resolve(far);
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  const { port } = relay.address() as AddressInfo;
  const peer = tls ? connectTls({ ...place, port, ca: authority, ...tls }) : connect(place);
  // Some tests reset the connection.
  peer.on("error", () => undefined);
  const session = new Promise<Buffer>((take) => (peer as TLSSocket).on("session", take));
  onTestFinished(() => {
    peer.destroy();
    relay.close();
    stop();
  });
  const socket = await promise;
  const closed = nextEvent(socket, "close");
  return { socket, peer, read, closed, session, isResumed, raw: raw.promise };
}

const CALLS = ["pause", "resume", "uncork", "end", "resetAndDestroy", "destroy"] as const;
