import { expect, test, vi } from "vitest";
import { createPrng } from "#base/prng.ts";
import type { Purge } from "../purges.ts";
import { CacheStore } from "./cache-store.ts";
import { allocateMemory, BLOCK_BYTES } from "./layout.ts";
import { PURGES_MAX } from "./purge-log.ts";
import { beginFetch, find, isIntact, put } from "./store-fixture.ts";
import { StoreIndex } from "./store-index.ts";

const ENTRY_BYTES = 5 * BLOCK_BYTES;
const BODY_BYTES = ENTRY_BYTES - 1_000;
const LARGE_BYTES = 1_000_000;

/** The limits are numbers of entries. */
function createStore(entries: number, appEntries = entries, bodyBytes = BODY_BYTES) {
  const clock = { nowMs: 0, offsetMs: 0 };
  const bytesMax = entries * ENTRY_BYTES;
  const store = new CacheStore(allocateMemory({ bytesMax, appShare: appEntries / entries }), clock);
  const urlsOf = (name: string, count: number) =>
    Array.from({ length: count }, (_, at) => `h/${name}${at}`);
  return {
    store,
    clock,
    bytesMax,
    async request(app: string, name: string, count: number, times: number): Promise<void> {
      for (const url of urlsOf(name, count)) {
        for (let left = times; left > 0; left -= 1) {
          const entry = find(store, { app, url });
          if (entry === null) put(store, { app, url }, bodyBytes);
          else store.touch(entry);
        }
        await endLeases();
      }
      expect(store.shared.measureBytes()).toBeLessThanOrEqual(bytesMax);
    },
    stored: (app: string, name: string, count: number) =>
      urlsOf(name, count).filter((url) => find(store, { app, url }) !== null).length,
  };
}

function endLeases(): Promise<void> {
  return Promise.resolve();
}

test.each(["a", "b"])(
  "a scan of the app %s evicts none of the popular entries of the app a",
  async (app) => {
    const { request, stored } = createStore(100);
    await request("a", "popular", 70, 2);
    await request(app, "scan", 1_000, 1);
    expect(stored("a", "popular", 70)).toBe(70);
    expect(stored(app, "scan", 1_000)).toBeGreaterThan(20);
  },
);

test("an app stays within its share, and new popular entries replace its old ones", async () => {
  const { request, stored } = createStore(100, 20);
  await request("a", "old", 100, 2);
  await request("a", "new", 10, 2);
  expect(stored("a", "new", 10)).toBe(10);
  expect(stored("a", "old", 100)).toBeLessThanOrEqual(10);
});

test("greedy apps evict each other's entries, not those of a small app", async () => {
  const { request, stored } = createStore(100, 50);
  await request("small", "page", 10, 2);
  for (const app of ["x", "y", "z"]) await request(app, "page", 300, 2);
  expect(stored("small", "page", 10)).toBe(10);
  expect(stored("z", "page", 300)).toBeGreaterThan(20);
});

test("apps without traffic lose their entries to an active app", async () => {
  const { clock, request, stored } = createStore(100);
  for (let app = 0; app < 80; app += 1) await request(`idle${app}`, "page", 1, 2);
  clock.nowMs += 2 * 3_600_000;
  await request("a", "page", 70, 2);
  expect(stored("a", "page", 70)).toBe(70);
});

test("a purged app's entries are evicted before any others", async () => {
  const { store, request, stored } = createStore(100);
  await request("a", "page", 70, 2);
  store.shared.purge({ app: "a", kind: "all", value: "" });
  await request("b", "page", 90, 1);
  expect(stored("b", "page", 90)).toBe(90);
});

test("a cache that is full of small apps still stores a new entry", async () => {
  const { request, stored } = createStore(100, 50, 0);
  for (let app = 0; app < 1_000; app += 1) await request(`small${app}`, "page", 1, 2);
  await request("a", "page", 10, 2);
  expect(stored("a", "page", 10)).toBeGreaterThan(0);
});

test("apps whose machines never finish their bodies leave memory for another app's new entries", async () => {
  const { store, request, stored } = createStore(1_000, 500);
  for (const app of ["a", "b"]) await request(app, "popular", 370, 2);
  for (const app of ["x", "y"]) while (beginFetch(store, { app, url: "h/endless" })(BODY_BYTES));
  await request("c", "new", 50, 1);
  expect([stored("a", "popular", 370), stored("c", "new", 50)]).toEqual([370, 50]);
});

test.each<[string, (store: CacheStore) => void]>([
  ["a purge", ({ shared }) => shared.purge({ app: "a", kind: "url", value: "h/slow" })],
  ["a reset", ({ shared }) => shared.purgeEverything()],
  ["a newer response", (store) => put(store, { app: "a", url: "h/slow", text: () => "new" }, 1)],
])(
  "a retained body survives %s and later allocations, and is freed when it is released",
  async (_name, remove) => {
    const { store, request } = createStore(1_000);
    put(store, { app: "a", url: "h/slow" }, LARGE_BYTES);
    const { response } = find(store, { app: "a", url: "h/slow" })!;
    const releases = [1, 2].map(() => response.body.retain());
    await endLeases();
    remove(store);
    releases[0]?.();
    await request("a", "scan", 2_000, 1);
    expect(isIntact(response)).toBe(true);
    const before = store.shared.measureBytes();
    releases[1]?.();
    expect(before - store.shared.measureBytes()).toBeGreaterThan(LARGE_BYTES);
    expect(isIntact(response), "freed blocks are poisoned").toBe(false);
  },
);

