/**
 * Tests aborts by either side on real sockets: a machine that dies, stalls or sends garbage at each
 * byte of its response, and thousands of clients that disconnect. A partial response must never
 * look complete, and nothing may leak.
 */
import { connect, type Socket } from "node:net";
import { queryObjects } from "node:v8";
import { afterEach, expect, test } from "vitest";

import { roundsOf } from "#tests/support/rounds.ts";
import type { TestProxy } from "../testing/test-proxy.ts";
import { TestStack } from "../testing/test-stack.ts";
import type { RequestSummary } from "./types.ts";
import { UpstreamConnection } from "../upstream/upstream-connection.ts";
import { ClientConnection } from "../http1/client-connection.ts";
import { Exchange } from "./exchange.ts";

/** Number of rounds, with 200 clients each. */
const ABORTED_ROUNDS = roundsOf("PATINA_ABORTED_ROUNDS", { usual: 2, full: 50 });
const stack = new TestStack();

afterEach(() => stack.close());

const RESPONSES = {
  length: "HTTP/1.1 200 OK\r\nContent-Length: 6\r\nA: 1\r\n\r\nsecret",
  chunked: "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n6\r\nsecret\r\n0\r\nT: 1\r\n\r\n",
  untilClose: "HTTP/1.1 200 OK\r\nA: 1\r\n\r\nsecret",
} as const;

test.each(["length", "chunked", "untilClose"] as const)(
  "a response (%s) never looks complete if the machine dies at any byte of it",
  async (framing) => {
    const text = RESPONSES[framing];
    const bodyAt = text.indexOf("\r\n\r\n") + 4;
    for (const isReset of [true, false]) {
      const { proxy, ask } = await withMachine((socket, offset) => {
        socket.write(text.slice(0, offset), () => {
          if (isReset) socket.resetAndDestroy();
          else socket.end();
        });
      });
      for (let offset = 0; offset < text.length; offset += 1) {
        const got = await ask(offset);
        // A close-delimited body can end anywhere, so a proxy cannot detect its truncation.
        const mayEnd = framing === "untilClose" && offset >= bodyAt;
        if (offset < bodyAt) expect(got, `${offset}`).toMatchObject({ status: 502, isCut: false });
        else if (isReset || !mayEnd) expect(got.isCut, `${offset}`).toBe(true);
        else expect(got).toMatchObject({ status: 200, isCut: false });
      }
      expect(proxy.finished).toHaveLength(text.length);
      expect(proxy.inFlight()).toBe(0);
    }
  },
);

test("a response with garbage at any byte of its head or framing is rejected", async () => {
  for (const text of [RESPONSES.length, RESPONSES.chunked]) {
    const bodyAt = text.indexOf("\r\n\r\n") + 4;
    const { proxy, ask } = await withMachine((socket, offset) => {
      socket.write(`${text.slice(0, offset)}\0${text.slice(offset + 1)}`);
    });
    const dataAt = text.indexOf("secret");
    for (let offset = 0; offset < text.length; offset += 1) {
      if (offset >= dataAt && offset < dataAt + 6) continue;
      const got = await ask(offset);
      const isRefused = got.status === 502 || got.isCut;
      expect(isRefused, `${offset}: ${got.status}`).toBe(true);
      if (offset < bodyAt) expect(got).toMatchObject({ status: 502, isCut: false });
    }
    expect(proxy.inFlight()).toBe(0);
    expect(proxy.engine.pool.idleCount).toBe(0);
  }
});

test("a request times out if the machine stalls at any byte of the response", async () => {
  const text = RESPONSES.chunked;
  const bodyAt = text.indexOf("\r\n\r\n") + 4;
  let clockMs = performance.now();
  const { proxy, ask } = await withMachine((socket, offset) => {
    const moved = offset > 0 ? proxy.nextProgress() : proxy.turn();
    socket.write(text.slice(0, offset));
    // Deadlines are relative to the previous tick, so the clock must only move forwards.
    clockMs += 130_000;
    const dueMs = clockMs;
    void moved.then(() => proxy.engine.tick(dueMs));
  });
  for (let offset = 0; offset < text.length; offset += 1) {
    const got = await ask(offset);
    if (offset < bodyAt) expect(got, `${offset}`).toMatchObject({ status: 504, isCut: false });
    else expect(got.isCut, `${offset}`).toBe(true);
  }
  expect(proxy.inFlight()).toBe(0);
});

