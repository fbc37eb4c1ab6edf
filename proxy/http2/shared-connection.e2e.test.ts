/** Streams of one client connection that wait, last long or end early must not harm the others. */
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { afterEach, expect, test } from "vitest";

import {
  dataFrame,
  type Fields,
  headersFrames,
  rawClient,
  requestFields,
} from "../testing/raw-http2.ts";
import { ask, http2Client, http2Machine } from "../testing/test-http2.ts";
import { TestStack } from "../testing/test-stack.ts";
import { FLAG, FRAME, HTTP2_ERROR } from "./core/frames.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("uploads that a machine does not read do not block other streams on the connection", async () => {
  let stuckCount = 0;
  const allStuck = Promise.withResolvers<void>();
  const machine = await http2Machine(stack, (stream, headers) => {
    if (headers[":path"] === "/echo") {
      stream.respond();
      stream.pipe(stream);
    } else if (++stuckCount === 60) allStuck.resolve();
  });
  const client = await http2Client(
    stack,
    await stack.proxy({ ports: [machine.port], hasHttp2Upstreams: true }),
  );
  for (let count = 0; count < 60; count += 1) {
    client
      .request({ ":method": "POST" })
      .on("error", () => undefined)
      .write(Buffer.alloc(150_000));
  }
  await allStuck.promise;
  const body = Buffer.alloc(500_000, "x");
  expect((await ask(client, { ":method": "POST", ":path": "/echo" }, body)).body.equals(body)).toBe(
    true,
  );
});

test("a connection whose streams all stay open gets a GOAWAY, and its streams continue", async () => {
  const ends: (() => void)[] = [];
  const port = await stack.http((_request, response) => {
    response.write("open");
    ends.push(() => response.end());
  });
  const proxy = await stack.proxy({ ports: [port], sizes: { http2StreamsMax: 2 } });
  const client = await http2Client(stack, proxy);
  const answers = Promise.all([ask(client, {}), ask(client, {})]);
  expect((await once(client, "goaway"))[0]).toBe(HTTP2_ERROR.none);
  for (const end of ends) end();
  expect((await answers).map(({ body, resetCode }) => [String(body), resetCode])).toEqual([
    ["open", 0],
    ["open", 0],
  ]);
});

test("after an early response, a client can end its upload before the stream is reset", async () => {
  const proxy = await stack.proxy({ ports: [] });
  const client = rawClient(stack, proxy);
  const upload = requestFields("POST", "/", "unknown");
  client.send(
    headersFrames(1, upload),
    dataFrame(1, "part"),
    dataFrame(1, "rest", true),
    headersFrames(3, upload),
  );
  // The second upload never ends.
  const reset = await client.find(({ type }) => type === FRAME.resetStream);
  expect([reset?.streamId, reset?.payload.readUInt32BE()]).toEqual([3, HTTP2_ERROR.none]);
  const ended = client.frames.filter(
    ({ type, flags }) => type === FRAME.data && flags === FLAG.endStream,
  );
  expect(ended.map(({ streamId }) => streamId)).toEqual([1, 3]);
});

test.each([
  [401, "receives the rest of the response", FRAME.data],
  [200, "is reset", FRAME.resetStream],
])("a client that ends its upload early after the status %i %s", async (status, _, expected) => {
  const started = Promise.withResolvers<ServerResponse>();
  const port = await stack.http((_request, response) => {
    response.writeHead(status, { "content-length": 2 }).flushHeaders();
    started.resolve(response);
  });
  const client = rawClient(stack, await stack.proxy({ ports: [port] }));
  client.send(headersFrames(1, post("100")), dataFrame(1, "part"));
  await client.find(({ type }) => type === FRAME.headers);
  client.send(dataFrame(1, "", true));
  await client.roundTrip();
  const response = await started.promise;
  expect(response.req.complete).toBe(false);
  response.end("no");
  const next = await client.find(({ type }) => type === FRAME.data || type === FRAME.resetStream);
  expect(next?.type).toBe(expected);
});

test.each<[string, (id: number) => Buffer[]]>([
  ["a body that exceeds its length", (id) => [headersFrames(id, post("1")), dataFrame(id, "12")]],
  ["a body that ends early", (id) => [headersFrames(id, post("2")), dataFrame(id, "1", true)]],
  [
    "malformed trailers",
    (id) => [headersFrames(id, post("0")), headersFrames(id, [[":path", "/"]], true)],
  ],
])("requests that a client ends with %s count against the reset limit", async (_what, framesOf) => {
  const machine = await http2Machine(stack, () => undefined);
  const proxy = await stack.proxy({ ports: [machine.port], hasHttp2Upstreams: true });
  const client = rawClient(stack, proxy);
  for (let id = 1; id < 100_000 && !client.socket.destroyed; id += 2) {
    client.send(...framesOf(id));
    if (id % 1_000 === 1) await client.roundTrip();
  }
  expect(proxy.refusals.at(-1)).toBe("client HTTP2_RESETS");
});

function post(length: string): Fields {
  return [...requestFields("POST", "/"), ["content-length", length]];
}
