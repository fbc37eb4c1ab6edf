import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { Changeset } from "../../types.ts";
import { ApplyWatch } from "./apply-watch.ts";

const LIMIT_MS = 30_000;

test("ApplyWatch logs nothing while the store keeps applying batches under load", () => {
  const { watch, reported } = createWatch();
  for (let nowMs = 0; nowMs < 10 * LIMIT_MS; nowMs += 1_000) {
    const [first, second] = [watch.begun([changeset(1)], nowMs), watch.begun([], nowMs)];
    watch.ended(first, 1, nowMs + 900);
    watch.check(nowMs + 900);
    watch.ended(second, 3, nowMs + 990);
  }
  watch.check(100 * LIMIT_MS);
  expect(reported).toEqual([]);
});

test("a stuck batch is logged once with its first change, and the recovery is logged too", () => {
  const { watch, reported } = createWatch();
  const id = watch.begun([changeset(7)], 1_000);
  watch.begun([changeset(8)], 2_000);
  watch.check(1_000 + LIMIT_MS - 1);
  expect(reported).toEqual([]);
  watch.check(1_000 + LIMIT_MS);
  watch.check(2_000 + LIMIT_MS);
  expect(reported).toMatchObject([
    { level: "error", event: "replica-stuck", forMs: LIMIT_MS, batches: 2, ...ACTOR, version: 7 },
  ]);
  watch.ended(id, 1, 50_000);
  expect(reported.slice(1)).toMatchObject([{ event: "replica-applies-again", afterMs: 49_000 }]);
  // The second batch is still pending, and its timeout restarts now.
  watch.check(50_000 + LIMIT_MS - 1);
  expect(reported).toHaveLength(2);
  watch.check(50_000 + LIMIT_MS);
  expect(reported.at(-1)).toMatchObject({ event: "replica-stuck", batches: 1, version: 8 });
});

test("batches that fail repeatedly are also reported as stuck", () => {
  const { watch, reported } = createWatch();
  for (let nowMs = 0; nowMs <= LIMIT_MS; nowMs += 5_000) {
    watch.ended(watch.begun([changeset(7)], nowMs), 0, nowMs + 100);
    watch.check(nowMs + 200);
  }
  expect(reported).toMatchObject([{ event: "replica-stuck", batches: 0, version: 7 }]);
});

test("a batch that fails once and is not retried is not reported", () => {
  const { watch, reported } = createWatch();
  watch.ended(watch.begun([changeset(7)], 0), 0, 100);
  for (let nowMs = 0; nowMs < 10 * LIMIT_MS; nowMs += 1_000) {
    if (nowMs < LIMIT_MS) continue;
    watch.check(nowMs);
  }
  expect(reported).toEqual([]);
});

const ACTOR = { actorId: "a1" };

function changeset(version: number): Changeset {
  return { kind: "empty", ...ACTOR, versions: { start: version, end: version } } as Changeset;
}

function createWatch() {
  const reported: unknown[] = [];
  const log = createLogger({
    level: "info",
    nowMs: () => 0,
    write: (line) => void reported.push(JSON.parse(line)),
  });
  const watch = new ApplyWatch({ log, limitMs: LIMIT_MS });
  onTestFinished(() => watch.close());
  return { watch, reported };
}
