/**
 * Tests large response bodies with a Content-Length, which the addon splices through one pipe
 * shared by all connections.
 */
import type { ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { SMALL_READ_BYTES, socketMemory } from "../../sockets/socket-memory.ts";
import { TEST_SOCKETS } from "../../testing/test-sockets.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const BYTES = Buffer.from(new Uint8Array(12 << 20).map((_, at) => (at * 31 + (at >> 16)) % 253));

test("clients that read at different speeds each receive the correct body, and all bytes are counted", async () => {
  const port = await stack.http(({ url = "" }, response) => response.end(bodyOf(url)));
  const proxy = await stack.proxy({ ports: [port] });
  const stalled = await stack.client(proxy);
  stalled.socket.pause();
  stalled.write(`GET /${BYTES.length} HTTP/1.1\r\nHost: a\r\n\r\n`);
  const lengths = [32_767, 98_304, 262_145, 1_000_003, 3_000_000];
  await Promise.all(
    lengths.map(async (length) => {
      const client = await stack.client(proxy);
      client.write(`GET /${length} HTTP/1.1\r\nHost: a\r\n\r\n`.repeat(2));
      for (let at = 0; at < 2; at += 1) {
        expect((await client.response()).bytes.equals(bodyOf(`/${length}`))).toBe(true);
      }
    }),
  );
  stalled.socket.resume();
  expect((await stalled.response()).bytes.equals(BYTES)).toBe(true);
  await proxy.idle();
  const heads = proxy.finished.map(({ target, bytesOut }) => bytesOut - bodyOf(target).length);
  expect(heads.filter((bytes) => bytes > 100 && bytes < 300)).toHaveLength(11);
});

test.runIf(TEST_SOCKETS.name === "native")(
  "paused downloads stay within the limit on socket memory, finish later, and release it",
  async () => {
    const port = await stack.http((_request, response) => response.end(BYTES));
    const proxy = await stack.proxy({ ports: [port] });
    const [before, writes] = [{ ...socketMemory }, vi.spyOn(HandleSocket.prototype, "write")];
    socketMemory.bytesMax = before.usedBytes + 1;
    onTestFinished(() => {
      socketMemory.bytesMax = before.bytesMax;
      writes.mockRestore();
    });
    const blocked = () =>
      [...new Set(writes.mock.contexts as HandleSocket[])].filter((one) => one.writableNeedDrain);
    const clients = await Promise.all(Array.from({ length: 8 }, () => stack.client(proxy)));
    for (const [at, client] of clients.entries()) {
      client.socket.pause();
      client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
      await untilTrue(() => blocked().length > at);
    }
    const large = blocked().filter(({ writableLength }) => writableLength > SMALL_READ_BYTES);
    expect(large.length).toBeLessThanOrEqual(2);
    for (const client of clients) {
      client.socket.resume();
      expect((await client.response()).bytes.equals(BYTES)).toBe(true);
      client.socket.destroy();
    }
    await untilTrue(() => socketMemory.usedBytes <= before.usedBytes);
  },
);

test.runIf(TEST_SOCKETS.name === "native")(
  "input that waits for a response counts as socket memory, and stops at the limit",
  async () => {
    const { promise: asked, resolve } = Promise.withResolvers<ServerResponse>();
    const port = await stack.http((_request, response) => resolve(response));
    const proxy = await stack.proxy({ ports: [port] });
    const before = { ...socketMemory };
    socketMemory.bytesMax = before.usedBytes + 1;
    onTestFinished(() => void (socketMemory.bytesMax = before.bytesMax));
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    const response = await asked;
    client.write("x");
    await untilTrue(() => socketMemory.usedBytes === before.usedBytes + 1);
    client.write("x".repeat(100_000));
    await untilTrue(() => socketMemory.usedBytes > before.usedBytes + 1);
    for (let round = 0; round < 20; round += 1) await proxy.turn();
    expect(socketMemory.usedBytes - before.usedBytes).toBe(1 + SMALL_READ_BYTES);
    response.destroy();
    client.socket.destroy();
    await untilTrue(() => socketMemory.usedBytes === before.usedBytes);
  },
);

test("bytes that a machine sends after the end of its body do not reach the client", async () => {
  const body = bodyOf("/1000000");
  const port = await stack.raw((socket) => {
    socket.on("data", () =>
      socket.write(Buffer.concat([headOf(body.length), body, Buffer.from("more")])),
    );
  });
  const client = await stack.client(await stack.proxy({ ports: [port] }));
  client.write("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
  expect((await client.response()).bytes.equals(body)).toBe(true);
  expect(await client.ended()).toHaveLength(0);
});

test("the client's response is aborted if the machine truncates the body", async () => {
  const port = await stack.raw((socket) => {
    socket.once("data", () => socket.end(Buffer.concat([headOf(2_000_000), bodyOf("/1000000")])));
  });
  const proxy = await stack.proxy({ ports: [port] });
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  await expect(client.response()).rejects.toThrow();
  await proxy.idle();
  expect(proxy.attempts).toEqual([expect.stringContaining("reset-mid-response")]);
});

test("a client reset during a body closes the machine's connection and leaks no bytes into the next response", async () => {
  const first = Promise.withResolvers<Socket>();
  const port = await stack.raw((socket) => {
    socket.once("data", (request: Buffer) => {
      const body = bodyOf(request.includes("/first") ? "/100000" : "/500000");
      socket.write(Buffer.concat([headOf(500_000), body]));
      first.resolve(socket);
    });
  });
  const proxy = await stack.proxy({ ports: [port] });
  const leaving = await stack.client(proxy);
  leaving.write("GET /first HTTP/1.1\r\nHost: a\r\n\r\n");
  await leaving.until("\r\n\r\n");
  const machine = await first.promise;
  const closed = new Promise((resolve) => machine.once("close", resolve));
  leaving.socket.resetAndDestroy();
  machine.write(Buffer.alloc(300_000));
  await closed;
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  expect((await client.response()).bytes.equals(bodyOf("/500000"))).toBe(true);
});

/**
 * Returns the last N bytes of `BYTES` for the target `/N`, so that bodies of different lengths
 * start differently.
 */
function bodyOf(target: string): Buffer {
  return BYTES.subarray(-Number(target.slice(1)));
}

function headOf(length: number): Buffer {
  return Buffer.from(`HTTP/1.1 200 OK\r\nContent-Length: ${length}\r\n\r\n`);
}