test.each(["length", "chunked", "untilClose"] as const)(
  "nothing leaks if the client disconnects at any byte of a response (%s)",
  async (framing) => {
    const text = RESPONSES[framing];
    const bodyAt = text.indexOf("\r\n\r\n") + 4;
    for (const isReset of [true, false]) {
      const machine = new Set<Socket>();
      let asked: (socket: Socket) => void = () => undefined;
      const port = await stack.raw((socket) => {
        machine.add(socket);
        socket.on("close", () => machine.delete(socket));
        socket.on("data", () => asked(socket));
      });
      const proxy = await stack.proxy({ ports: [port] });
      for (let offset = 0; offset < text.length; offset += 1) {
        const taken = new Promise<Socket>((resolve) => (asked = resolve));
        const client = connect({ port: proxy.port, host: "127.0.0.1", noDelay: true });
        client.on("error", () => undefined);
        client.write("PATCH / HTTP/1.1\r\nHost: a\r\n\r\n");
        const socket = await taken;
        const moved = offset > 0 ? proxy.nextProgress() : proxy.turn();
        socket.write(text.slice(0, offset));
        await moved;
        // A reset shows immediately that the client has gone, whereas a FIN could be a half-close.
        if (isReset) client.resetAndDestroy();
        else {
          client.destroy();
          socket.end(text.slice(offset));
        }
        const { engine, finished } = proxy;
        while (finished.length <= offset || engine.connectionCount > 0 || machine.size > 0) {
          await proxy.turn();
        }
        const { status, errorCode } = finished[offset] as RequestSummary;
        if (isReset) {
          expect([status, errorCode], `${offset}`).toEqual([
            offset < bodyAt ? 0 : 200,
            "CLIENT_GONE",
          ]);
        }
      }
      expect(proxy.finished).toHaveLength(text.length);
      expect([proxy.inFlight(), proxy.engine.pool.idleCount]).toEqual([0, 0]);
      expect(proxy.engine.pool.openCount(`m0/web/127.0.0.1:${port}`)).toBe(0);
    }
  },
);

test(`${200 * ABORTED_ROUNDS} aborted requests and some aborted uploads leak no sockets or objects`, async () => {
  const machine = new Set<Socket>();
  let arrived = 0;
  let held = 0;
  let wake = (): void => undefined;
  const port = await stack.raw((socket) => {
    machine.add(socket);
    socket.on("close", () => machine.delete(socket));
    socket.once("data", () => {
      arrived += 1;
      wake();
    });
  });
  const proxy = await stack.proxy({ ports: [port] });
  const round = async (bytes: string, count: number): Promise<void> => {
    const from = arrived;
    const clients = Array.from({ length: count }, () => {
      const client = connect({ port: proxy.port, host: "127.0.0.1", noDelay: true });
      client.on("error", () => undefined);
      client.write(bytes);
      return client;
    });
    while (arrived < from + count) await new Promise<void>((resolve) => (wake = resolve));
    held = Math.max(held, held === 0 ? queryObjects(ClientConnection, { format: "count" }) : 0);
    for (const client of clients) client.resetAndDestroy();
    await proxy.idle();
    while (proxy.engine.connectionCount > 0 || machine.size > 0) await proxy.turn();
    proxy.finished.length = proxy.attempts.length = proxy.picks.length = 0;
    proxy.connectRtts.length = 0;
  };
  const get = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
  const put = "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\npart";
  await round(get, 100);
  await round(put, 100);
  const before = resources();
  for (let index = 0; index < ABORTED_ROUNDS; index += 1) await round(get, 200);
  for (let index = 0; index < ABORTED_ROUNDS / 10; index += 1) await round(put, 200);
  expect(resources()).toEqual(before);
  expect(held).toBe(100);
  // Count live objects after garbage collection. A few remain: exchanges are pooled, and the engine
  // retains the last client and upstream connection so that V8 keeps its optimized code.
  expect(queryObjects(ClientConnection, { format: "count" })).toBe(1);
  expect(queryObjects(Exchange, { format: "count" })).toBe(200);
  expect(queryObjects(UpstreamConnection, { format: "count" })).toBe(1);
  expect(proxy.inFlight()).toBe(0);
  expect(proxy.engine.pool.idleCount).toBe(0);
  expect(proxy.engine.pool.openCount(`m0/web/127.0.0.1:${port}`)).toBe(0);
}, 240_000);

interface Got {
  /** The response status, or 0 if no head arrived. */
  readonly status: number;
  /** Whether the connection was reset, which marks the response as incomplete. */
  readonly isCut: boolean;
}

/**
 * Starts a machine that handles `PATCH /<offset>` with `answer`. The returned `ask` sends such a
 * request and reports what the client saw.
 */
async function withMachine(
  answer: (socket: Socket, offset: number) => void,
): Promise<{ proxy: TestProxy; ask: (offset: number) => Promise<Got> }> {
  const port = await stack.raw((socket) => {
    socket.once("data", (head) => answer(socket, Number(/^PATCH \/(\d+)/.exec(String(head))?.[1])));
  });
  const proxy = await stack.proxy({ ports: [port] });
  const ask = async (offset: number): Promise<Got> => {
    const client = connect({ port: proxy.port, host: "127.0.0.1", noDelay: true });
    // PATCH is never retried, and `Connection: close` marks the end of the response.
    client.write(`PATCH /${offset} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n`);
    let text = "";
    let isCut = false;
    client.on("data", (bytes) => (text += String(bytes)));
    client.on("error", () => (isCut = true));
    await new Promise<void>((resolve) => client.once("close", () => resolve()));
    return { status: Number(/^HTTP\/1\.1 (\d+)/.exec(text)?.[1] ?? 0), isCut };
  };
  return { proxy, ask };
}

/** Counts this process's open TCP handles by kind. */
function resources(): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const kind of process.getActiveResourcesInfo()) {
    if (kind.startsWith("TCP")) counts[kind] = (counts[kind] ?? 0) + 1;
  }
  return counts;
}
