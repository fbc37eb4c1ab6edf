/**
 * Fuzzes a running edge with HTTP/2 frame sequences, as both the clients and the machines of a hostile
 * customer, while a second customer's marked traffic passes through the same thread. In every third case
 * the hostile clients use TLS.
 *
 * A case fails if a hostile peer receives marked or poisoned bytes, if a request of the second customer
 * fails, if the edge throws, or if it copies more than a fixed multiple of the bytes that it receives.
 * The frames depend only on the seed and the case number. Their timing does not, so a failure may need a few
 * runs to reproduce.
 */
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { Worker } from "node:worker_threads";

import { createPrng, type Prng } from "#base/prng.ts";
import { FRAME, SETTING } from "#proxy/http2/core/frames.ts";
import { POISON } from "#proxy/sockets/poison.ts";
import { frame, RawPeer, type Settings, words } from "#proxy/testing/raw-http2.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import type { CountingEdgeData, FuzzedApp } from "./counting-edge.ts";
import { FrameGrammar } from "./frame-grammar.ts";
import {
  connectShopper,
  SECRET_MARK,
  type Shopper,
  SHOPPING_BYTES,
  startShop,
} from "./marked-traffic.ts";

/** Coverage counts. A count near zero means that the fuzzer has stopped reaching that code. */
interface Http2Tally {
  /** Requests that reached the hostile HTTP/2 machine. */
  forwarded: number;
  /** Responses with status 200 and 502 that hostile HTTP/2 clients received. */
  served: number;
  rejected: number;
  /** The part of `served` that was received over TLS. */
  servedOverTls: number;
  resets: number;
  /** The highest ratio of copied to received bytes in any case. */
  copyRatio: number;
}

export class Http2Fuzzer {
  readonly tally: Http2Tally = {
    forwarded: 0,
    served: 0,
    rejected: 0,
    servedOverTls: 0,
    resets: 0,
    copyRatio: 0,
  };
  #worker!: Worker;
  #port = 0;
  #tlsPort = 0;
  #authority = "";
  #shop!: Shopper;
  /** Rejects when the edge throws. */
  #crashed!: Promise<never>;
  #prng = createPrng(0);
  #sockets: Socket[] = [];
  #peers: RawPeer[] = [];
  #problems: string[] = [];

