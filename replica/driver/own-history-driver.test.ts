import { expect, onTestFinished, test, vi } from "vitest";
import { OwnHistoryDriver } from "./own-history-driver.ts";

test("an empty replica withholds its versions while it fetches a snapshot, and then announces its earlier ones", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const snapshots = { phase: "fetching" };
  const stored = [{ kind: "full", version: 3 }];
  const run = vi.fn<(input: object) => void>();
  const options = {
    core: {
      stamp: () => 1n,
      bookkeeping: { head: () => 3 },
      syncClient: { snapshots },
      completeness: { state: "incomplete" },
    },
    store: {
      shareOwnVersions: async () => ({ isBlind: true }),
      stopWithdrawing: async () => false,
      readVersions: async () => [{ kind: "empty" }, ...stored],
    },
    ask: (result: unknown) => result,
    run,
  };
  const driver = new OwnHistoryDriver(
    options as unknown as ConstructorParameters<typeof OwnHistoryDriver>[0],
  );
  await driver.perform({ kind: "shareOwnVersions", epoch: 0, ts: 1n });
  await vi.advanceTimersByTimeAsync(120_000);
  expect(run).not.toHaveBeenCalled();
  snapshots.phase = "off";
  await vi.advanceTimersByTimeAsync(120_000);
  expect(run.mock.calls).toEqual([[{ kind: "shared", isStored: true, firstVersion: 4, stored }]]);
});
