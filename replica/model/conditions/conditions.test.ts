import { expect, test } from "vitest";
import { affectedCount } from "./condition-table.ts";
import { ConditionsFixture } from "./conditions-fixture.ts";
import { clearCondition, raiseCondition, setCondition } from "./conditions.ts";
import { RECENT_MS } from "./declarations.ts";

test("setCondition alerts when a condition begins, and afterwards only updates its message", () => {
  const host = new ConditionsFixture();
  setCondition(host.log, "checkpoints-failing", "twice");
  host.nowMs = 5;
  setCondition(host.log, "checkpoints-failing", "three times");
  expect(host.events).toEqual(["checkpoints-failing"]);
  expect(host.table.list(5)).toMatchObject([
    { instances: [{ message: "three times", sinceMs: 0 }] },
  ]);
  setCondition(host.log, "checkpoints-failing", null);
  expect(host.codes()).toEqual([]);
});

test("a thousand instances are counted, and do not displace a more severe condition", () => {
  const host = new ConditionsFixture();
  for (let at = 0; at < 1_000; at++)
    raiseCondition(host.log, "writer-throttled", `w${at}`, { origin: `${at}` });
  raiseCondition(host.log, "table-full", "full");
  clearCondition(host.log, "writer-throttled", "1");
  expect(host.messages()).toEqual(["full", "w0", "w2", "w3"]);
  expect(host.table.list(0).map(affectedCount)).toEqual([1, 999]);
});

test("an instance that two threads raise is listed once, until both threads have exited", () => {
  const host = new ConditionsFixture();
  for (const id of [1, 2]) raiseCondition(host.logOf(id), "certificate-due", "due", { file: "a" });
  expect(host.messages()).toEqual(["due"]);
  host.table.releaseThread(1);
  expect(host.messages()).toEqual(["due"]);
  host.table.releaseThread(2);
  expect(host.messages()).toEqual([]);
});

test("a condition with a declared duration expires unless it is raised again", () => {
  const host = new ConditionsFixture();
  for (const port of [":1", ":2"]) raiseCondition(host.log, "port-conflict", port, { port });
  host.nowMs = RECENT_MS - 1;
  raiseCondition(host.log, "port-conflict", ":2", { port: ":2" });
  host.nowMs += 1;
  expect(host.messages()).toEqual([":2"]);
});

test.each([-1, 1])(
  "a condition lasts for its duration if the wall clock is off by %i hour",
  (hours) => {
    const host = new ConditionsFixture();
    host.offsetMs = hours * 3_600_000;
    raiseCondition(host.log, "port-conflict", ":1", { port: ":1" });
    expect(host.table.list(RECENT_MS - 1)).toMatchObject([
      { instances: [{ sinceMs: host.offsetMs }] },
    ]);
    expect(host.table.list(RECENT_MS)).toEqual([]);
  },
);

test("instances that exceed their slot are counted instead of listed", () => {
  const host = new ConditionsFixture();
  for (const file of "abc")
    raiseCondition(host.log, "certificate-due", "語".repeat(9_000), { file });
  expect(host.table.list(0)).toMatchObject([{ omitted: 1 }]);
});
