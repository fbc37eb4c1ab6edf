/**
 * Chaos test in which clients and machines send valid and invalid messages in random chunks, and
 * randomly close, reset or pause. The process must survive, no client may receive another client's
 * response, and nothing may leak.
 *
 * The seed decides what each side does, but the OS decides the interleaving. The test advances the
 * engine's clock itself. `PATINA_CHAOS=N` opens N connections per seed.
 */
import { connect, type Socket } from "node:net";
import { afterEach, expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";

import { IS_FULL } from "#tests/support/rounds.ts";
import type { TestProxy } from "../testing/test-proxy.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
const CONNECTIONS = Number(process.env["PATINA_CHAOS"] ?? 400);
const AT_ONCE = 50;
const SEEDS = IS_FULL ? [1, 2, 3] : [1];

afterEach(() => stack.close());

test.each(SEEDS)(
  "random client and machine behaviour causes no leaks or mixed-up responses (seed %i)",
  async (seed) => {
    const prng = createPrng(seed);
    const machines = new Set<Socket>();
    const startMachine = (): Promise<number> =>
      stack.raw((socket) => {
        machines.add(socket);
        socket.on("close", () => machines.delete(socket));
        socket.on("data", (bytes: Buffer) => {
          const asked = /^[A-Z]+ \/(\d+) /.exec(bytes.toString("latin1"))?.[1];
          if (asked !== undefined) act(socket, prng.pick(ANSWERS)!.replace("?", asked), prng);
        });
      });
    const ports = [await stack.deadPort(), await startMachine(), await startMachine()];
    const proxy = await stack.proxy({
      ports,
      hardLimit: AT_ONCE / 2,
      config: { upstream_connections_max: 20, queued_max: 10, retries_per_second: 1_000 },
    });
    let clockMs = performance.now();
    for (let from = 0; from < CONNECTIONS; from += AT_ONCE) {
      const clients = Array.from({ length: AT_ONCE }, (_, at) => talk(proxy, from + at, prng));
      const all = Promise.all(clients);
      let isOver = false;
      void all.then(() => (isOver = true));
      // Advance the clock so that timeouts release the connections that are stuck.
      for (let turn = 1; !isOver || proxy.engine.connectionCount > 0; turn += 1) {
        await proxy.turn();
        if (turn % 100 === 0) proxy.engine.tick((clockMs += 5_000));
      }
      for (const [client, received] of (await all).entries()) {
        const answered = [...received.matchAll(/\r\nX-Asked: (\d+)/g)].map((match) => match[1]);
        expect(new Set([...answered, `${from + client}`]).size, received).toBe(1);
      }
    }
    proxy.engine.tick((clockMs += 100_000));
    while (machines.size > 0) await proxy.turn();
    expect([proxy.inFlight(), proxy.engine.pool.idleCount]).toEqual([0, 0]);
    // Check that the run covered successes, rejections and failures.
    const outcomes = new Set(proxy.finished.map(({ status, errorCode }) => errorCode || status));
    expect(outcomes.size).toBeGreaterThan(8);
  },
);

/**
 * Sends a few random requests, and resolves with everything received once the connection closes.
 */
function talk(proxy: TestProxy, client: number, prng: Prng): Promise<string> {
  const allowHalfOpen = prng.below(2) === 0;
  const socket = connect({ port: proxy.port, host: "127.0.0.1", noDelay: true, allowHalfOpen });
  let received = "";
  socket.on("data", (bytes: Buffer) => (received += bytes.toString("latin1")));
  socket.on("end", () => socket.end());
  socket.on("error", () => undefined);
  const requests = Array.from({ length: 1 + prng.below(4) }, () => prng.pick(REQUESTS)!);
  act(socket, requests.join("").replaceAll("?", String(client)), prng);
  return new Promise((resolve) => socket.on("close", () => resolve(received)));
}

/** Writes `text` in random chunks, and may randomly pause, close or reset the socket. */
function act(socket: Socket, text: string, prng: Prng): void {
  const bytes = Buffer.from(text, "latin1");
  const most = prng.pick([3, 60, 100_000])!;
  let at = 0;
  const step = (): void => {
    if (socket.destroyed || !socket.writable) return;
    const whim = prng.below(40);
    if (whim === 0) socket.resetAndDestroy();
    else if (whim === 1) socket.destroy();
    else if (whim === 2) socket.end();
    else {
      if (whim === 3) {
        socket.pause();
        setImmediate(() => socket.resume());
      }
      const length = 1 + prng.below(most);
      socket.write(bytes.subarray(at, at + length));
      at += length;
      if (at < bytes.length) setImmediate(step);
      else if (whim > 20 && socket.allowHalfOpen) socket.end();
    }
  };
  step();
}

/** Request templates. `?` is replaced with the client's number. */
const REQUESTS = [
  "GET /? HTTP/1.1\r\nHost: a\r\n\r\n",
  "HEAD /? HTTP/1.1\r\nHost: a\r\n\r\n",
  "PUT /? HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello",
  "POST /? HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
  "POST /? HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\nabc",
  `PUT /? HTTP/1.1\r\nHost: a\r\nContent-Length: 200000\r\n\r\n${"y".repeat(200_000)}`,
  "GET /? HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n\x82\x01x",
  "GET /? HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
  "GET /? HTTP/1.0\r\n\r\n",
  "GET /? HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
  "GET /? HTTP/1.1\r\nHost: unknown\r\n\r\n",
  "\r\n",
  "nonsense\r\n\r\n",
];
const ANSWERS = [
  "HTTP/1.1 200 OK\r\nX-Asked: ?\r\nContent-Length: 5\r\n\r\nhello",
  "HTTP/1.1 200 OK\r\nX-Asked: ?\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
  `HTTP/1.1 200 OK\r\nX-Asked: ?\r\nContent-Length: 300000\r\n\r\n${"x".repeat(300_000)}`,
  "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nX-Asked: ?\r\nContent-Length: 0\r\n\r\n",
  "HTTP/1.1 101 Go\r\nX-Asked: ?\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n\x82\x01x",
  "HTTP/1.1 200 OK\r\nX-Asked: ?\r\n\r\nuntil it closes",
  "HTTP/1.1 204 No\r\nX-Asked: ?\r\nKeep-Alive: timeout=5\r\n\r\n",
  "HTTP/1.1 413 No\r\nX-Asked: ?\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
  "nonsense\r\n\r\n",
];
