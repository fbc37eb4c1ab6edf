/**
 * Tests queued writes over real connections. Loopback connections are established immediately, so those
 * that are opened together appear in one batch of events, in which their first writes are queued.
 */
import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { constants } from "node:os";
import { text } from "node:stream/consumers";
import { rootCertificates } from "node:tls";
import { describe, expect, onTestFinished, test } from "vitest";
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { type Binding, loadBinding, type PollerCalls } from "./binding.ts";
import { HandleSocket } from "./handle-socket.ts";
import { AGAIN, NativeHandle } from "./native-handle.ts";
import { NativeTls } from "./native-tls.ts";
import { Poller } from "./poller.ts";
import type { SocketHandle } from "./types.ts";

const addonPath = socketsAddonPath();

describe.runIf(addonPath !== undefined)("the send queue", () => {
  test("sends the first writes of several connections in one call", async () => {
    const rig = await Rig.start();
    for (const word of ["a", "bb", "ccc"]) rig.dial(writeAndEnd(word));
    expect(await rig.received(3)).toEqual(["a", "bb", "ccc"]);
    expect(rig.flushes).toEqual([3]);
  });

  test("does not delay the write of the only ready connection, or a long write", async () => {
    const rig = await Rig.start();
    await nextEvent(rig.dial(writeAndEnd("alone")), "close");
    const long = "x".repeat(4_097);
    for (const words of [long, long]) rig.dial(writeAndEnd(words));
    expect(await rig.received(3)).toEqual(["alone", long, long]);
    expect(rig.flushes).toEqual([]);
  });

  test("queues the writes of a single event, except for the first", async () => {
    const rig = await Rig.start();
    const words = Array.from({ length: 20 }, (_, at) => `word ${at}`);
    const sockets = await Promise.all(
      words.map(() => new Promise<HandleSocket>((resolve) => rig.dial(resolve))),
    );
    rig.dial((last) => {
      for (const [at, socket] of sockets.entries()) writeAndEnd(words[at]!)(socket);
      last.end();
    });
    expect(await rig.received(20)).toEqual(words);
    expect(rig.flushes).toEqual([16, 3]);
  });

  test("sends every write when more connections are ready than it holds", async () => {
    const rig = await Rig.start();
    const words = Array.from({ length: 100 }, (_, at) => String(at).padEnd(4_096, "."));
    for (const word of words) rig.dial(writeAndEnd(word));
    expect(await rig.received(100)).toEqual(words);
    expect(rig.flushes).toEqual([16, 16, 16, 16, 16, 16, 4]);
  });

  describe.each([
    ["accepts the queued write", undefined],
    ["accepts only part of the queued write", 2],
    ["accepts nothing of the queued write", AGAIN],
  ])("if the kernel %s", (_, result) => {
    test.each<[string, (socket: HandleSocket) => void, string]>([
      ["a FIN", () => undefined, ""],
      ["another write", (socket) => write(socket, " second"), " second"],
      ["a last write", (socket) => socket.writeLast(Buffer.from(" last")), " last"],
      ["a pair", (socket) => socket.writePair(Buffer.from(" a"), Buffer.from(" b")), " a b"],
    ])("%s that follows it arrives in order", async (_title, follow, rest) => {
      const rig = await Rig.start(result);
      for (const word of ["first", "other"]) {
        rig.dial((socket) => {
          write(socket, word);
          follow(socket);
          socket.end();
        });
      }
      expect(await rig.received(2)).toEqual([`first${rest}`, `other${rest}`]);
      expect(rig.flushes).toEqual(rest === "" ? [2] : [1, 1]);
    });
  });

  test("sends a queued write before its connection is closed", async () => {
    const rig = await Rig.start();
    for (const word of ["first", "other"])
      rig.dial((socket) => (write(socket, word), socket.destroy()));
    expect(await rig.received(2)).toEqual(["first", "other"]);
    expect(rig.flushes).toEqual([1, 1]);
  });

  test.each(["TCP", "TLS"])("reports the failure of a queued write over %s", async (kind) => {
    const rig = await Rig.start(-constants.errno.ECONNRESET);
    const dial = (): HandleSocket =>
      kind === "TLS" ? rig.dialTls() : rig.dial((socket) => write(socket, "lost"));
    const errors = await Promise.all([dial(), dial()].map((one) => nextEvent(one, "error")));
    expect(errors).toEqual([{ code: "ECONNRESET" }, { code: "ECONNRESET" }]);
    expect(rig.flushes).toEqual([2]);
  });
});

