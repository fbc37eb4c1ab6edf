/** Tests the GOAWAY that an HTTP/2 client gets when an upgrade or a stop drains its connection. */
import type { ServerResponse } from "node:http";
import { setImmediate } from "node:timers/promises";
import { afterEach, describe, expect, test, vi } from "vitest";
import { type Fields, headersFrames, rawClient, requestFields } from "../testing/raw-http2.ts";
import { TestStack } from "../testing/test-stack.ts";
import { FRAME } from "./core/frames.ts";

const stack = new TestStack();
afterEach(() => stack.close());
afterEach(() => void vi.useRealTimers());

const USER_AGENT = ["user-agent", "Mozilla/5.0 Chrome/140.0"] as const;
const FROM_CHROMIUM: Fields = [
  [":method", "GET"],
  [":authority", "a.test"],
  [":scheme", "http"],
  [":path", "/"],
  USER_AGENT,
];

async function drainWithRequest(fields: Fields, { isUpgrade }: { readonly isUpgrade: boolean }) {
  const started = await startRequest(fields);
  started.proxy.engine.keepIdle(isUpgrade);
  void started.proxy.engine.drain(600_000);
  return started;
}

/** Resolves when stream 1 waits for its response. The test advances the engine's clock. */
async function startRequest(fields: Fields) {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  const responses: ServerResponse[] = [];
  const arrived = Promise.withResolvers<void>();
  const port = await stack.http((_request, response) => {
    responses.push(response);
    arrived.resolve();
  });
  const proxy = await stack.proxy({ ports: [port] });
  const client = rawClient(stack, proxy);
  client.send(headersFrames(1, fields, true));
  await arrived.promise;
  const lastIds = async (): Promise<number[]> => {
    await client.roundTrip();
    const goAways = client.frames.filter(({ type }) => type === FRAME.goAway);
    return goAways.map(({ payload }) => payload.readUInt32BE(0));
  };
  let nowMs = 0;
  const advance = (ms: number): void => {
    proxy.engine.tick((nowMs = Math.max(nowMs, performance.now()) + ms));
  };
  return { proxy, client, responses, lastIds, advance };
}

describe.each([
  ["an upgrade", true],
  ["a stop", false],
])("during %s", (_, isUpgrade) => {
  test("Chromium gets one GOAWAY after its last response, which rejects the requests that were held", async () => {
    const { client, responses, lastIds, advance } = await drainWithRequest(FROM_CHROMIUM, {
      isUpgrade,
    });
    advance(400);
    client.send(headersFrames(3, FROM_CHROMIUM, true));
    expect(await lastIds()).toEqual([]);
    responses[0]?.end();
    await client.find(({ type }) => type === FRAME.headers);
    advance(100);
    expect(await lastIds()).toEqual([1]);
    expect(responses).toHaveLength(1);
  });

  test("a response that does not end delays Chromium's GOAWAY only until the connection is quiet", async () => {
    const { lastIds, advance } = await drainWithRequest(FROM_CHROMIUM, { isUpgrade });
    advance(400);
    advance(400);
    expect(await lastIds()).toEqual([1]);
  });

  test("the connection of a Chromium that has yet to read its last response outlasts the usual linger time", async () => {
    const { proxy, client, responses, advance } = await drainWithRequest(FROM_CHROMIUM, {
      isUpgrade,
    });
    const wait = async (seconds: number): Promise<void> => {
      for (let step = 0; step < seconds * 10; step += 1) {
        advance(100);
        await setImmediate();
      }
    };
    responses[0]?.end();
    await client.find(({ type }) => type === FRAME.headers);
    client.socket.pause().allowHalfOpen = true;
    await wait(6);
    expect(proxy.engine.connectionCount).toBe(1);
    await wait(6);
    expect(proxy.engine.connectionCount).toBe(0);
  });

  test("a proxy that forwards Chromium's User-Agent immediately gets a GOAWAY that rejects no request", async () => {
    const fields = [...requestFields("GET", "/"), USER_AGENT];
    const { lastIds } = await drainWithRequest(fields, { isUpgrade });
    expect(await lastIds()).toEqual([2 ** 31 - 1]);
  });
});

test("a stop sends no GOAWAY while the edge still accepts connections", async () => {
  const { proxy, client, lastIds } = await startRequest(requestFields("GET", "/"));
  proxy.engine.startDraining();
  client.send(headersFrames(3, requestFields("GET", "/"), true));
  expect(await lastIds()).toEqual([]);
  void proxy.engine.drain(600_000);
  expect(await lastIds()).toContain(2 ** 31 - 1);
});

test("a stop immediately sends a GOAWAY to an idle Chromium", async () => {
  const { proxy, client, responses, lastIds, advance } = await startRequest(FROM_CHROMIUM);
  responses[0]?.end();
  await client.find(({ type }) => type === FRAME.headers);
  advance(1_000);
  void proxy.engine.drain(600_000);
  expect(await lastIds()).toContain(2 ** 31 - 1);
});
