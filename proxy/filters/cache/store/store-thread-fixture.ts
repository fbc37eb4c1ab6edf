/** A worker thread that uses the shared store until it is terminated, and throws if an entry is wrong. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { createPrng } from "#base/prng.ts";
import { cacheMemory } from "../shared-memory.ts";
import { CacheStore, type Entry } from "./cache-store.ts";
import type { CacheMemory } from "./layout.ts";
import { beginFetch, find, isIntact, put } from "./store-fixture.ts";
import { StoreLock } from "./store-lock.ts";

export interface StoreThreadData {
  /** `hold` pins entries and then idles. `lock` also keeps the lock. */
  readonly task: "churn" | "hold" | "lock";
  readonly seed: number;
  /** A clock, the number of hits, and then the clock's value when each URL's last purge began. */
  readonly counters: Int32Array;
}

const { task, seed, counters } = workerData as StoreThreadData;
if (task === "churn") {
  parentPort?.postMessage("ready");
  await once(parentPort as MessagePort, "message");
}
const memory = cacheMemory() as CacheMemory;
const store = new CacheStore(memory, { nowMs: 0, offsetMs: 0 });
const random = createPrng(seed);
const readers: { readonly entry: Entry; readonly release: () => void }[] = [];

if (task === "churn") {
  for (;;) {
    for (let left = 10; left > 0; left -= 1) step(2 + random.below(counters.length - 2));
    // The pause lets other threads start on a computer with few cores.
    await sleep(5);
  }
}
put(store, { app: "a", url: "h/held" }, 1_000_000);
find(store, { app: "a", url: "h/held" })?.response.body.retain();
beginFetch(store, { app: "a", url: "h/unfinished" })(1_000_000);
if (task === "lock") new StoreLock(memory).acquire(Infinity);
parentPort?.postMessage("ready");
setInterval(() => undefined, 60_000);

function step(slot: number): void {
  const app = `app${slot % 3}`;
  const url = `h/${slot}/`;
  const purgedAt = Atomics.load(counters, slot);
  const action = random.below(20);
  if (action === 0) {
    const now = Atomics.add(counters, 0, 1) + 1;
    store.shared.purge({ app, kind: random.below(2) === 0 ? "url" : "prefix", value: url });
    Atomics.store(counters, slot, now);
    return;
  }
  const entry = action === 1 ? null : find(store, { app, url });
  if (entry === null) return fetch(app, url);
  const [own, fetchedAt] = entry.response.etag.split(" ");
  assert(own === url && isIntact(entry.response), "a hit has its own body");
  assert(Number(fetchedAt) >= purgedAt, "a hit was fetched after the last purge");
  store.touch(entry);
  Atomics.add(counters, 1, 1);
  if (store.canSend(entry)) readers.push({ entry, release: entry.response.body.retain() });
  const slow = readers.length > 3 ? readers.shift() : undefined;
  assert(slow === undefined || isIntact(slow.entry.response), "a retained body does not change");
  slow?.release();
}

function fetch(app: string, url: string): void {
  const respond = beginFetch(store, {
    app,
    url,
    text: () => `${url} ${Atomics.load(counters, 0)}`,
  });
  respond(random.below(8) === 0 ? random.below(300_000) : random.below(9_000))?.commit();
}
