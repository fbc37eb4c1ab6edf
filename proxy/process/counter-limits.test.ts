/** Tests the 32-bit counters and clocks that an edge's threads share, from just below their limits. */
import { describe, expect, test } from "vitest";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import {
  allocateLoops,
  CELL,
  currentBreadcrumb,
  loopRegion,
  readLoop,
} from "#watchdog/core/shared-layout.ts";
import { CacheStore } from "../filters/cache/store/cache-store.ts";
import {
  allocateMemory,
  PARTITION,
  RECORD,
  RECORD_WORDS,
  STATE,
  TICK_MS,
} from "../filters/cache/store/layout.ts";
import { find, isIntact, put } from "../filters/cache/store/store-fixture.ts";
import { ConnectionSlots } from "../upstream/core/connection-slots.ts";
import { RecordArena } from "../usage/record-arena.ts";

/** Even values from which a counter soon turns negative, or reaches zero again. */
const NEAR_LIMITS = [2 ** 31 - 4, -4];
const ROUNDS = [0, 1, 2, 3, 4, 5, 6, 7];

describe("the cache", () => {
  const [page, other] = [
    { app: "a", url: "h/page", tag: "page" },
    { app: "a", url: "h/other" },
  ];

  function createStore(nowMs = 0) {
    const memory = allocateMemory({ bytesMax: 2 ** 20, appShare: 1 });
    const clock = { nowMs, offsetMs: 0 };
    return { memory, clock, store: new CacheStore(memory, clock) };
  }

  test("applies every purge and keeps storing when an app's purge serial reaches its limit", async () => {
    const { store } = createStore();
    const { table } = store.shared;
    put(store, other, 10);
    const partition = table.get(find(store, other)!.id, RECORD.partition);
    table.setWord(partition, PARTITION.purgeSerial, 2 ** 31 - 4);
    for (const round of ROUNDS) {
      expect(put(store, page, 10)).toBe(true);
      expect(find(store, page), `round ${round}`).not.toBeNull();
      store.shared.purge({ app: "a", kind: "tag", value: "page" });
      expect(find(store, page), `round ${round}`).toBeNull();
      await Promise.resolve();
    }
  });

  test.each(NEAR_LIMITS)(
    "serves only current entries when its versions and epochs wrap around from %d",
    async (start) => {
      const { store, memory } = createStore();
      for (let at = RECORD.version; at < memory.records.length; at += RECORD_WORDS)
        memory.records[at] = start;
      for (const at of [STATE.epoch, STATE.builtEpoch, STATE.lockCount]) memory.state[at] = start;
      memory.purgeCounts.fill(start);
      for (const round of ROUNDS) {
        for (const purge of ["url", "everything"]) {
          put(store, { ...page, text: () => `${round} ${purge}` }, 100);
          const { response } = find(store, page)!;
          expect([response.etag, isIntact(response)]).toEqual([`${round} ${purge}`, true]);
          await Promise.resolve();
          if (purge === "url") store.shared.purge({ app: "a", kind: "url", value: page.url });
          else store.shared.purgeEverything();
          expect(find(store, page)).toBeNull();
        }
      }
    },
  );

  test.each([2 ** 31, 2 ** 32])(
    "allows one refresh per interval when its clock passes %d ticks",
    (ticks) => {
      const { store, clock } = createStore((ticks - 25) * TICK_MS);
      put(store, page, 10);
      const entry = find(store, page)!;
      const claims = ROUNDS.map(() => {
        const isClaimed = store.claimRefresh(entry, 20 * TICK_MS);
        clock.nowMs += 10 * TICK_MS;
        return Number(isClaimed);
      });
      expect(claims).toEqual([1, 0, 1, 0, 1, 0, 1, 0]);
    },
  );
});

test.each(NEAR_LIMITS)("usage records get distinct versions other than 0 from %d", (start) => {
  const buffer = new SharedArrayBuffer(1_024);
  new Int32Array(buffer)[1] = start;
  const arena = new RecordArena(buffer, 1);
  const versions = ROUNDS.map((round) => arena.versionOf(arena.add(`${round}`)));
  expect(new Set([0, ...versions]).size).toBe(ROUNDS.length + 1);
});

test.each(NEAR_LIMITS)(
  "connection slots are shared and freed when their version wraps around from %d",
  (start) => {
    const plan = ConnectionSlots.allocate({ capacity: 2 });
    new Int32Array(plan.slots)[0] = start;
    const one = new ConnectionSlots(plan);
    const other = new ConnectionSlots(one.planOfThread());
    for (const round of ROUNDS) {
      expect([one.hold(`${round}`), other.hold(`${round}`)]).toEqual([1, 1]);
      one.release(1);
      other.release(1);
    }
  },
);

test.each(NEAR_LIMITS)("a loop's beats, progress and breadcrumbs advance from %d", (start) => {
  const buffer = allocateLoops(1);
  const region = loopRegion(buffer, 0);
  for (const cell of [CELL.beats, CELL.progress, CELL.cursor]) region.cells[cell] = start;
  for (const { cells } of region.ring) cells[0] = 2 ** 31 - 2;
  const beat = LoopBeat.attach({ buffer, loop: 0 }, { threadId: 0, nativeThreadId: 0 });
  for (const round of ROUNDS) {
    const before = readLoop(region);
    beat.enter("steady");
    beat.breadcrumb(1, round, "work");
    expect(readLoop(region).beats).not.toBe(before.beats);
    expect(readLoop(region).progress).not.toBe(before.progress);
    expect(currentBreadcrumb(region)?.value).toBe(round);
  }
});