/** A poller and a Node server that it connects to. */
class Rig {
  /** The number of writes in each call of `sendAll`. */
  readonly flushes: number[] = [];
  readonly #binding = loadBinding(addonPath as string);
  readonly #poller: Poller;
  readonly #texts: Promise<string>[] = [];
  readonly #server = createServer((peer: Socket) => void this.#texts.push(text(peer)));

  /** `result` replaces the kernel's result for each queued write: a number of bytes, or a negative errno. */
  static async start(result?: number): Promise<Rig> {
    const rig = new Rig(result);
    await once(rig.#server.listen(0, "127.0.0.1"), "listening");
    // After a real short write, epoll reports the socket again. Here, a byte from the peer causes that.
    if (result !== undefined && (result > 0 || result === AGAIN))
      rig.#server.on("connection", (peer) => peer.write("."));
    onTestFinished(() => void rig.#server.close());
    return rig;
  }

  private constructor(result: number | undefined) {
    const openPoller: Binding["openPoller"] = (...args) => {
      const calls = this.#binding.openPoller(...args);
      const sendAll: PollerCalls["sendAll"] = (entries, count, bytes) => {
        this.flushes.push(count);
        if (result === undefined) return calls.sendAll(entries, count, bytes);
        for (let at = 0, start = 0; at < count; start += entries[at++ * 3 + 1]!) {
          if (result > 0) calls.send(entries[at * 3]!, bytes.subarray(start), result);
          entries[at * 3 + 2] = result;
        }
      };
      return Object.create(calls, { sendAll: { value: sendAll } }) as PollerCalls;
    };
    this.#poller = new Poller({ openPoller } as Binding);
  }

  dial(onConnect: (socket: HandleSocket) => void): HandleSocket {
    const socket = socketOf(this.#connect());
    socket.on("connect", () => onConnect(socket));
    return socket;
  }

  dialTls(): HandleSocket {
    const peer = { ...this.#place, serverName: undefined, identity: "127.0.0.1", isHttp2: false };
    const trust = {
      authorities: rootCertificates[0]!,
      allowsPartialChain: false,
      certificate: null,
    };
    return socketOf(new NativeTls(this.#binding).connect(() => this.#connect(), peer, trust));
  }

  /** Returns everything that the server has read from each of its first `count` connections. */
  async received(count: number): Promise<string[]> {
    while (this.#texts.length < count) await once(this.#server, "connection");
    return Promise.all(this.#texts);
  }

  get #place(): { host: string; port: number } {
    return { host: "127.0.0.1", port: (this.#server.address() as AddressInfo).port };
  }

  #connect(): NativeHandle {
    const { host, port } = this.#place;
    return new NativeHandle(this.#poller, this.#poller.calls.connect(host, port, ""), host, true);
  }
}

function socketOf(handle: SocketHandle): HandleSocket {
  const into = Buffer.alloc(1_024);
  const socket = new HandleSocket(handle, { buffer: () => into, callback: () => true });
  onTestFinished(() => socket.destroy());
  return socket;
}

function write(socket: HandleSocket, words: string): void {
  socket.write(Buffer.from(words));
}

function writeAndEnd(words: string): (socket: HandleSocket) => void {
  return (socket) => (write(socket, words), socket.end());
}

function nextEvent(socket: HandleSocket, event: "close" | "error"): Promise<unknown> {
  return new Promise((resolve) => socket.on(event, resolve));
}
