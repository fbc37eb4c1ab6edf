import { setImmediate as nextIteration } from "node:timers/promises";
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { CacheStore, ENTRY_OVERHEAD_BYTES } from "./cache-store.ts";
import { HASHES_MAX, PREFIXES_MAX, tagHashesOf } from "./purge-log.ts";
import type { Purge } from "./purges.ts";
import type { StoredResponse } from "./stored-response.ts";
import { NO_VARY, VaryRule } from "./variants.ts";

const ENTRY_BYTES = 10_000;
const BODY_BYTES = ENTRY_BYTES - ENTRY_OVERHEAD_BYTES - 30;
const TWO_CHUNKS = [Buffer.alloc(0), Buffer.alloc(0)];

/** The limits are numbers of entries. */
function createStore(entries: number, appEntries = entries, bodyBytes = BODY_BYTES) {
  const clock = { nowMs: 0 };
  const bytesMax = entries * ENTRY_BYTES;
  const store = new CacheStore({ bytesMax, appBytesMax: appEntries * ENTRY_BYTES }, clock);
  const find = (app: string, url: string) => {
    const entry = store.find(app, "", url)?.entries.get("");
    return entry !== undefined && store.isValid(entry) ? entry : null;
  };
  /** Returns the function that completes the fetch. */
  const begin = (app: string, url: string, tag = "") => {
    const resource = store.beginFetch(app, "", url);
    const purgeSerial = resource.partition.purges.serial;
    return (varyRule = NO_VARY): boolean => {
      const body = store.createBody(app, TWO_CHUNKS, bodyBytes);
      const response = { bytes: bodyBytes, body } as StoredResponse;
      const added = { url, key: varyRule.id, varyRule, response, purgeSerial };
      const isStored = store.add(resource, { ...added, tags: tagHashesOf([tag]) ?? [] });
      store.endFetch(resource);
      return isStored;
    };
  };
  const urlsOf = (name: string, count: number) =>
    Array.from({ length: count }, (_, at) => `h/${name}${at}`);
  return {
    store,
    clock,
    bytesMax,
    find,
    begin,
    request(app: string, name: string, count: number, times: number): void {
      for (const url of urlsOf(name, count)) {
        for (let left = times; left > 0; left -= 1) {
          const entry = find(app, url);
          if (entry === null) begin(app, url)();
          else store.touch(entry);
        }
        expect(store.bytes).toBeLessThanOrEqual(bytesMax);
      }
    },
    stored: (app: string, name: string, count: number) =>
      urlsOf(name, count).filter((url) => find(app, url) !== null).length,
  };
}

test.each(["a", "b"])(
  "a scan of the app %s evicts none of the popular entries of the app a",
  (app) => {
    const { request, stored } = createStore(100);
    request("a", "popular", 70, 2);
    request(app, "scan", 1_000, 1);
    expect(stored("a", "popular", 70)).toBe(70);
    expect(stored(app, "scan", 1_000)).toBeGreaterThan(20);
  },
);

test("an app stays within its share, and new popular entries replace its old ones", () => {
  const { request, stored } = createStore(100, 20);
  request("a", "old", 100, 2);
  request("a", "new", 10, 2);
  expect(stored("a", "new", 10)).toBe(10);
  expect(stored("a", "old", 100)).toBeLessThanOrEqual(10);
});

test("greedy apps evict each other's entries, not those of a small app", () => {
  const { request, stored } = createStore(100, 50);
  request("small", "page", 10, 2);
  for (const app of ["x", "y", "z"]) request(app, "page", 300, 2);
  expect(stored("small", "page", 10)).toBe(10);
  expect(stored("z", "page", 300)).toBeGreaterThan(20);
});

test("apps without traffic lose their entries to an active app", () => {
  const { clock, request, stored } = createStore(100);
  for (let app = 0; app < 80; app += 1) request(`idle${app}`, "page", 1, 2);
  clock.nowMs += 2 * 3_600_000;
  request("a", "page", 70, 2);
  expect(stored("a", "page", 70)).toBe(70);
});

test("a cache that is full of small apps still stores a new entry", () => {
  const { request, stored } = createStore(100, 50, 0);
  for (let app = 0; app < 1_000; app += 1) request(`small${app}`, "page", 1, 2);
  request("a", "page", 10, 2);
  expect(stored("a", "page", 10)).toBeGreaterThan(0);
});

test("bodies in transfer count towards the share, and displace no popular entry", () => {
  const { store, request, stored } = createStore(100, 40);
  request("a", "popular", 28, 2);
  const { partition } = store.beginFetch("a", "", "h/large");
  expect(store.reserve(partition, 10 * ENTRY_BYTES)).toBe(true);
  expect(store.reserve(partition, 10 * ENTRY_BYTES)).toBe(false);
  expect(stored("a", "popular", 28)).toBe(28);
});

test("apps whose machines never finish their bodies leave memory for another app's new entries", () => {
  const { store, request, stored } = createStore(1_000, 500);
  for (const app of ["a", "b"]) request(app, "popular", 370, 2);
  for (const app of ["x", "y"]) {
    const { partition } = store.beginFetch(app, "", "h/endless");
    while (store.reserve(partition, ENTRY_BYTES));
  }
  request("c", "new", 50, 1);
  expect([stored("a", "popular", 370), stored("c", "new", 50)]).toEqual([370, 50]);
});

