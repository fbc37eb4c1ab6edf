import { expect, test } from "vitest";
import { IdleTimeout } from "./idle-timeout.ts";

test("an IdleTimeout grows until a thread that is needed every minute stays", () => {
  const timeout = new IdleTimeout();
  expect(countRestarts(timeout, 60_000)).toBe(4);
});

test("an IdleTimeout returns to its first value when the thread is needed rarely", () => {
  const timeout = new IdleTimeout();
  countRestarts(timeout, 60_000);
  countRestarts(timeout, 600_000);
  expect(timeout.currentMs).toBe(new IdleTimeout().currentMs);
});

function countRestarts(timeout: IdleTimeout, periodMs: number): number {
  let restarts = 0;
  for (; restarts < 100 && timeout.currentMs < periodMs; restarts += 1) {
    timeout.recordExpiry(restarts * periodMs + timeout.currentMs);
    timeout.recordStart((restarts + 1) * periodMs);
  }
  return restarts;
}
