import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { RemovalWatch } from "./removal-watch.ts";

const ON = { state: "on" } as const;

test("a repair raises one alert when it ends, and removals from before the startup raise none", () => {
  const { watch, events } = createWatch();
  watch.update(removedAt(900), ON);
  for (const ms of [1_100, 1_200]) watch.update(removedAt(ms), { ...ON, state: "repairing" });
  expect(events).toEqual([]);
  for (const ms of [1_200, 1_200]) watch.update(removedAt(ms), ON);
  expect(events).toEqual(["rows-removed"]);
});

function createWatch() {
  const events: string[] = [];
  const write = (line: string) => void events.push((JSON.parse(line) as { event: string }).event);
  const log = createLogger({ level: "info", nowMs: () => 0, write });
  return { watch: new RemovalWatch(log, 1_000), events };
}

function removedAt(lastAtMs: number) {
  return { rows: 1, lastAtMs, isRecent: true, isTruncated: false };
}
