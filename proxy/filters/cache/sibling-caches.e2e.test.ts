/** Tests copies between threads. Two engines act as the threads, and each has a separate machine. */
import { randomBytes } from "node:crypto";
import { BroadcastChannel } from "node:worker_threads";
import { afterEach, expect, test, vi } from "vitest";
import { TestStack } from "../../testing/test-stack.ts";
import {
  FRESH,
  type Handler,
  holdTimeouts,
  outcomeOf,
  purge,
  sending,
  skipSeconds,
  startCachedApp,
  until,
} from "./cache-fixture.ts";
import { CacheStore } from "./cache-store.ts";
import { EntryDirectory } from "./entry-directory.ts";
import { cacheMemory, COUNTER, shareCacheMemory } from "./shared-memory.ts";
import { COPY_MS_MAX, SiblingCaches } from "./sibling-caches.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const TAGGED = { ...FRESH, "cache-tag": "news" };
const PURGES = [
  ["url", "a.test/"],
  ["prefix", "/"],
  ["tag", "news"],
  ["all", ""],
] as const;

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

test("a copy is used only for its own variant", async () => {
  const { one, other } = await startThreads(sending({ ...FRESH, vary: "x-language" }));
  const [de, fr] = [{ "x-language": "de" }, { "x-language": "fr" }];
  expect(await one.bodies(de, fr)).toBe("1 2");
  expect(await other.bodies({}, de, fr, {})).toBe("other 1 2 other");
});

test("an authorized request does not receive a copy that is not public", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  expect(await other.bodies({ authorization: "Bearer x" }, {})).toBe("other 1");
});

test("a wrong record in the directory does not return another URL's response", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  vi.spyOn(EntryDirectory.prototype, "get").mockReturnValue({ thread: 1, bytes: 10_000 });
  expect((await other.get({}, "/else")).body).toBe("other");
  expect(await other.bodies({})).toBe("1");
});

test("threads with different settings for an app neither copy nor purge each other's entries", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  other.route.configure({ cache: true, via: false });
  expect([await other.bodies({}), await one.bodies({})]).toEqual(["other", "1"]);
});

test("a stale entry is replaced with the response that another thread has refreshed", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  expect([await one.bodies({}), await other.bodies({})]).toEqual(["1", "1"]);
  await skipSeconds(601);
  expect([await one.bodies({}), await other.bodies({})]).toEqual(["2", "2"]);
});

test("a stale response is not copied again after the machine has made it uncacheable", async () => {
  const headers = { "cache-control": "max-age=60, stale-if-error=6000" };
  const { one, other } = await startThreads(sending(headers));
  await one.get();
  await skipSeconds(61);
  expect(outcomeOf(await other.get())).toBe("fwd=stale");
  other.handler = sending({}, 503);
  expect((await other.get()).status).toBe(503);
});

test.each(PURGES)("a purge by %s applies before and after a copy", async (kind, value) => {
  const { one, other } = await startThreads(sending(TAGGED));
  expect([await one.bodies({}), await other.bodies({})]).toEqual(["1", "1"]);
  purge(kind, value);
  expect(await other.bodies({})).toBe("other");
});

test.each(PURGES)("a purge by %s applies to a copy in transit", async (kind, value) => {
  const { one, other } = await startThreads(sending(TAGGED));
  await one.get();
  const held = holdCopies();
  const body = other.bodies({});
  await until(() => held.length === 1);
  purge(kind, value);
  // This lookup applies the purge before the copy arrives.
  await other.get({}, "/else");
  held[0]?.();
  expect(await body).toBe("other");
});

test("nothing is copied while a purge has reached only some threads", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  Atomics.add(cacheMemory()!.counters, COUNTER.purgesStarted, 1);
  expect(await other.bodies({})).toBe("other");
  Atomics.add(cacheMemory()!.counters, COUNTER.purgesQueued, 1);
  expect(await other.bodies({})).toBe("1");
});

test("concurrent misses share one copy", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  const [held, copy] = [holdCopies(), vi.spyOn(SiblingCaches.prototype, "copy")];
  const bodies = Promise.all(Array.from({ length: 20 }, () => other.bodies({})));
  await until(() => copy.mock.calls.length === 20 && held.length > 0);
  held[0]?.();
  expect([new Set(await bodies), held.length]).toEqual([new Set(["1"]), 1]);
});

test("if a thread does not reply, requests go to the machine and the reserved memory is freed", async () => {
  const { one, other, timeouts } = await startThreads(sending(FRESH));
  await Promise.all([one.get(), one.get({}, "/next")]);
  const [held, reserve] = [holdCopies(), vi.spyOn(CacheStore.prototype, "reserve")];
  const body = other.bodies({});
  await until(() => held.length === 1);
  const store = reserve.mock.contexts[0] as CacheStore;
  expect(store.bytes).toBeGreaterThan(0);
  timeouts[0]?.();
  expect(await body).toBe("other");
  held[0]?.();
  expect((await other.get({}, "/next")).body).toBe("other");
  await until(() => store.bytes === 0);
});

test("a request goes to the machine if its app has no memory for a copy", async () => {
  const { one, other } = await startThreads(sending(FRESH));
  await one.get();
  vi.spyOn(CacheStore.prototype, "reserve").mockReturnValueOnce(false);
  expect(await other.bodies({}, {})).toBe("other 1");
});

/** The second thread's machine sends an uncacheable response. Copies time out only through `timeouts`. */
async function startThreads(handler: Handler) {
  const memory = shareCacheMemory();
  stack.defer(() => memory[Symbol.dispose]());
  const options = { proxy: { threads: 2 } };
  const one = await startCachedApp(stack, handler, options);
  const other = await startCachedApp(
    stack,
    (_request, response) => void response.end("other"),
    options,
  );
  return { one, other, timeouts: holdTimeouts(COPY_MS_MAX) };
}

/** Delays the messages that contain a copy, and returns a function for each that delivers it. */
function holdCopies(): (() => void)[] {
  const held: (() => void)[] = [];
  const { postMessage } = BroadcastChannel.prototype;
  vi.spyOn(BroadcastChannel.prototype, "postMessage").mockImplementation(function (
    this: BroadcastChannel,
    message,
  ) {
    if (!Object.hasOwn(message as object, "copy")) return postMessage.call(this, message);
    const { name } = this;
    held.push(() => {
      const channel = new BroadcastChannel(name);
      postMessage.call(channel, message);
      channel.close();
    });
  });
  return held;
}
