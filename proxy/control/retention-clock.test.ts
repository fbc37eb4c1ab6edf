import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { retentionNowMs } from "./retention-clock.ts";

test("the retention time follows a steady clock", async () => {
  const days = [0, 0.5, 1, 1.75, 2, 2.5, 3];
  expect(await readAt(days)).toEqual(days);
});

test("the retention time ignores a jump forward that is corrected within a day", async () => {
  expect(await readAt([0, 500, 500.75, 1, 500, 1.25])).toEqual([0, 2, 2, 1, 3, 1.25]);
});

test("the retention time catches up a day after a long shutdown", async () => {
  expect(await readAt([0, 130, 130.75, 131])).toEqual([0, 2, 2, 131]);
});

test("the retention time recovers a day after a start with a date in the past", async () => {
  expect(await readAt([0, -9_000, 0.5, 1.5])).toEqual([0, -9_000, -8_998, 1.5]);
});

/** Sets the wall clock to each of `days` in turn, and returns the retention times in days. */
async function readAt(days: readonly number[]): Promise<number[]> {
  const stateFolder = mkdtempSync(join(tmpdir(), "patina-clock-"));
  onTestFinished(() => {
    vi.useRealTimers();
    rmSync(stateFolder, { recursive: true });
  });
  const startMs = Date.UTC(2027, 0, 1);
  const results: number[] = [];
  for (const day of days) {
    vi.setSystemTime(startMs + day * DAY_MS);
    results.push(((await retentionNowMs(stateFolder)) - startMs) / DAY_MS);
  }
  return results;
}
