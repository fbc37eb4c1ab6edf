import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { RemovalWatch } from "./removal-watch.ts";

const ON = { state: "on", unresolved: 0, unresolvedRows: [] } as const;

test("a repair raises one alert when it ends, and removals from before the startup raise none", () => {
  const { watch, events } = createWatch();
  watch.update(removedAt(900), ON);
  for (const ms of [1_100, 1_200]) watch.update(removedAt(ms), { ...ON, state: "repairing" });
  expect(events).toEqual([]);
  for (const ms of [1_200, 1_200]) watch.update(removedAt(ms), ON);
  expect(events).toEqual(["rows-removed"]);
});

test("after the clock is set back, only a new removal raises an alert", () => {
  const { watch, events } = createWatch();
  vi.setSystemTime(100);
  watch.update(removedAt(900), ON);
  expect(events).toEqual([]);
  vi.setSystemTime(300);
  watch.update(removedAt(200), ON);
  expect(events).toEqual(["rows-removed"]);
});

test("unresolved rows raise an alert again only if they have changed or had been resolved", () => {
  const { watch, events } = createWatch();
  const counts = [["t a"], ["t a"], ["t b"], [], ["t b"]].map((unresolvedRows) => {
    watch.update(removedAt(0), { ...ON, unresolved: unresolvedRows.length, unresolvedRows });
    return events.filter((event) => event === "rows-unresolved").length;
  });
  expect(counts).toEqual([1, 1, 2, 2, 3]);
});

function createWatch() {
  const events: string[] = [];
  const write = (line: string) => void events.push((JSON.parse(line) as { event: string }).event);
  const log = createLogger({ level: "info", nowMs: () => 0, write });
  onTestFinished(() => void vi.useRealTimers());
  vi.setSystemTime(1_000);
  const watch = new RemovalWatch(log);
  vi.setSystemTime(2_000);
  return { watch, events };
}

function removedAt(lastAtMs: number) {
  return { rows: 1, lastAtMs, isRecent: true, isTruncated: false };
}
