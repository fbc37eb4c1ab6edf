import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { CatchUpLog } from "./catch-up-log.ts";

test("CatchUpLog reports progress every ten seconds and on completion, and ignores versions that are missing only briefly", () => {
  const lines: unknown[] = [];
  const write = (line: string): void => {
    const { event, missing, most, tookMs } = JSON.parse(line) as Record<string, unknown>;
    lines.push([event, missing ?? tookMs, most]);
  };
  const log = new CatchUpLog(createLogger({ level: "info", nowMs: () => 0, write }));
  const missingAt = (second: number): number => (second < 5 ? 0 : second < 8 ? 3 : 0);
  for (let second = 0; second < 20; second += 1) log.record(missingAt(second), second * 1_000);
  expect(lines).toEqual([]);
  for (let second = 20; second <= 45; second += 1) log.record((45 - second) * 100, second * 1_000);
  log.record(0, 46_000);
  expect(lines).toEqual([
    ["catching-up", 1_500, 2_500],
    ["catching-up", 500, 2_500],
    ["caught-up", 25_000, undefined],
  ]);
});

test("CatchUpLog warns after 20 seconds and then every ten minutes while an incomplete replica waits", () => {
  let second = 0;
  const warned: number[] = [];
  const write = (line: string): void => void (line.includes("10.0.0.9") && warned.push(second));
  const log = new CatchUpLog(createLogger({ level: "info", nowMs: () => 0, write }));
  for (; second < 2_000; second += 1)
    log.recordWait(second < 700 ? "10.0.0.9:8787" : null, second * 1_000);
  expect(warned).toEqual([20, 620]);
});
