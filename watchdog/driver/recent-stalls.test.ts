import { expect, onTestFinished, test, vi } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { RecentStalls } from "./recent-stalls.ts";

test("a stall report from before the clock was set back does not count as a recent stall", () => {
  vi.useFakeTimers({ now: Date.UTC(2027, 0, 1, 12) });
  onTestFinished(() => void vi.useRealTimers());
  const host = new ConditionsFixture();
  const stalls = new RecentStalls(host.log);
  stalls.add(["20280101T115900-1-main"]);
  expect(host.codes()).toEqual([]);
  stalls.add(["20270101T115900-1-main"]);
  expect(host.codes()).toEqual(["edge-stalled"]);
});
