import { once } from "node:events";
import { connect } from "node:net";
import { buffer } from "node:stream/consumers";
import { afterEach, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { startRelay } from "./delaying-relay.ts";

const stack = new TestStack();

afterEach(() => stack.close());

test("the relay forwards data intact and in order in both directions, including the end of the stream", async () => {
  const received: Buffer[] = [];
  const port = await stack.raw((socket) => {
    socket.on("data", (bytes: Buffer) => {
      received.push(bytes);
      socket.write(bytes);
    });
  });
  await using relay = await startRelay(port, 2);
  const client = connect({ port: relay.port, host: "127.0.0.1" });
  const parts = Array.from({ length: 50 }, (_, at) => Buffer.alloc(1_000, at));
  for (const part of parts) {
    client.write(part);
    // Spread the writes out, so that the relay delays some together and others separately.
    await new Promise((resolve) => setImmediate(resolve));
  }
  client.end();
  expect((await buffer(client)).equals(Buffer.concat(parts))).toBe(true);
  expect(Buffer.concat(received).equals(Buffer.concat(parts))).toBe(true);
});

test("the relay forwards a connection reset", async () => {
  const closed = Promise.withResolvers<void>();
  const port = await stack.raw((socket) => {
    socket.on("close", () => closed.resolve());
    socket.write("here");
  });
  await using relay = await startRelay(port, 2);
  const client = connect({ port: relay.port, host: "127.0.0.1" });
  await once(client, "data");
  client.resetAndDestroy();
  await closed.promise;
});
