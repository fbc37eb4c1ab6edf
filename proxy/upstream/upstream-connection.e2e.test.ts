/** Tests how an upstream connection batches its writes. */
import type { Socket } from "node:net";
import { text as textOf } from "node:stream/consumers";
import { setImmediate as nextTurn } from "node:timers/promises";
import { afterEach, expect, test, vi } from "vitest";

import type { HandleSocket } from "../sockets/handle-socket.ts";
import { ReadBuffers, SPARE_MAX } from "../sockets/read-buffers.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { Sockets } from "../sockets/types.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { TestStack } from "../testing/test-stack.ts";
import { UpstreamConnection } from "./upstream-connection.ts";
import type { UpstreamOwner } from "./upstream-link.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("writeCopy batches the writes of one event-loop iteration and keeps them in order with other writes", async () => {
  const { connection, machine, written } = await connected();
  const bytes = Buffer.alloc(20_000);
  const copy = (value: number, isLast: boolean): boolean =>
    connection.writeCopy(bytes.fill(value), isLast);
  expect([copy(1, false), copy(2, false), copy(3, false)]).toEqual([true, true, true]);
  expect([written(), connection.isCongested]).toEqual([0, true]);
  await nextTurn();
  expect([written(), connection.isCongested]).toEqual([60_000, false]);
  copy(4, false);
  connection.write(Buffer.alloc(20_000, 5));
  expect(written()).toBe(100_000);
  copy(6, true);
  expect(written()).toBe(120_000);
  copy(7, false);
  connection.end();
  const came: Buffer[] = [];
  for await (const piece of machine) came.push(piece as Buffer);
  const all = Buffer.concat(came);
  expect(all).toHaveLength(140_000);
  expect([1, 2, 3, 4, 5, 6, 7].every((value, at) => isAll(all, at * 20_000, value))).toBe(true);
});

test("writeCopy batches for only as many connections as the pool has buffers, and writes the others immediately", async () => {
  const all = await Promise.all(Array.from({ length: SPARE_MAX + 3 }, () => connected()));
  for (const round of [1, 2]) {
    for (const { connection } of all) connection.writeCopy(Buffer.from("x"), false);
    expect(all.filter(({ written }) => written() < round)).toHaveLength(SPARE_MAX);
    await nextTurn();
    expect(all.filter(({ written }) => written() !== round)).toEqual([]);
  }
});

test.for([
  { body: "in one piece", pieces: [["body", true]] },
  {
    body: "in two pieces",
    pieces: [
      ["bo", false],
      ["dy", true],
    ],
  },
  { body: "whose rest is missing", pieces: [["body", false]] },
] as const)(
  "writeBeforeBody sends a head in the same write as a body $body",
  async ({ pieces }) => {
    const { connection, machine } = await connected(TEST_SOCKETS);
    const socket = connection.socket as HandleSocket;
    // Only the addon can write two buffers together.
    const writePair = TEST_SOCKETS.name === "native" ? vi.spyOn(socket, "writePair") : null;
    connection.writeBeforeBody(Buffer.from("head "));
    for (const [text, isLast] of pieces) {
      const bytes = Buffer.from(text);
      connection.writeCopy(bytes, isLast);
      bytes.fill(0);
    }
    await nextTurn();
    connection.end();
    expect(await textOf(machine)).toBe("head body");
    if (writePair !== null) expect(writePair).toHaveReturnedWith(true);
  },
);

test("writeBeforeBody sends a head whose body has not arrived by the end of the event-loop iteration", async () => {
  const { connection, written } = await connected();
  connection.writeBeforeBody(Buffer.from("head"));
  expect([written(), connection.isCongested]).toEqual([0, true]);
  await nextTurn();
  expect([written(), connection.isCongested]).toEqual([4, false]);
});

/** Returns a connection, its peer's socket, and a function that counts the bytes written with Node's sockets. */
async function connected(sockets: Sockets = NODE_SOCKETS) {
  const accepted = Promise.withResolvers<Socket>();
  const port = await stack.raw(accepted.resolve);
  const connection = new UpstreamConnection({
    upstream: {
      key: "machine",
      host: "127.0.0.1",
      port,
      isTls: false,
      isHttp2: false,
      isGateway: false,
      machineId: "machine",
      appId: "app",
      serviceName: "web",
      nodeId: "",
      region: "lo",
      rttMs: 0,
    },
    sockets,
    buffers: new ReadBuffers(),
    delay: null,
    tls: () => {
      throw new Error("the test machine does not use TLS");
    },
    isHttp2: false,
    isSelf: () => false,
    onIdleBroken: () => undefined,
    onGone: () => undefined,
  });
  stack.defer(() => connection.destroy());
  const ready = Promise.withResolvers<void>();
  const owner: UpstreamOwner = {
    appId: "app",
    isAwaitingResponse: true,
    upstreamConnected: () => ready.resolve(),
    upstreamBytes: () => undefined,
    upstreamEnded: () => undefined,
    upstreamClosed: (code) => ready.reject(new Error(code)),
    upstreamDrained: () => undefined,
  };
  connection.owner = owner;
  await ready.promise;
  const socket = connection.socket as Socket;
  return { connection, machine: await accepted.promise, written: () => socket.bytesWritten };
}

function isAll(bytes: Buffer, start: number, value: number): boolean {
  return bytes.subarray(start, start + 20_000).every((byte) => byte === value);
}
