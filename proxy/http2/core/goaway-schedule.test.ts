import { expect, test } from "vitest";
import { GoAwaySchedule } from "./goaway-schedule.ts";

/** Returns the times of the actions for a connection that has a request every 50 ms until `activeUntilMs`. */
function actionsOf(activeUntilMs: number): Record<string, number> {
  const schedule = new GoAwaySchedule(0);
  const timeByAction: Record<string, number> = {};
  for (let nowMs = 0; timeByAction["goAway"] === undefined; nowMs += 50) {
    if (nowMs <= activeUntilMs) schedule.recordActivity(nowMs);
    const action = schedule.step(nowMs);
    if (action !== "wait") timeByAction[action] = nowMs;
  }
  return timeByAction;
}

test.each([
  { activeUntilMs: 0, hold: 300, goAway: 600 },
  { activeUntilMs: 500, hold: 800, goAway: 1_100 },
  { activeUntilMs: 1_200, hold: 1_000, goAway: 1_500 },
  { activeUntilMs: Infinity, hold: 1_000, goAway: 2_000 },
])(
  "with requests until $activeUntilMs ms, streams are held at $hold ms and the GOAWAY is due at $goAway ms",
  ({ activeUntilMs, ...times }) => expect(actionsOf(activeUntilMs)).toEqual(times),
);
