import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { StoreFaultWatch } from "./store-fault.ts";

const FULL = { code: "STORE_FULL", message: "database or disk is full" };

test("a store fault is logged once, and the storeFault event fires when it persists", () => {
  const { watch, reported } = createWatch();
  watch.update(FULL, 1_000);
  expect(watch.reason).toBe("/data/p.db cannot be written: database or disk is full");
  expect(reported).toEqual(["error store-cannot-write"]);
  watch.update({ ...FULL, message: "disk I/O error" }, 3_999);
  expect(reported).toHaveLength(1);
  watch.update(FULL, 4_000);
  watch.update(FULL, 5_000);
  expect(reported.slice(1)).toEqual(["/data/p.db cannot be written: database or disk is full"]);
  watch.update(null, 6_000);
  expect(watch.reason).toBeNull();
  expect(reported.slice(2)).toEqual(["info store-writes-again", null]);
  watch.update(null, 7_000);
  expect(reported).toHaveLength(4);
});

test("a brief store fault is logged but does not fire the storeFault event", () => {
  const { watch, reported } = createWatch();
  watch.update(FULL, 0);
  watch.update(null, 1_000);
  expect(reported).toEqual(["error store-cannot-write", "info store-writes-again"]);
});

function createWatch(): { watch: StoreFaultWatch; reported: (string | null)[] } {
  const reported: (string | null)[] = [];
  const log = createLogger({
    level: "info",
    nowMs: () => 0,
    write: (line) => {
      const { level, event } = JSON.parse(line) as { level: string; event: string };
      reported.push(`${level} ${event}`);
    },
  });
  const events = { storeFault: (reason: string | null) => void reported.push(reason) };
  return { watch: new StoreFaultWatch({ db: { path: "/data/p.db" }, log, events }), reported };
}
