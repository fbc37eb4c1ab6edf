/** Tests which streams count against a client's limit of concurrent streams. */
import { afterEach, expect, test } from "vitest";

import { headersFrames, rawClient, rawMachine, requestFields } from "../testing/raw-http2.ts";
import { TestStack } from "../testing/test-stack.ts";
import { FLAG, FRAME, HTTP2_ERROR } from "./core/frames.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const STREAMS_MAX = 128;

test("an abandoned upload with a complete response does not take a stream from later requests", async () => {
  const machine = await rawMachine(stack, ({ type, streamId, fields }, peer) => {
    const isUpload = fields[":method"] === "POST";
    if (type === FRAME.headers)
      peer.send(headersFrames(streamId, [[":status", isUpload ? "413" : "200"]], isUpload));
  });
  const proxy = await stack.proxy({ ports: [machine.port], hasHttp2Upstreams: true });
  const client = rawClient(stack, proxy);
  // Firefox neither ends nor resets such a stream.
  client.send(headersFrames(1, requestFields("POST", "/")));
  await client.find(({ streamId, flags }) => streamId === 1 && (flags & FLAG.endStream) !== 0);
  const ids = Array.from({ length: STREAMS_MAX + 1 }, (_, at) => 3 + 2 * at);
  client.send(...ids.map((id) => headersFrames(id, requestFields("GET", "/"), true)));
  await client.roundTrip();
  const resets = client.frames.filter(({ type }) => type === FRAME.resetStream);
  expect(resets.map(({ streamId, payload }) => [streamId, payload.readUInt32BE()])).toEqual([
    [1, HTTP2_ERROR.none],
    [ids.at(-1), HTTP2_ERROR.refusedStream],
  ]);
});