  /** Starts the edge and all machines, which stop with the stack. */
  static async start(stack: TestStack): Promise<Http2Fuzzer> {
    const fuzzer = new Http2Fuzzer();
    const h2c = await stack.raw((socket) => fuzzer.#serveHttp2(socket));
    const http = await stack.raw((socket) => fuzzer.#serveHttp1(socket));
    const apps: FuzzedApp[] = [
      ...(await startShop(stack)),
      { app: "odd2", port: h2c, protocol: "h2c" },
      { app: "odd1", port: http, protocol: "http" },
      { app: "buffered", port: h2c, protocol: "h2c", settings: { buffer_bytes_max: 50_000 } },
    ];
    const certificates = await TestCertificates.create();
    stack.defer(() => certificates.remove());
    fuzzer.#authority = certificates.authority;
    const workerData: CountingEdgeData = {
      apps,
      certificate: await certificates.write("odd", HOSTS),
    };
    const worker = new Worker(new URL("counting-edge.ts", import.meta.url), { workerData });
    stack.defer(() => worker.terminate());
    [[fuzzer.#port, fuzzer.#tlsPort]] = await once(worker, "message");
    fuzzer.#worker = worker;
    fuzzer.#crashed = new Promise((_resolve, reject) => worker.on("error", reject));
    fuzzer.#shop = await connectShopper(stack, { port: fuzzer.#port });
    return fuzzer;
  }

  /** Runs one case. Returns a description of the problems, or "" if there are none. */
  async check(seed: number, index: number): Promise<string> {
    try {
      await Promise.race([this.#crashed, this.#run(seed, index)]);
    } catch (error) {
      this.#problems.push(error instanceof Error ? (error.stack ?? error.message) : String(error));
    }
    for (const socket of this.#sockets.splice(0)) socket.destroy();
    this.#peers = [];
    return [...new Set(this.#problems.splice(0))].join("\n");
  }

  async #run(seed: number, index: number): Promise<void> {
    const prng = createPrng([seed, index]);
    this.#prng = createPrng([seed, index, 1]);
    const copiedBefore = await this.#copiedBytes();
    const isTls = index % TLS_EVERY === TLS_EVERY - 1;
    const client = this.#startHttp2Client(prng, await this.#connect(isTls, "h2"));
    this.#startHttp1Client(prng, await this.#connect(isTls, "http/1.1"));
    // The hostile peers delay reading, so that any of their output that refers to a reused buffer
    // is still queued when the second customer's traffic overwrites that buffer.
    for (const round of ["first", "second"]) {
      this.#problems.push(...(await this.#shop(`${index}-${round}`)));
    }
    for (const socket of this.#sockets) socket.resume();
    await client.roundTrip();
    await Promise.all(this.#peers.map((peer) => peer.roundTrip()));
    await client.roundTrip();
    const copied = (await this.#copiedBytes()) - copiedBefore;
    const received = this.#sockets.reduce(
      (sum, socket) => sum + socket.bytesWritten,
      2 * SHOPPING_BYTES,
    );
    this.tally.copyRatio = Math.max(this.tally.copyRatio, copied / received);
    if (copied > received * COPIES_MAX)
      this.#problems.push(`the edge copied ${copied} bytes for ${received} received`);
  }

  /** Connects a hostile client. Completes the TLS handshake first, because the client may stop reading. */
  async #connect(isTls: boolean, protocol: "h2" | "http/1.1"): Promise<Socket> {
    if (!isTls) return connect(this.#port, "127.0.0.1");
    const socket = connectTls({
      host: "127.0.0.1",
      port: this.#tlsPort,
      servername: "odd2.test",
      ca: this.#authority,
      ALPNProtocols: [protocol],
    });
    await once(socket, "secureConnect");
    return socket;
  }

  #startHttp2Client(prng: Prng, socket: Socket): RawPeer {
    this.#watch(socket, "an HTTP/2 client");
    const client = new RawPeer(socket, "client", settingsOf(prng));
    client.onFrame = ({ type, fields }) => {
      if (fields[":status"] === "200") this.tally.served += 1;
      if (fields[":status"] === "200" && "encrypted" in socket) this.tally.servedOverTls += 1;
      if (fields[":status"] === "502") this.tally.rejected += 1;
      if (type === FRAME.resetStream) this.tally.resets += 1;
    };
    const streams = Array.from({ length: 1 + prng.below(5) }, (_, at) =>
      new FrameGrammar(prng, 2 * at + 1).request(hostOf(prng)),
    );
    const isPaused = prng.next() < 0.5;
    client.send(
      frame(FRAME.windowUpdate, 0, 0, words(2 ** 24)),
      ...streams.flatMap((frames) => frames.splice(0, 1)),
    );
    while (streams.some((frames) => frames.length > 0)) {
      client.send(...(prng.pick(streams) as Buffer[]).splice(0, 1 + prng.below(500)));
    }
    if (isPaused) socket.pause();
    return client;
  }

  #startHttp1Client(prng: Prng, socket: Socket): void {
    this.#watch(socket, "an HTTP/1.1 client").pause();
    socket.write(
      `GET / HTTP/1.${prng.below(2)}\r\nhost: ${hostOf(prng)}\r\n\r\n`.repeat(1 + prng.below(3)),
    );
  }

  #serveHttp2(socket: Socket): void {
    const prng = this.#prng;
    const peer = new RawPeer(this.#watch(socket, "the HTTP/2 machine"), "server", settingsOf(prng));
    this.#peers.push(peer);
    peer.onFrame = ({ type, streamId, fields }) => {
      if (type !== FRAME.headers || fields[":path"] === undefined) return;
      this.tally.forwarded += 1;
      if (fields[":path"] !== "/unread") peer.send(...new FrameGrammar(prng, streamId).response());
    };
  }

  #serveHttp1(socket: Socket): void {
    this.#watch(socket, "the HTTP/1.1 machine").once("data", (head: Buffer) => {
      if (head.includes(" /unread ")) socket.pause();
      else socket.write(`HTTP/1.1 200 OK\r\ncontent-length: 90000\r\n\r\n${"h".repeat(90_000)}`);
    });
  }

  /** Checks everything that a hostile peer receives for marked or poisoned bytes. */
  #watch(socket: Socket, who: string): Socket {
    let tail = "";
    this.#sockets.push(socket);
    // Resets are among the expected outcomes.
    socket.on("error", () => undefined);
    return socket.on("data", (bytes: Buffer) => {
      const text = tail + bytes.toString("latin1");
      if (text.includes(SECRET_MARK)) this.#problems.push(`${who} received the shop's bytes`);
      if (text.includes(POISON_RUN)) this.#problems.push(`${who} received poisoned memory`);
      tail = text.slice(-SECRET_MARK.length);
    });
  }

  async #copiedBytes(): Promise<number> {
    this.#worker.postMessage(null);
    return (await once(this.#worker, "message"))[0];
  }
}

function hostOf(prng: Prng): string {
  return `${prng.pick(["odd2", "odd2", "odd2", "odd1", "buffered"])}.test`;
}

function settingsOf(prng: Prng): Settings {
  const choices: Settings = [
    [SETTING.windowBytes, 0],
    [SETTING.windowBytes, 10],
    [SETTING.windowBytes, 2 ** 24],
    [SETTING.windowBytes, 2 ** 24],
    [SETTING.headerTableSize, 0],
    [SETTING.streamsMax, 1],
    [SETTING.headerListBytesMax, 2_000],
  ];
  return prng.sample(choices, prng.below(3));
}

/**
 * Maximum ratio of copied to received bytes. A byte is copied when it is queued, framed, buffered
 * for a retry and written, and again when its request is replayed.
 */
const COPIES_MAX = 25;
const TLS_EVERY = 3;
const HOSTS = ["odd1.test", "odd2.test", "buffered.test"];
const POISON_RUN = String.fromCharCode(POISON).repeat(4);
