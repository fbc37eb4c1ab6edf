import { expect, test } from "vitest";
import { Isolation, type IsolationInput } from "./isolation.ts";

const LIMIT_MS = 60_000;
const [SEED, OTHER] = ["192.0.2.1:8787", "192.0.2.2:8787"];
const REFUSED = "refused by the peer: unknown authority";

test("isolation is reported when no bootstrap peer responds within the limit, then at growing intervals", () => {
  const { isolation, run } = createIsolation();
  run({ kind: "unreached", address: SEED, reason: REFUSED }, 100);
  const reported = secondsReported(isolation, 700_000);
  expect(reported).toEqual([60, 600]);
  expect(isolation.view).toEqual({
    sinceMs: 0,
    cause: `${SEED}: ${REFUSED}; ${OTHER}: no answer; seed.internal: ENOTFOUND`,
  });
});

test("the first response ends isolation, is reported once, and restarts the timeout", () => {
  const { isolation, run } = createIsolation();
  expect(secondsReported(isolation, 61_000)).toEqual([60]);
  run({ kind: "answered", address: OTHER }, 70_000);
  run({ kind: "answered", address: SEED }, 71_000);
  expect(isolation.drain()).toEqual([{ kind: "joined", address: OTHER, afterMs: 70_000 }]);
  expect(isolation.view).toBeNull();
  expect(isolation.deadlineMs()).toBe(71_000 + LIMIT_MS);
});

test("a replica with no other bootstrap address is not isolated until it has known a member", () => {
  const isolation = new Isolation(LIMIT_MS);
  isolation.handle({ kind: "bootstrap", addresses: [SEED], problems: [] }, 0);
  // The bootstrap list contains this host under one of its other addresses.
  isolation.handle({ kind: "itself", address: SEED }, 1_000);
  expect(secondsReported(isolation, 600_000)).toEqual([]);
  isolation.handle({ kind: "memberKnown" }, 600_000);
  expect(isolation.deadlineMs()).toBe(600_000 + LIMIT_MS);
  isolation.handle({ kind: "lastLeft" }, 610_000);
  expect(isolation.deadlineMs()).toBe(Infinity);
});

test("a cluster ID mismatch is reported as the cause in preference to unresponsive peers", () => {
  const { isolation, run } = createIsolation();
  const reason = "its cluster id is 7, here it is 3";
  run({ kind: "stranger", address: OTHER, reason }, 100);
  run({ kind: "unreached", address: OTHER, reason: "idle timeout" }, 200);
  secondsReported(isolation, 61_000);
  expect(isolation.view?.cause).toBe(`${OTHER}: ${reason}; seed.internal: ENOTFOUND`);
});

test("time during which the process was stalled does not count towards isolation", () => {
  const { isolation, run } = createIsolation();
  run({ kind: "tick" }, 500_000);
  expect(isolation.drain()).toEqual([]);
  expect(isolation.deadlineMs()).toBe(500_000 + LIMIT_MS);
});

test("the cause lists only three of many addresses that failed for the same reason", () => {
  const isolation = new Isolation(LIMIT_MS);
  const addresses = Array.from({ length: 50 }, (_, at) => `192.0.2.${at}:1`);
  isolation.handle({ kind: "bootstrap", addresses, problems: [] }, 0);
  secondsReported(isolation, 61_000);
  expect(isolation.view?.cause).toBe(
    "192.0.2.0:1, 192.0.2.1:1, 192.0.2.2:1 and 47 more: no answer",
  );
});

/**
 * Creates an `Isolation` with two bootstrap addresses, and a third hostname that does not resolve.
 */
function createIsolation() {
  const isolation = new Isolation(LIMIT_MS);
  const run = (input: IsolationInput, nowMs: number): void => isolation.handle(input, nowMs);
  const problems = ["seed.internal: ENOTFOUND"];
  run({ kind: "bootstrap", addresses: [SEED, OTHER], problems }, 0);
  return { isolation, run };
}

/**
 * Ticks every second until `untilMs`, and returns the duration in seconds of each isolation report.
 */
function secondsReported(isolation: Isolation, untilMs: number): number[] {
  const reported: number[] = [];
  for (let nowMs = 1_000; nowMs <= untilMs; nowMs += 1_000) {
    isolation.handle({ kind: "tick" }, nowMs);
    for (const output of isolation.drain()) {
      if (output.kind === "isolated") reported.push(output.forMs / 1_000);
    }
  }
  return reported;
}

test("a replica whose peers have all been removed expects a response only after a new one has responded", () => {
  const isolation = new Isolation(60_000);
  isolation.handle({ kind: "bootstrap", addresses: ["192.0.2.2:8787"], problems: [] }, 0);
  isolation.handle({ kind: "othersRemoved" }, 1);
  isolation.handle({ kind: "memberKnown" }, 2);
  expect(isolation.silentSinceMs).toBeNull();
  isolation.handle({ kind: "answered", address: "192.0.2.3:8787" }, 3);
  expect(isolation.silentSinceMs).toBe(3);
});
