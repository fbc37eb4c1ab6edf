import { expect, test } from "vitest";
import type { ThreadTimes } from "../core/silence-clock.ts";
import { mayStillPause } from "./capture-stack.ts";

const BEFORE: ThreadTimes = { state: "asleep", ranMs: 1_000, starvedMs: 0 };

test.each<[string, Partial<ThreadTimes> | null, boolean]>([
  ["waits for a thread that has run and then paused", { ranMs: 1_100 }, true],
  ["waits for a thread that is waiting for a CPU", { state: "runnable" }, true],
  ["abandons a thread that has stayed asleep", { ranMs: 1_001 }, false],
  ["abandons a thread that is waiting for a disk", { state: "disk" }, false],
  ["abandons a thread that has no statistics", null, false],
])("at its first timeout, a stack capture %s", (_, change, isWaiting) => {
  expect(mayStillPause(BEFORE, change && { ...BEFORE, ...change })).toBe(isWaiting);
});
