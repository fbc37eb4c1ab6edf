import { expect, test } from "vitest";
import { type StoreStats, StoreStatsReader } from "./store-stats-reader.ts";

test("the statistics of an unused store are read every fifth time, and immediately after a call", async () => {
  const { store, countCalls } = start({});
  await countCalls(2);
  expect(await countCalls(10)).toBe(2);
  store.callCount += 1;
  expect([await countCalls(1), await countCalls(1), await countCalls(1)]).toEqual([1, 1, 0]);
});

test.each([{ queued: 1 }, { fault: { code: "STORE_FULL", message: "full" } }] as const)(
  "the statistics of a store with %j are read every time",
  async (fields) => expect(await start(fields).countCalls(10)).toBe(10),
);

function start(fields: Partial<StoreStats>) {
  const stats = (): Promise<StoreStats> => {
    store.callCount += 1;
    return Promise.resolve({ fault: null, queued: 0, ...fields } as StoreStats);
  };
  const store = { callCount: 0, stats };
  const reader = new StoreStatsReader(store);
  const countCalls = async (reads: number): Promise<number> => {
    const before = store.callCount;
    for (let read = 0; read < reads; read++) await reader.read();
    return store.callCount - before;
  };
  return { store, countCalls };
}
