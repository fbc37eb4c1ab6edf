import { expect, onTestFinished, test, vi } from "vitest";
import { FreshnessWatch } from "./freshness-watch.ts";

test("FreshnessWatch logs that an isolated edge stays in service only once the edge has been ready", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const warn = vi.fn<(event: string) => void>();
  const onChange = vi.fn();
  const budgetMs = 30_000;
  const parts = {
    core: {
      swim: { self: { id: "self" }, peers: [] },
      syncClient: { takeStateAhead: () => null, refusedVersions: { backingOff: () => [] } },
      quarantine: { versions: [] },
      overload: {},
    },
    driver: { direct: { listen: () => () => undefined }, isolation: { silentSinceMs: 0 } },
    log: { warn },
    metrics: { gauge: () => ({ set() {} }) },
  };
  const options = { isEdge: true, budgetMs, minReadyPercent: 50, aloneLimitMs: 0, onChange };
  const watch = new FreshnessWatch(options, parts as never);
  onTestFinished(() => watch.stop({ leave: false }));

  vi.advanceTimersByTime(2 * budgetMs);
  expect(onChange).toHaveBeenLastCalledWith(expect.objectContaining({ cause: "alone" }));
  expect(warn).not.toHaveBeenCalled();

  watch.setAvailable(true);
  vi.advanceTimersByTime(budgetMs);
  expect(warn.mock.calls.map(([event]) => event)).toEqual(["edge-stale"]);
});