test.each([2, 30])(
  "%i apps that purge their entries during slow downloads leave memory for another app",
  async (count) => {
    const { store, request, stored } = createStore(4_000, 2_000, LARGE_BYTES);
    const apps = Array.from({ length: count }, (_, at) => `x${at}`);
    for (const app of apps) {
      for (let at = 0; at < 19 && put(store, { app, url: `h/${at}` }, LARGE_BYTES); at += 1) {
        const entry = find(store, { app, url: `h/${at}` })!;
        if (store.canSend(entry)) entry.response.body.retain();
        await endLeases();
      }
    }
    for (const app of apps) store.shared.purge({ app, kind: "all", value: "" });
    await request("a", "new", 8, 2);
    expect(stored("a", "new", 8)).toBe(8);
  },
);

test("entries whose hashes collide are never mistaken for each other", () => {
  const { store } = createStore(100);
  using _hash = vi
    .spyOn(StoreIndex.prototype, "hashOf")
    .mockImplementation((_app, url) => ({ low: 1, high: url ? 1 : 2 }));
  using _key = vi.spyOn(StoreIndex.prototype, "keyHashOf").mockReturnValue(1);
  const stored = { app: "a", url: "h/", key: "k" };
  put(store, stored, 1);
  const lookups = [
    stored,
    { ...stored, app: "b" },
    { ...stored, url: "h/b" },
    { ...stored, key: "" },
  ];
  expect(lookups.map((one) => find(store, one) !== null)).toEqual([true, false, false, false]);
});

test("an entry that was stored after a thread last read its clock has no negative age", () => {
  const { store } = createStore(100);
  put(store, { app: "a", url: "h/" }, 1);
  expect(find(store, { app: "a", url: "h/" })?.response.ageAt(-1)).toBe(0);
});

test("a URL can have a thousand variants, all of which one purge removes", () => {
  const { store } = createStore(1_000);
  const variants = Array.from({ length: 1_000 }, (_, at) => ({
    app: "a",
    url: "h/",
    key: `${at}`,
  }));
  for (const variant of variants) put(store, variant, 1);
  expect(variants.filter((one) => find(store, one) !== null)).toHaveLength(1_000);
  store.shared.purge({ app: "a", kind: "url", value: "h/" });
  expect(variants.filter((one) => find(store, one) !== null)).toHaveLength(0);
});

test.each(["tag", "prefix"] as const)(
  "a %s purge is exact while the log holds it, and still applies afterwards",
  (kind) => {
    const { store } = createStore(1_000);
    const [purged, kept, busy] = ["h/purged", "h/kept", "h/busy"].map((url) => ({
      app: "a",
      url,
      tag: url,
    }));
    for (const fetch of [purged!, kept!, busy!]) put(store, fetch, 1);
    store.shared.purge({ app: "a", kind, value: "h/purged" });
    for (let at = 2; at < PURGES_MAX * 1.5; at += 1) {
      store.shared.purge({ app: "a", kind, value: `h/other${at}` });
      if (at === PURGES_MAX - 1) expect(find(store, kept!)).not.toBeNull();
      if (at % 1_000 === 0) expect(find(store, busy!)).not.toBeNull();
    }
    expect(find(store, purged!)).toBeNull();
  },
);

test("random fetches, hits and purges never yield a purged or damaged entry, and leak no memory", async () => {
  const random = createPrng(1);
  const { store, bytesMax } = createStore(40, 24);
  const pick = <Item>(...items: Item[]): Item => items[random.below(items.length)] as Item;
  const fetches: (() => void)[] = [];
  const purgedAt = new Map<string, number>();
  const targets = ["/a1", "/a2", "/a3", "/b1", "/b2", "/b3"];
  let hits = 0;
  for (let step = 1; step <= 20_000; step += 1) {
    const [app, host, target] = [pick("x", "y", "z"), pick("h", "g"), pick(...targets)];
    const url = host + target;
    const action = random.below(30);
    if (action === 0) {
      const [kind, value, pattern] = pick<[Purge["kind"], string, string]>(
        ["all", "", ""],
        ["url", url, url],
        ["url", target, `.${target}`],
        ["prefix", `${host}/a`, `${host}/a`],
        ["prefix", "/b", "./b"],
        ["tag", "1", "...1"],
      );
      store.shared.purge({ app, kind, value });
      for (const other of targets.flatMap((one) => [`h${one}`, `g${one}`]))
        if (new RegExp(`^${pattern}`).test(other)) purgedAt.set(`${app} ${other}`, step);
    } else if (action < 8) {
      const respond = beginFetch(store, { app, url, tag: target.slice(2), text: () => `${step}` });
      fetches.push(() => {
        const writer = respond(random.below(3 * BODY_BYTES));
        fetches.push(() => (random.below(9) === 0 ? writer?.close() : writer?.commit()));
      });
    } else if (action < 24) fetches.splice(random.below(fetches.length || 1), 1)[0]?.();
    else {
      const entry = find(store, { app, url });
      if (entry === null) continue;
      store.touch(entry);
      hits += 1;
      expect(Number(entry.response.etag)).toBeGreaterThan(purgedAt.get(`${app} ${url}`) ?? 0);
      expect(isIntact(entry.response)).toBe(true);
    }
    await endLeases();
    expect(store.shared.table.blocksOf(0) * BLOCK_BYTES).toBeLessThanOrEqual(bytesMax);
  }
  expect(hits).toBeGreaterThan(1_000);
  while (fetches.length > 0) fetches.pop()?.();
  for (const app of ["x", "y", "z"])
    for (const value of targets.flatMap((one) => [`h${one}`, `g${one}`]))
      store.shared.purge({ app, kind: "url", value });
  await endLeases();
  // Each app keeps its partition and one block of its purge log.
  expect(store.shared.measureBytes()).toBeLessThanOrEqual(3 * 2 * BLOCK_BYTES);
});