test("a body that slow clients are receiving is counted once, also after its entry is removed", () => {
  const { store, begin, find } = createStore(100);
  begin("a", "h/large")();
  const storedBytes = store.bytes;
  const releases = [1, 2].map(() => find("a", "h/large")!.response.body.retain());
  expect(store.bytes).toBe(storedBytes);
  store.purge({ app: "a", kind: "url", value: "h/large" });
  releases[0]?.();
  expect(store.bytes).toBeGreaterThan(BODY_BYTES);
  releases[1]?.();
  expect(store.bytes).toBe(0);
});

test("apps whose clients never finish reading leave memory for another app's new entries", () => {
  const { store, begin, find, request, stored } = createStore(1_000, 500);
  request("a", "old", 370, 2);
  for (const app of ["x", "y"]) {
    for (let left = 1_000; left > 0 && begin(app, "h/large")(); left -= 1) {
      find(app, "h/large")!.response.body.retain();
      store.purge({ app, kind: "url", value: "h/large" });
    }
  }
  request("a", "new", 50, 2);
  expect(stored("a", "new", 50)).toBe(50);
});

test.each([2, 30])(
  "%i apps that purge their entries during slow downloads leave memory for another app",
  (count) => {
    const { store, begin, find, request, stored } = createStore(10_000, 5_000, 1_000_000);
    const apps = Array.from({ length: count }, (_, at) => `x${at}`);
    for (const app of apps) {
      for (let at = 0; at < 49 && begin(app, `h/${at}`)(); at += 1) {
        const entry = find(app, `h/${at}`)!;
        if (store.canSend(entry)) entry.response.body.retain();
      }
    }
    for (const app of apps) store.purge({ app, kind: "all", value: "" });
    request("a", "new", 8, 2);
    expect(stored("a", "new", 8)).toBe(8);
  },
);

test("a URL keeps only the Vary rules of its entries", () => {
  const { store, begin } = createStore(100);
  for (const name of ["x-1", "x-2", "x-3"]) begin("a", "h/")(new VaryRule(name));
  const resource = store.find("a", "", "h/")!;
  for (const key of ["x-1", "x-3"]) store.remove(resource.entries.get(key)!);
  expect(resource.varyGroups.map(({ rule }) => rule.id)).toEqual(["x-2"]);
});

test("a purge of a large app returns before its memory is freed, which follows in batches", async () => {
  const { store, request, stored } = createStore(3_000);
  request("a", "page", 2_000, 1);
  store.purge({ app: "a", kind: "all", value: "" });
  expect(store.bytes).toBeGreaterThan(1_900 * ENTRY_BYTES);
  expect(stored("a", "page", 2_000)).toBe(0);
  for (let left = 10; left > 0; left -= 1) await nextIteration();
  expect(store.bytes).toBe(0);
});

test.each([
  ["tag", HASHES_MAX],
  ["prefix", PREFIXES_MAX],
] as const)("a %s purge that the log has dropped still applies", (kind, sizeMax) => {
  const { store, find, begin } = createStore(1_000);
  for (const url of ["h/purged", "h/busy"]) begin("a", url, url)();
  store.purge({ app: "a", kind, value: "h/purged" });
  for (let at = 0; at < sizeMax * 2; at += 1) {
    store.purge({ app: "a", kind, value: `h/other${at}` });
    expect(find("a", "h/busy")).not.toBeNull();
  }
  expect(find("a", "h/purged")).toBeNull();
});

test("random fetches, hits and purges never yield a purged entry, and leak no memory", async () => {
  const random = createPrng(1);
  const { store, bytesMax, find, begin } = createStore(20, 12);
  const pick = <Item>(...items: Item[]): Item => items[random.below(items.length)] as Item;
  const fetches: { id: string; startedAt: number; complete: () => boolean }[] = [];
  const [fetchedAt, purgedAt] = [new Map<string, number>(), new Map<string, number>()];
  const targets = ["/a1", "/a2", "/a3", "/b1", "/b2", "/b3"];
  let hits = 0;
  for (let step = 1; step <= 20_000; step += 1) {
    const [app, host, target] = [pick("x", "y", "z"), pick("h", "g"), pick(...targets)];
    const id = `${app} ${host}${target}`;
    const action = random.below(30);
    if (action === 0) {
      const [kind, value, pattern] = pick<[Purge["kind"], string, string]>(
        ["all", "", ""],
        ["url", host + target, host + target],
        ["url", target, `.${target}`],
        ["prefix", `${host}/a`, `${host}/a`],
        ["prefix", "/b", "./b"],
        ["tag", "1", "...1"],
      );
      store.purge({ app, kind, value });
      for (const url of targets.flatMap((one) => [`h${one}`, `g${one}`]))
        if (new RegExp(`^${pattern}`).test(url)) purgedAt.set(`${app} ${url}`, step);
    } else if (action < 8) {
      fetches.push({ id, startedAt: step, complete: begin(app, host + target, target.slice(2)) });
    } else if (action < 16) {
      const [fetch] = fetches.splice(random.below(fetches.length || 1), 1);
      if (fetch?.complete() === true) fetchedAt.set(fetch.id, fetch.startedAt);
    } else {
      const entry = find(app, host + target);
      if (entry === null) continue;
      store.touch(entry);
      hits += 1;
      expect(fetchedAt.get(id)).toBeGreaterThan(purgedAt.get(id) ?? 0);
    }
    expect(store.bytes).toBeLessThan(bytesMax + ENTRY_BYTES);
  }
  expect(hits).toBeGreaterThan(1_000);
  for (const { complete } of fetches) complete();
  store.purgeEverything();
  await nextIteration();
  expect(store.bytes).toBe(0);
});
