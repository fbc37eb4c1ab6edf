import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { SqlValue } from "#replica/types.ts";
import type { PurgeRow, PurgeRowEvent } from "../../../filters/cache/purge-messages.ts";
import { PurgeCopier } from "./purge-copier.ts";
import { PurgeLedger } from "./purge-ledger.ts";
import { createWriterId, printRecord, rowKeyOf, WHOLE_APP } from "./purge-rows.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("the region's first edge copies a purge without waiting", async () => {
  const edge = setUp({ rank: 0 });
  edge.regional(edge.row(1));
  await vi.advanceTimersByTimeAsync(0);
  expect(edge.copied).toEqual([edge.row(1).record]);
});

test("a later edge copies only the purges that the first edge has not", async () => {
  const edge = setUp({ rank: 2 });
  for (const seq of [1, 2]) edge.regional(edge.row(seq));
  await vi.advanceTimersByTimeAsync(399);
  edge.global(edge.row(1));
  expect(edge.copied).toEqual([]);
  await vi.advanceTimersByTimeAsync(10_000);
  expect(edge.copied).toEqual([edge.row(2).record]);
});

test("a copier copies a row again after an older copy has overwritten it", async () => {
  const edge = setUp({ rank: 1 });
  edge.regional(edge.row(17));
  edge.global(edge.row(17));
  edge.global(edge.row(1));
  await vi.advanceTimersByTimeAsync(10_000);
  expect(edge.copied).toEqual([edge.row(17).record]);
});

test("a copier retries a failed copy until it succeeds, and logs the failure once", async () => {
  const edge = setUp({ rank: 0, failures: 3 });
  edge.regional(edge.row(1));
  await vi.advanceTimersByTimeAsync(10_000);
  expect(edge.copied).toEqual([edge.row(1).record]);
  expect(edge.logged).toEqual([expect.stringContaining("purges-not-copied")]);
});

test("a copier does not restore an expired row that the global cluster has deleted", async () => {
  const edge = setUp({ rank: 1 });
  edge.regional(edge.row(1));
  edge.global(edge.row(1));
  vi.setSystemTime(Date.now() + 15 * 86_400_000);
  edge.global({ ...edge.row(1), record: null });
  await vi.advanceTimersByTimeAsync(10_000);
  expect(edge.copied).toEqual([]);
});

function setUp({ rank, failures = 0 }: { rank: number; failures?: number }) {
  const [ledger, writer] = [new PurgeLedger(), createWriterId(Date.now())];
  const [copied, logged]: [unknown[], string[]] = [[], []];
  let attempts = 0;
  const copier = new PurgeCopier({
    ledger,
    log: createLogger({ level: "warn", write: (line) => void logged.push(line), nowMs: () => 0 }),
    publish(statements) {
      if (attempts++ < failures) return Promise.reject(new Error("the disk is full"));
      copied.push(...statements.map(({ params }) => (params as SqlValue[])[3]));
      return Promise.resolve(true);
    },
  });
  copier.regionalChanged({ kind: "caughtUp" }, rank);
  return {
    copied,
    logged,
    row: (seq: number): PurgeRow => ({
      ...rowKeyOf({ app: "shop", writer, seq }),
      record: printRecord(seq, [WHOLE_APP]),
    }),
    regional(row: PurgeRow) {
      const event: PurgeRowEvent = { kind: "rows", rows: [row] };
      ledger.handle("regional", event, Date.now());
      copier.regionalChanged(event, rank);
    },
    global(row: PurgeRow) {
      const event: PurgeRowEvent = { kind: "rows", rows: [row] };
      ledger.handle("global", event, Date.now());
      copier.globalChanged(event);
    },
  };
}
