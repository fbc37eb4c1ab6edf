import { expect, test } from "vitest";
import { PurgeOutbox } from "./purge-channel.ts";
import { CacheStore } from "./store/cache-store.ts";
import { allocateMemory } from "./store/layout.ts";
import { find, put } from "./store/store-fixture.ts";

test.each([
  ["url", "h/caf%C3%A9", "h/caf%c3%a9", true],
  ["url", "/caf%c3%a9", "h/caf%C3%A9", true],
  ["prefix", "/caf%C3%A9", "h/caf%c3%a9/menu", true],
  ["url", "/a~b", "h/a%7Eb", true],
  ["url", "h/a%7eb", "h/a~b", true],
  ["url", "/a%2Fb", "h/a/b", false],
  ["url", "/A%C3%A9", "h/a%c3%a9", false],
] as const)("a purge of the %s %s removes %s: %s", (kind, value, url, isRemoved) => {
  const memory = allocateMemory({ bytesMax: 1_000_000, appShare: 1 });
  const clock = { nowMs: 0, offsetMs: 0 };
  const store = new CacheStore(memory, clock);
  expect(put(store, { app: "a", url }, 1)).toBe(true);
  new PurgeOutbox(memory).send({ kind: "purges", purges: [{ app: "a", kind, value }] });
  expect(find(store, { app: "a", url }) === null).toBe(isRemoved);
});
