/** Tests the shared store with real threads, which are terminated at arbitrary instructions. */
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { expect, onTestFinished, test, vi } from "vitest";
import { IS_FULL, roundsOf } from "#tests/support/rounds.ts";
import { cacheMemory, shareCacheMemory } from "../shared-memory.ts";
import { CacheStore } from "./cache-store.ts";
import { BLOCK_BYTES } from "./layout.ts";
import { find, isIntact, put } from "./store-fixture.ts";
import type { StoreThreadData } from "./store-thread-fixture.ts";

const KILLS = roundsOf("PATINA_CACHE_KILLS", { usual: 8, full: 100 });
const BYTES_MAX = 16 * 2 ** 20;
const KEPT = { app: "a", url: "h/kept" };

test(
  "with 32 threads, slow readers, purges and kills, every hit is intact and no block leaks",
  { timeout: IS_FULL ? 1_200_000 : 300_000 },
  async () => {
    const { store, start, counters, errors } = setUp();
    const load = (length: number) => Promise.all(Array.from({ length }, () => start("churn")));
    // Next to 32 busy threads, a new thread needs seconds to load its code.
    const [workers, spares] = await Promise.all([load(32), load(Math.min(KILLS, 8))]);
    for (const worker of workers) worker.postMessage("go", []);
    for (let kill = 0; kill < KILLS; kill += 1) {
      const wanted = Atomics.load(counters, 1) + 1_000;
      await vi.waitFor(
        () => expect(errors.length > 0 || Atomics.load(counters, 1) > wanted).toBe(true),
        { timeout: 120_000 },
      );
      await workers.shift()?.terminate();
      const next = spares.pop() ?? (await start("churn"));
      next.postMessage("go", []);
      workers.push(next);
    }
    await Promise.all(workers.map((worker) => worker.terminate()));
    expect(errors).toEqual([]);
    // Every block can be used again, and by only one entry.
    const fetches = Array.from({ length: 9_000 }, (_, at) => ({ app: "last", url: `h/${at}` }));
    store.shared.purgeEverything();
    for (const fetch of fetches) put(store, fetch, 1_000);
    const entries = fetches.flatMap((fetch) => find(store, fetch) ?? []);
    expect(entries.filter(({ response }) => isIntact(response))).toHaveLength(
      BYTES_MAX / BLOCK_BYTES - 1,
    );
  },
);

test("a terminated thread's entries stay shared, and its pinned and unfinished bodies are freed", async () => {
  const { store, start } = setUp();
  const worker = await start("hold");
  const held = { app: "a", url: "h/held" };
  await worker.terminate();
  expect(isIntact(find(store, held)!.response)).toBe(true);
  await Promise.resolve();
  store.shared.purge({ app: "a", kind: "url", value: held.url });
  expect(store.shared.measureBytes()).toBe(BLOCK_BYTES);
});

test("while a thread is stuck with the lock, hits continue, a store gives up, and a purge still applies", async () => {
  const { store, start } = setUp();
  put(store, KEPT, 1);
  await start("lock");
  expect([find(store, KEPT) !== null, put(store, { app: "a", url: "h/new" }, 1)]).toEqual([
    true,
    false,
  ]);
  using wait = vi.spyOn(Atomics, "wait");
  put(store, { app: "a", url: "h/new" }, 1);
  expect(wait, "the thread waits only once for one owner").not.toHaveBeenCalled();
  store.shared.purge({ app: "a", kind: "prefix", value: "/kept" });
  expect(find(store, KEPT)).toBeNull();
});

test("when a thread exits with the lock, the cache is emptied, and retained bodies stay intact", async () => {
  const { store, start } = setUp();
  put(store, KEPT, 500_000);
  const { response } = find(store, KEPT)!;
  response.body.retain();
  await (await start("lock")).terminate();
  expect(find(store, KEPT)).toBeNull();
  for (let at = 0; at < 40; at += 1)
    expect(put(store, { app: "a", url: `h/${at}` }, 500_000)).toBe(true);
  expect(isIntact(response)).toBe(true);
});

function setUp() {
  const shared = shareCacheMemory({
    bytes_max: BYTES_MAX,
    app_share: 1,
    response_bytes_max: BYTES_MAX,
  });
  onTestFinished(() => shared[Symbol.dispose]());
  const counters = new Int32Array(new SharedArrayBuffer(4 * 800));
  const errors: unknown[] = [];
  let seed = 0;
  return {
    store: new CacheStore(cacheMemory()!, { nowMs: 0, offsetMs: 0 }),
    counters,
    errors,
    async start(task: StoreThreadData["task"]): Promise<Worker> {
      const workerData: StoreThreadData = { task, seed: (seed += 1), counters };
      const worker = new Worker(new URL("./store-thread-fixture.ts", import.meta.url), {
        execArgv: [],
        workerData,
      });
      onTestFinished(async () => void (await worker.terminate()));
      worker.on("error", (error) => errors.push(error));
      await once(worker, "message");
      return worker;
    },
  };
}
