import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { FirstSync, type SyncWaitLimits } from "./first-sync.ts";
import { reportSyncable } from "./threads/sync-reports.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("FirstSync waits beyond its limit while the sync advances, and stops waiting when it stalls", async () => {
  const { replica, hasEndedAfter } = startWait();
  for (; replica.versions < 10; replica.versions += 1)
    expect(await hasEndedAfter(20_000)).toBe(false);
  expect(await hasEndedAfter(31_000)).toBe(true);
});

test.each<[string, (wait: ReturnType<typeof startWait>) => unknown]>([
  ["no peer has responded", ({ replica }) => (replica.hasReachedPeer = false)],
  ["no peer has the data", ({ replica }) => (replica.completeness.isStuck = true)],
  ["the replica has failed", ({ sync }) => sync.replicaFailed()],
  ["the disk is full", ({ sync }) => sync.handleEvent({ kind: "storeFault", reason: "full" })],
])("FirstSync waits only for its idle time if %s", async (_cause, fail) => {
  const wait = startWait();
  fail(wait);
  expect([await wait.hasEndedAfter(2_500), await wait.hasEndedAfter(1_000)]).toEqual([false, true]);
});

test.each(["watchdog", "store"])(
  "FirstSync with hasDiskFault stops waiting when the %s reports a fault",
  async (source) => {
    let hasFault = false;
    const wait = startWait({ hasDiskFault: () => hasFault });
    expect(await wait.hasEndedAfter(5_000)).toBe(false);
    if (source === "store") wait.sync.handleEvent({ kind: "storeFault", reason: "full" });
    else hasFault = true;
    expect(await wait.hasEndedAfter(250)).toBe(true);
  },
);

function startWait(options: Partial<SyncWaitLimits> = {}) {
  const sync = new FirstSync();
  const completeness = { isComplete: false, isStuck: false };
  const replica = { hasReachedPeer: true, completeness, versions: 0 };
  reportSyncable(replica as never, Promise.withResolvers<void>().promise, (canSync) =>
    sync.handleEvent({ kind: "syncable", canSync }),
  );
  let hasEnded = false;
  const limits = { idleMs: 3_000, limitMs: 30_000, progress: () => replica.versions };
  void sync.wait({ ...limits, ...options }).then(() => (hasEnded = true));
  const hasEndedAfter = (ms: number) => vi.advanceTimersByTimeAsync(ms).then(() => hasEnded);
  return { sync, replica, hasEndedAfter };
}
