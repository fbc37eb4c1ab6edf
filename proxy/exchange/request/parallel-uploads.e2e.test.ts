/** Tests the timeouts of uploads that share an HTTP/2 connection, under the default limits. */
import type { IncomingMessage } from "node:http";
import { afterEach, expect, test, vi } from "vitest";

import { skipSeconds, until } from "../../filters/cache/cache-fixture.ts";
import type { TestEdge } from "../../testing/test-edge.ts";
import { answerOf, http2Client } from "../../testing/test-http2.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

test.each(["HTTP/2", "two regions"] as const)(
  "an upload waits for longer than the idle timeout while another one uses the connection, over %s",
  async (transport) => {
    const { send, finish } = await startUploads(transport);
    for (let round = 0; round < 4; round += 1) {
      await send(16_384);
      await skipSeconds(20);
    }
    expect(await finish()).toEqual([200, 200]);
  },
);

test.each(["HTTP/2", "two regions"] as const)(
  "all uploads of a connection that stays below the minimum rate get 408, over %s",
  async (transport) => {
    const { send, statuses } = await startUploads(transport);
    await skipSeconds(20);
    await send(100);
    await skipSeconds(20);
    expect(await Promise.all(statuses)).toEqual([408, 408]);
  },
);

test("a waiting upload gets 408 once the rest of its connection has stopped", async () => {
  const { send, statuses } = await startUploads("HTTP/2");
  await skipSeconds(20);
  await send(16_384);
  await skipSeconds(20);
  await skipSeconds(20);
  expect(await Promise.all(statuses)).toEqual([408, 408]);
});

test("a stalled upload from a trusted proxy gets 408 although another client's upload continues", async () => {
  const { send, finish } = await startUploads("HTTP/2", ["127.0.0.1/32"]);
  await skipSeconds(20);
  await send(16_384);
  await skipSeconds(20);
  expect(await finish()).toEqual([200, 408]);
});

/** Starts two uploads on one connection. `send` adds bytes to the first one. */
async function startUploads(transport: Transport, trusted_proxies: string[] = []) {
  const route = await startRoute(stack, transport, {
    trusted_proxies,
    overload: { loop_delay_ms: 0 },
  });
  const requests: IncomingMessage[] = [];
  let missingBytes = 0;
  await route.machine("a1", (request, response) => {
    requests.push(request);
    request.on("data", (bytes: Buffer) => (missingBytes -= bytes.length));
    request.on("end", () => response.end()).on("error", () => undefined);
  });
  const client = await http2Client(stack, route.edges[0] as TestEdge);
  const open = () => client.request({ ":method": "POST", ":authority": "a.test" });
  const streams = [open(), open()] as const;
  const statuses = streams.map(async (stream) => (await answerOf(stream)).headers[":status"]);
  // An upload that the edge has rejected stays open until the client ends it.
  for (const stream of streams) stream.on("response", () => stream.end());
  await until(() => requests.length === 2);
  return {
    statuses,
    async send(bytes: number): Promise<void> {
      missingBytes += bytes;
      streams[0].write(Buffer.alloc(bytes));
      await until(() => missingBytes === 0);
    },
    finish() {
      for (const stream of streams) stream.end();
      return Promise.all(statuses);
    },
  };
}
