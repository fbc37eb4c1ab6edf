import { expect, test } from "vitest";
import { IdleTimeouts } from "./idle-timeouts.ts";

test.for([
  [1_000, 1],
  [2_000, 1],
  [2_000, 300],
  [5_000, 150],
] as const)(
  "no request crosses a close after %i ms at a round trip of %i ms, even before the first close",
  ([timeoutMs, rttMs]) => {
    const timeouts = new IdleTimeouts();
    for (let idleMs = timeoutMs; idleMs >= timeoutMs - rttMs; idleMs -= 1)
      expect(timeouts.observeOpen(connection({ rttMs }), idleMs)).toBe(true);
  },
);

test("a connection that stays open lets only its own upstream reuse older connections", () => {
  const timeouts = new IdleTimeouts();
  timeouts.observeOpen(connection(), 50_000);
  expect(timeouts.observeOpen(connection(), 20_000)).toBe(false);
  expect(timeouts.observeOpen(connection({ key: "other" }), 20_000)).toBe(true);
});

test.for([Infinity, 60_000])(
  "a close lowers the limit if the announced timeout is %d",
  (keptIdleMs) => {
    const timeouts = new IdleTimeouts();
    const idle = connection({ keptIdleMs });
    expect(timeouts.observeOpen(idle, 490)).toBe(false);
    timeouts.observeClosed(idle, 500);
    expect([200, 490].map((idleMs) => timeouts.observeOpen(idle, idleMs))).toEqual([false, true]);
  },
);

test("an announced timeout is trusted, also after a close that immediately follows a response", () => {
  const timeouts = new IdleTimeouts();
  const idle = connection({ keptIdleMs: 5_000 });
  timeouts.observeClosed(idle, 5);
  expect(timeouts.observeOpen(idle, 3_900)).toBe(false);
});

test("a learned timeout expires for an unused upstream, but not for one that is in use", () => {
  const timeouts = new IdleTimeouts();
  for (const key of ["used", "unused"]) timeouts.observeClosed(connection({ key }), 500);
  const mayBeClosing = (key: string, minute: number): boolean => {
    const idleSinceMs = minute * 60_000;
    return timeouts.observeOpen({ ...connection({ key }), idleSinceMs }, idleSinceMs + 400);
  };
  for (let minute = 1; minute <= 30; minute += 1) expect(mayBeClosing("used", minute)).toBe(true);
  expect(mayBeClosing("unused", 30)).toBe(false);
});

function connection({ key = "a", rttMs = 1, keptIdleMs = Infinity } = {}) {
  return { upstream: { key, rttMs }, keptIdleMs, idleSinceMs: 0 };
}
