import { expect, onTestFinished, test, vi } from "vitest";
import type { Staleness } from "#replica/types.ts";
import type { ReadyState } from "#watchdog/types.ts";
import { FirstSync } from "./first-sync.ts";
import { ServingStatus } from "./serving-status.ts";

const ALONE: Staleness = { cause: "alone", isWithdrawn: false, floor: 1, othersReady: 0 };

test("an edge without peers publishes its region's names only while it has its own routes, and its gateway stays behind", async () => {
  const [send, setCurrent, saved] = [vi.fn(), vi.fn(), Promise.withResolvers<void>()];
  const subscribers = {
    watchdog: { setReady() {} },
    plane: null,
    planes: { send() {} },
    table: { send, caughtUp: () => Promise.resolve(true), saveNow: saved.resolve },
    replica: { send() {}, threads: {} },
    global: { setCurrent, known() {} },
  };
  const status = new ServingStatus(subscribers as never, {
    mode: "edge",
    awaitsEndpoints: false,
    log: { error() {} } as never,
    isStopping: () => false,
    onFailure: saved.reject,
  });
  const report = (state: Staleness): unknown[] => {
    status.handleReplicaEvent({ kind: "staleness", state });
    return [send.mock.lastCall?.[0], setCurrent.mock.lastCall?.[0]];
  };
  const silent = [{ kind: "current", isCurrent: false }, false];
  expect(report({ ...ALONE, hasOwnRoutes: true }), "before it has caught up").toEqual(silent);
  status.startupFinished();
  status.handleReplicaEvent({ kind: "synced" });
  await saved.promise;
  expect(report({ ...ALONE, hasOwnRoutes: true })).toEqual([
    { kind: "current", isCurrent: true },
    false,
  ]);
  expect(report(ALONE)).toEqual(silent);
});

test("the data planes of all threads learn when the routing table has caught up", async () => {
  const [handleUpdate, send, saved] = [vi.fn(), vi.fn(), Promise.withResolvers<void>()];
  const subscribers = {
    watchdog: { setReady() {} },
    plane: { address: null, setReady() {}, setStale() {}, handleUpdate },
    planes: { send },
    table: { send() {}, caughtUp: () => Promise.resolve(true), saveNow: saved.resolve },
    replica: { send() {}, threads: {} },
    global: null,
  };
  const status = new ServingStatus(subscribers as never, {
    mode: "edge",
    awaitsEndpoints: false,
    log: { error() {} } as never,
    isStopping: () => false,
    onFailure: saved.reject,
  });
  status.startupFinished();
  const holding = status.holdUnroutedRequests();
  for (const receiver of [handleUpdate, send])
    expect(receiver.mock.calls).toEqual([[{ kind: "firstSync", isAwaited: true }]]);
  status.handleReplicaEvent({ kind: "synced" });
  await Promise.all([saved.promise, holding]);
  for (const receiver of [handleUpdate, send]) {
    expect(receiver).toHaveBeenCalledWith({ kind: "caughtUp" });
    expect(receiver).toHaveBeenCalledWith({ kind: "firstSync", isAwaited: false });
  }
});

test.each([
  { address: null, raised: [] },
  { address: { port: 80 }, raised: ["edge-stale"] },
])(
  "an edge with the address $address that has not caught up raises $raised",
  ({ address, raised }) => {
    const raise = vi.fn<(code: string) => void>();
    const subscribers = {
      watchdog: { setReady() {} },
      plane: { address, setStale() {} },
      replica: { send() {} },
      global: null,
    };
    const status = new ServingStatus(subscribers as never, {
      mode: "edge",
      awaitsEndpoints: false,
      log: { conditions: { raise, clear() {} } } as never,
      isStopping: () => false,
      onFailure: (error) => expect.unreachable(String(error)),
    });
    status.handleReplicaEvent({ kind: "staleness", state: ALONE });
    expect(raise.mock.calls.map(([code]) => code)).toEqual(raised);
  },
);

test.each(["regional", "global"])(
  "a restarted edge fails /readyz until its %s replica has synced too",
  async (last) => {
    const { status, firstSync, isReadyAfter } = restart({ awaitsSync: true });
    const syncs = [() => status.handleReplicaEvent({ kind: "synced" }), () => firstSync.caughtUp()];
    for (const sync of last === "global" ? syncs : syncs.toReversed()) {
      expect(await isReadyAfter(5_000)).toBe(false);
      sync();
    }
    expect(await isReadyAfter(0)).toBe(true);
  },
);

test.each([
  { canSync: false, waitMs: 3_000 },
  { canSync: true, waitMs: 30_000 },
])(
  "a restarted edge that never syncs is ready after $waitMs ms if canSync is $canSync",
  async ({ canSync, waitMs }) => {
    const { status, firstSync, isReadyAfter } = restart({ awaitsSync: true });
    status.handleReplicaEvent({ kind: "syncable", canSync });
    firstSync.handleEvent({ kind: "syncable", canSync });
    expect([await isReadyAfter(waitMs - 1), await isReadyAfter(1)]).toEqual([false, true]);
  },
);

test("a process that takes over from a running edge is ready without a sync", async () => {
  expect(await restart({ awaitsSync: false }).isReadyAfter(0)).toBe(true);
});

function restart({ awaitsSync }: { readonly awaitsSync: boolean }) {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const [setReady, firstSync] = [vi.fn<(state: ReadyState) => void>(), new FirstSync()];
  const subscribers = {
    watchdog: { setReady },
    plane: null,
    planes: { send() {} },
    table: { send() {}, caughtUp: () => Promise.resolve(true), saveNow() {} },
    replica: { send() {}, threads: {} },
    global: { setCurrent() {}, known() {}, firstSync },
  };
  const status = new ServingStatus(subscribers as never, {
    mode: "edge",
    awaitsEndpoints: false,
    awaitsSync,
    log: {} as never,
    isStopping: () => false,
    onFailure: (error) => expect.unreachable(String(error)),
  });
  status.serveStale({ source: "database" });
  status.startupFinished();
  const isReadyAfter = async (ms: number): Promise<boolean> => {
    await vi.advanceTimersByTimeAsync(ms);
    const state = setReady.mock.lastCall?.[0];
    return state?.isReady === true && state.isOutOfService !== true;
  };
  return { status, firstSync, isReadyAfter };
}
