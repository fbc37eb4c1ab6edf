import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { UnfitLog } from "./unfit-log.ts";

test("UnfitLog ignores a row that is unfit for one poll, and logs the start and end of a lasting one", () => {
  const lines: unknown[] = [];
  const write = (line: string): void => void lines.push(JSON.parse(line));
  const log = new UnfitLog(createLogger({ level: "info", nowMs: () => 0, write }));
  for (const rows of [1, 0, 2, 2, 2, 0, 0]) {
    const unfit = { rows, reason: rows === 0 ? null : "orders: malformed JSON" };
    log.update({ kept: { changes: 0, bytes: 0, versionsTruncated: rows }, unfit });
  }
  expect(lines).toMatchObject([
    { event: "changes-unfit", rows: 2, reason: "orders: malformed JSON" },
    { event: "changes-unfit-over" },
  ]);
});
