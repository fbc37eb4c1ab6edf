import { expect, test } from "vitest";
import { ConnectBudget } from "./connect-budget.ts";

const NEAR = { rttMs: 0, isLast: false };

function budgetUntil(untilMs = Infinity): ConnectBudget {
  const budget = new ConnectBudget({ connectMs: 1_000, connectTotalMs: 5_000 });
  budget.reset(untilMs);
  return budget;
}

test("only the time spent on connecting counts against a request's total connect timeout", () => {
  const budget = budgetUntil();
  budget.start(0, NEAR);
  budget.stop(200);
  expect([budget.leftMs(60_000), budget.start(60_000, NEAR), budget.isShortened]).toEqual([
    4_800,
    1_000,
    false,
  ]);
});

test("a distant upstream's connect timeout is two round trips longer, and the last attempt gets all remaining time", () => {
  const budget = budgetUntil();
  expect(budget.start(0, { rttMs: 300, isLast: false })).toBe(1_600);
  budget.stop(1_600);
  expect(budget.start(1_600, { rttMs: 300, isLast: true })).toBe(3_400);
});

test("the last attempts of two upstreams share the remaining time", () => {
  const budget = new ConnectBudget({ connectMs: 1_000, connectTotalMs: 3_000 });
  budget.reset(Infinity);
  expect(budget.start(0, { rttMs: 0, isLast: true, laterCount: 1 })).toBe(1_500);
  budget.stop(1_500);
  expect(budget.start(1_500, { rttMs: 0, isLast: true, laterCount: 0 })).toBe(1_500);
});

test("a connect attempt shortened by a fly-replay timeout is marked, so that a timeout does not count against its upstream", () => {
  const budget = budgetUntil(300);
  expect([budget.start(100, NEAR), budget.isShortened]).toEqual([200, true]);
});

test("a connect to a suspect host is shortened without counting against its upstream, and the rest of the time remains", () => {
  const budget = budgetUntil();
  expect([budget.start(0, { ...NEAR, isSuspect: true }), budget.isShortened]).toEqual([250, true]);
  budget.stop(250);
  expect([budget.start(250, { ...NEAR, isLast: true }), budget.isShortened]).toEqual([
    4_750,
    false,
  ]);
});
