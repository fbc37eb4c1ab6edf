/** Tests what threads share. Two engines act as the threads, and each has a separate machine. */
import { randomBytes } from "node:crypto";
import { afterEach, expect, test, vi } from "vitest";
import { cacheSection } from "../../config/cache-section.ts";
import { TestStack } from "../../testing/test-stack.ts";
import {
  FRESH,
  type Handler,
  outcomeOf,
  sending,
  skipSeconds,
  startCachedApp,
  until,
  watchWaiters,
} from "./cache-fixture.ts";
import { PurgeOutbox, shareCacheMemory } from "./purge-channel.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

test("a thread serves another thread's response with its body, headers and age", async () => {
  const body = randomBytes(150_000).toString("hex");
  const { one, other } = await startThreads((_request, response) => {
    response.writeHead(203, { ...FRESH, "x-name": "a: b" }).end(body);
  });
  await one.get();
  await skipSeconds(300);
  const response = await other.get();
  expect([response.status, outcomeOf(response), response.body === body]).toEqual([
    203,
    "hit",
    true,
  ]);
  expect(response.headers.get("x-name")).toBe("a: b");
  await skipSeconds(301);
  expect(await other.bodies({})).toBe("other");
});

test("another thread's entry is used only for its own variant, and not by an authorized request", async () => {
  const { one, other } = await startThreads(sending({ ...FRESH, vary: "x-language" }));
  const [de, fr] = [{ "x-language": "de" }, { "x-language": "fr" }];
  expect(await one.bodies(de, fr)).toBe("1 2");
  expect(await other.bodies({}, de, fr, { ...fr, authorization: "x" })).toBe("other 1 2 other");
});

test("threads with different settings for an app do not use each other's entries", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  other.route.configure({ cache: true, via: false });
  expect([await other.bodies({}), await one.bodies({})]).toEqual(["other", "1"]);
});

test("a stale response is served by no thread after the machine has made it uncacheable", async () => {
  const { one, other } = await startThreads(
    sending({ "cache-control": "max-age=60, stale-if-error=6000" }),
  );
  await one.get();
  await skipSeconds(61);
  expect(outcomeOf(await other.get())).toBe("fwd=stale");
  one.handler = sending({}, 503);
  expect((await one.get()).status).toBe(503);
});

test.each([
  ["url", "a.test/"],
  ["prefix", "/"],
  ["tag", "news"],
  ["all", ""],
] as const)("a purge by %s applies to every thread", async (kind, value) => {
  const { one, other } = await startThreads(sending({ ...FRESH, "cache-tag": "news" }));
  expect([await one.bodies({}), await other.bodies({})]).toEqual(["1", "1"]);
  new PurgeOutbox().send({ kind: "purges", purges: [{ app: "a", kind, value }] });
  expect([await other.bodies({}), await one.bodies({})]).toEqual(["other", "2"]);
});

test("an unsafe request on one thread purges the URL on the others", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  expect(await one.bodies({}, {})).toBe("1 1");
  await other.route.ask("/", { method: "DELETE" });
  expect(await one.bodies({})).toBe("2");
});

test("a thread that first uses the cache after a suspension bypasses it", async () => {
  const { one } = await startThreads(sending(FRESH));
  new PurgeOutbox().send({ kind: "suspend" });
  expect(await one.bodies({}, {})).toBe("1 2");
});

test("requests do not wait for each other after another thread has seen an uncacheable response", async () => {
  const { one, other } = await startThreads(sending({}));
  await other.get();
  const held = one.hold();
  watchWaiters();
  const responses = [one.get(), one.get()];
  await until(() => held.length === 2);
  for (const respond of held) respond();
  expect(await Promise.all(responses)).toHaveLength(2);
});

/** The second thread's machine sends an uncacheable response. */
async function startThreads(handler: Handler) {
  const memory = shareCacheMemory(cacheSection.parse({}));
  stack.defer(() => memory[Symbol.dispose]());
  const one = await startCachedApp(stack, handler);
  const other = await startCachedApp(stack, (_request, response) => void response.end("other"));
  return { one, other };
}
