import { describe, expect, test } from "vitest";
import * as fc from "fast-check";
import { createPrng } from "#base/prng.ts";
import { ACTOR_A } from "#tests/support/wire-fixtures.ts";
import type { ColumnChange, FullChangeset } from "../../types.ts";
import { Brake, BRAKE_DEFAULTS, type BrakeConfig, type Released } from "./brake.ts";
import { Brakes } from "./brakes.ts";

describe("the write rate limiter (Brake) below its limit", () => {
  test("versions below the write rate limit are released for broadcast immediately and unchanged", () => {
    const brake = createBrake();
    offer(brake, fullOf(1, [cell(1, "a")]), 0);
    expect(brake.drain()).toEqual([
      { kind: "version", changesets: [fullOf(1, [cell(1, "a")])], carried: "of 1" },
    ]);
    expect(brake.isOn).toBe(false);
    expect(brake.deadlineMs()).toBe(Infinity);
  });

  test("a transaction larger than the ten-second burst allowance is broadcast, but delays the next one", () => {
    const brake = createBrake({ rowsPerSecondMin: 10, rowsPerSecondMax: 10 });
    const cells = Array.from({ length: 1_000 }, (_, key) => cell(key, "a"));
    offer(brake, fullOf(1, cells), 0);
    expect(brake.drain()).toHaveLength(1);
    offer(brake, fullOf(2, [cell(0, "a")]), 0);
    expect(brake.drain()).toEqual([]);
    // The token bucket's debt is also capped at ten seconds' worth of writes.
    runUntil(brake, { fromMs: 0, untilMs: 10_500 });
    expect(versionsIn(brake.drain())).toEqual([2]);
  });
});

test("a large version is announced by broadcasting its first changeset, or left for peers to fetch by sync while writes are throttled", () => {
  const brake = createBrake({ rowsPerSecondMin: 10, rowsPerSecondMax: 10 });
  const first = fullOf(1, [cell(1, "a")]);
  const large = { carried: "large", isUrgent: false, isComplete: false, rowsInAll: 1_000 };
  brake.offer({ ...large, changesets: [first] }, 0);
  expect(versionsIn(brake.drain())).toEqual([1]);
  // The first version was charged for all 1,000 rows, so the token bucket is empty.
  brake.offer({ ...large, changesets: [fullOf(2, [cell(1, "a")])] }, 0);
  offer(brake, fullOf(3, [cell(1, "a")]), 0);
  expect([brake.drain(), brake.rows, brake.has(2)]).toEqual([[], 1, false]);
  brake.offer({ ...large, changesets: [fullOf(4, [deletion(4)])], isUrgent: true }, 0);
  expect(versionsIn(brake.drain())).toEqual([4]);
});

describe("the write rate limiter (Brake) above its limit", () => {
  test("while throttled, only the newest write to a column is broadcast, and earlier versions are reported as one overwritten (Empty) range", () => {
    const brake = exhausted();
    for (let version = 2; version <= 9; version += 1)
      offer(brake, fullOf(version, [cell(1, "a")]), 0);
    expect(brake.drain()).toEqual([]);
    expect(brake.rows).toBe(1);
    runUntil(brake, { fromMs: 0, untilMs: 2_000 });
    expect(brake.drain()).toEqual([
      { kind: "empty", versions: { start: 2, end: 8 }, ts: 16n },
      { kind: "version", changesets: [fullOf(9, [cell(1, "a")])], carried: "of 9" },
    ]);
  });

  test("a delayed version that was partly overwritten is broadcast in full", () => {
    const brake = exhausted();
    const second = fullOf(2, [cell(1, "a"), cell(1, "b"), cell(2, "a")]);
    offer(brake, second, 0);
    offer(brake, fullOf(3, [cell(1, "a")]), 0);
    runUntil(brake, { fromMs: 0, untilMs: 5_000 });
    expect(brake.drain()).toEqual([
      { kind: "version", changesets: [second], carried: "of 2" },
      { kind: "version", changesets: [fullOf(3, [cell(1, "a")])], carried: "of 3" },
    ]);
  });

  test("a delayed version is reported as overwritten only once the versions that superseded it are broadcast", () => {
    const brake = exhausted();
    offer(brake, fullOf(2, [cell(1, "a")]), 0);
    offer(brake, fullOf(3, [cell(2, "a")]), 0);
    offer(brake, fullOf(4, [cell(1, "a")]), 0);
    offer(brake, fullOf(5, [cell(1, "a"), cell(3, "a")]), 0);
    runUntil(brake, { fromMs: 0, untilMs: 5_000 });
    expect(brake.drain()).toMatchObject([
      { changesets: [{ version: 3 }] },
      { kind: "empty", versions: { start: 2, end: 2 } },
      { kind: "empty", versions: { start: 4, end: 4 } },
      { changesets: [{ version: 5 }] },
    ]);
  });

  test("a delayed version is reported as overwritten only once the version that superseded it is durable", () => {
    let durableHead = 0;
    const brake = exhausted({}, (version) => version <= durableHead);
    for (const version of [2, 3, 4]) offer(brake, fullOf(version, [cell(1, "a")]), 0);
    expect(brake.awaitsDurable).toBe(0);
    runUntil(brake, { fromMs: 0, untilMs: 12_000 });
    expect(brake.drain()).toMatchObject([{ changesets: [{ version: 4 }] }]);
    expect(brake.awaitsDurable).toBe(4);
    durableHead = 3;
    brake.noteDurable();
    expect(brake.drain()).toEqual([]);
    durableHead = 4;
    brake.noteDurable();
    expect(brake.drain()).toMatchObject([{ kind: "empty", versions: { start: 2, end: 3 } }]);
    expect(brake.awaitsDurable).toBe(0);
    runUntil(brake, { fromMs: 12_000, untilMs: 30_000 });
    expect(brake.isOn).toBe(false);
  });

  test("if the superseding version never becomes durable, peers learn of the overwritten version by sync, and throttling ends", () => {
    const brake = exhausted({}, () => false);
    for (const version of [2, 3]) offer(brake, fullOf(version, [cell(1, "a")]), 0);
    runUntil(brake, { fromMs: 0, untilMs: 60_000 });
    expect(brake.drain()).toMatchObject([{ changesets: [{ version: 3 }] }]);
    expect(brake.isOn).toBe(false);
  });

  test("delayed rows are broadcast at the rate limit, oldest first", () => {
    const brake = exhausted({ rowsPerSecondMin: 5, rowsPerSecondMax: 5 });
    for (let key = 1; key <= 100; key += 1) offer(brake, fullOf(1 + key, [cell(key, "a")]), 0);
    runUntil(brake, { fromMs: 0, untilMs: 10_000 });
    const versions = versionsIn(brake.drain());
    expect(versions.length).toBeGreaterThanOrEqual(45);
    expect(versions.length).toBeLessThanOrEqual(51);
    expect(versions).toEqual(versions.map((_, at) => at + 2));
  });

  test("no row is delayed forever when a writer keeps rewriting the same rows", () => {
    // Rewrite 50 rows every 100 ms for a minute. The release interval of 200 ms is a multiple of
    // that period.
    const brake = exhausted({ rowsPerSecondMin: 5, rowsPerSecondMax: 5 });
    const keys = new Set<number>();
    let version = 1;
    for (let atMs = 0; atMs < 60_000; atMs += 2) {
      version += 1;
      offer(brake, fullOf(version, [cell((atMs / 2) % 50, "a")]), atMs);
      brake.tick(atMs);
      for (const key of keysIn(brake.drain())) keys.add(key);
    }
    expect(keys.size).toBe(50);
  });

  test("a delete is broadcast immediately and supersedes delayed writes to its row", () => {
    const brake = exhausted();
    offer(brake, fullOf(2, [cell(1, "a")]), 0);
    offer(brake, fullOf(3, [cell(2, "a")]), 0);
    offer(brake, fullOf(4, [deletion(1)]), 0, { isUrgent: true });
    expect(versionsIn(brake.drain())).toEqual([4]);
    runUntil(brake, { fromMs: 0, untilMs: 2_000 });
    expect(brake.drain()).toMatchObject([
      { kind: "empty", versions: { start: 2, end: 2 } },
      { kind: "version", carried: "of 3" },
    ]);
  });

  test("an urgent change also releases the delayed versions of its row, so peers never see a partial row", () => {
    const brake = exhausted();
    offer(brake, fullOf(2, [cell(1, "a"), cell(1, "state")]), 0);
    offer(brake, fullOf(3, [cell(2, "a")]), 0);
    offer(brake, fullOf(4, [cell(1, "state")]), 0, { isUrgent: true });
    const released = brake.drain();
    expect(versionsIn(released)).toEqual([2, 4]);
  });

  test("changes to apps overtake the delayed versions, up to a twentieth of the limit", () => {
    const brakes = new Brakes({
      actorId: ACTOR_A,
      config: BRAKE_DEFAULTS,
      urgentColumns: {},
      prng: createPrng(1),
      has: () => true,
    });
    let version = 0;
    const countSent = (table: string, writes: number, nowMs: number): number => {
      for (let count = 0; count < writes; count += 1) {
        const changeset = fullOf(++version, [{ ...cell(1, "a"), table }]);
        brakes.committed({ ...changeset, changesets: [changeset] }, undefined, nowMs);
      }
      return brakes.drain().length;
    };
    expect(countSent("machines", 2_001, 0)).toBe(2_000);
    // The first write is sent because its row is new.
    expect(countSent("apps", 200, 0)).toBe(101);
    expect(countSent("apps", 200, 1_000)).toBe(10);
  });

  test("versions delayed for 40 s are not broadcast, and are left for peers to fetch by sync", () => {
    const brake = exhausted({ rowsPerSecondMin: 1, rowsPerSecondMax: 1 });
    for (let key = 1; key <= 100; key += 1) offer(brake, fullOf(1 + key, [cell(key, "a")]), 0);
    runUntil(brake, { fromMs: 0, untilMs: 41_000 });
    expect(brake.rows).toBe(0);
    expect(brake.drain().length).toBeLessThan(45);
    runUntil(brake, { fromMs: 41_000, untilMs: 60_000 });
    expect(brake.isOn).toBe(false);
  });

  test("while throttled, the highest version advertised to sync peers advances every ten seconds, and it is exact once nothing is delayed", () => {
    const brake = exhausted({ rowsPerSecondMin: 1, rowsPerSecondMax: 1 });
    expect(brake.headForSync(1, 0)).toBe(1);
    for (let key = 1; key <= 30; key += 1) offer(brake, fullOf(1 + key, [cell(key, "a")]), 0);
    expect(brake.headForSync(31, 9_999)).toBe(1);
    expect(brake.headForSync(31, 10_000)).toBe(31);
    offer(brake, fullOf(32, [cell(1, "a")]), 10_000);
    expect(brake.headForSync(32, 19_999)).toBe(31);
    brake.flush();
    expect(brake.headForSync(32, 19_999)).toBe(32);
  });
});

describe("the write rate limiter (Brake) with rows that were not written recently", () => {
  test("a bulk import is broadcast immediately while the same replica's repeated writes to other rows are throttled", () => {
    const brake = exhausted({ rowsPerSecondMax: 2 });
    offer(brake, fullOf(2, [cell(1, "a")]), 0);
    const imported = Array.from({ length: 400 }, (_, at) => {
      return fullOf(3 + at, [cell(2_000 + at, "a"), cell(2_000 + at, "b")]);
    });
    for (const version of imported) offer(brake, version, 0);
    offer(brake, fullOf(500, [cell(1, "a")]), 0);
    expect(fullsIn(brake.drain())).toEqual(imported);
    expect(brake.rows).toBe(1);
    // Writing the same rows a second time is treated as a runaway write loop.
    for (const version of imported) offer(brake, { ...version, version: version.version + 600 }, 0);
    expect([brake.drain(), brake.rows]).toEqual([[], 401]);
  });

  test("an import in transactions of 1,000 rows is not throttled by false positives", () => {
    const brake = createBrake();
    for (let version = 1; version <= 60; version += 1) {
      const cells = Array.from({ length: 1_000 }, (_, at) => cell(version * 1_000 + at, "a"));
      offer(brake, fullOf(version, cells), 0);
    }
    expect([brake.drain().length, brake.isOn]).toEqual([60, false]);
  });

  test("small versions overtake an import that exceeds its allowance, up to the minimum rate's burst", () => {
    const brake = createBrake({ rowsPerSecondMin: 1, rowsPerSecondMax: 2 });
    for (let version = 1; version <= 20; version += 1) {
      const cells = Array.from({ length: 100 }, (_, at) => cell(version * 100 + at, "a"));
      offer(brake, fullOf(version, cells), 0);
    }
    expect(versionsIn(brake.drain())).not.toContain(20);
    for (let version = 21; version <= 40; version += 1)
      offer(brake, fullOf(version, [cell(version, "a")]), 0);
    expect(versionsIn(brake.drain())).toEqual([21, 22, 23, 24, 25, 26, 27, 28, 29, 30]);
  });

  test("a version of mostly new rows is throttled if one of its rows is delayed", () => {
    const brake = exhausted();
    offer(brake, fullOf(2, [cell(1, "a")]), 0);
    const cells = Array.from({ length: 100 }, (_, at) => cell(2_000 + at, "a"));
    offer(brake, fullOf(3, [...cells, cell(1, "b")]), 0);
    expect(brake.drain()).toEqual([]);
  });

  test("a large version of new rows does not delay later versions", () => {
    const brake = exhausted({ rowsPerSecondMax: 2 });
    const large = { carried: "large", isUrgent: false, isComplete: false, rowsInAll: 500 };
    brake.offer({ ...large, changesets: [fullOf(2, [cell(2_000, "a")])] }, 0);
    offer(brake, fullOf(3, [cell(2_001, "a")]), 0);
    expect(versionsIn(brake.drain())).toEqual([2, 3]);
    brake.offer({ ...large, changesets: [fullOf(4, [cell(2_000, "a")])] }, 0);
    expect([brake.drain(), brake.has(4)]).toEqual([[], false]);
  });

  test("a small version that includes one recently written row is throttled", () => {
    const brake = exhausted();
    offer(brake, fullOf(2, [cell(2_000, "a"), cell(2_000, "b"), cell(1, "a")]), 0);
    expect([brake.drain(), brake.rows]).toEqual([[], 2]);
    // An update must not be released before the version that creates its row.
    offer(brake, fullOf(3, [cell(2_000, "b")]), 0);
    expect(brake.drain()).toEqual([]);
  });

  test("a writer that keeps inserting new rows is throttled after 500 seconds' worth of the rate limit", () => {
    const brake = exhausted({ rowsPerSecondMin: 2, rowsPerSecondMax: 2 });
    for (let at = 0; at < 2_000; at += 1) {
      offer(brake, fullOf(2 + at, [cell(2_000 + at, "a")]), at * 50);
      brake.tick(at * 50);
    }
    // Expect the burst of 1,000 new rows, plus what the token buckets refill during the 100
    // seconds.
    const left = versionsIn(brake.drain());
    expect(left.length).toBeGreaterThan(1_000);
    expect(left.length).toBeLessThan(1_200);
    expect(brake.isOn).toBe(true);
  });
});

describe("Brake limit", () => {
  test("the write rate limit is four times the mean write rate, within its bounds, and does not rise while throttling", () => {
    const brake = createBrake({ rowsPerSecondMin: 10, rowsPerSecondMax: 100 });
    expect(brake.limit).toBe(100);
    brake.tick(0);
    offer(brake, fullOf(1, [cell(1, "a")]), 0);
    offer(brake, fullOf(2, [cell(1, "a")]), 3_600_000);
    expect(brake.limit).toBe(10);
    // Write 5 rows per second for an hour, then 50 per second for another hour.
    let version = 2;
    let atMs = 3_600_000;
    for (; atMs < 7_200_000; atMs += 200) offer(brake, fullOf(++version, [cell(1, "a")]), atMs);
    expect(brake.limit).toBeGreaterThan(18);
    expect(brake.limit).toBeLessThan(22);
    for (; atMs < 10_800_000; atMs += 20) {
      offer(brake, fullOf(++version, [cell(1, "a")]), atMs);
      brake.tick(atMs);
    }
    expect(brake.isOn).toBe(true);
    expect(brake.limit).toBeLessThan(25);
  });

  test("the write rate limit does not apply when throttling is disabled", () => {
    const brake = createBrake({ isEnabled: false });
    for (let version = 1; version <= 5_000; version += 1)
      offer(brake, fullOf(version, [cell(1, "a")]), 0);
    expect(brake.drain()).toHaveLength(5_000);
  });
});

test("property: the versions that the rate limiter releases produce the same rows as all written versions", async () => {
  // Compare the newest change to each column across all versions with the newest across the
  // released versions.
  const write = fc.record({
    key: fc.integer({ min: 0, max: 4 }),
    cid: fc.constantFrom("a", "b", "c"),
    isDelete: fc.boolean(),
    afterMs: fc.integer({ min: 0, max: 300 }),
  });
  const versions = fc.array(fc.array(write, { minLength: 1, maxLength: 4 }), { maxLength: 60 });
  await fc.assert(
    fc.property(versions, (drawn) => {
      const brake = exhausted({ rowsPerSecondMin: 3, rowsPerSecondMax: 3 });
      const causal = new Map<number, number>();
      const columns = new Map<string, number>();
      const all: FullChangeset[] = [];
      let nowMs = 0;
      for (const [at, writes] of drawn.entries()) {
        const changes = writes.slice(0, writes[0]?.isDelete === true ? 1 : 4).map((each, seq) => {
          const present = causal.get(each.key) ?? 0;
          const isDelete = writes[0]?.isDelete === true && present % 2 === 1;
          const cl = isDelete || present % 2 === 0 ? present + 1 : present;
          causal.set(each.key, cl);
          if (isDelete) return { ...deletion(each.key), cl, seq };
          const name = `${each.key} ${each.cid}`;
          columns.set(name, (columns.get(name) ?? 0) + 1);
          return { ...cell(each.key, each.cid), colVersion: columns.get(name) ?? 1, cl, seq };
        });
        const changeset = fullOf(at + 2, changes);
        all.push(changeset);
        nowMs += writes[0]?.afterMs ?? 0;
        brake.tick(nowMs);
        offer(brake, changeset, nowMs, { isUrgent: changes.some(({ cl }) => cl % 2 === 0) });
      }
      brake.flush();
      const released = brake.drain();
      expect(rowsOf(fullsIn(released))).toEqual(rowsOf(all));
      const reported = released.flatMap((each) =>
        each.kind === "version"
          ? [each.changesets[0]!.version]
          : Array.from(
              { length: each.versions.end - each.versions.start + 1 },
              (_, at) => each.versions.start + at,
            ),
      );
      expect(reported.sort((one, other) => one - other)).toEqual(all.map(({ version }) => version));
    }),
    { numRuns: 300 },
  );
});

function createBrake(
  config: Partial<BrakeConfig> = {},
  isDurable: (version: number) => boolean = () => true,
): Brake<string> {
  const stats = { rowsHeld: 0, rowsCoalesced: 0, rowsLeftToSync: 0 };
  const all = { isEnabled: true, rowsPerSecondMin: 1, rowsPerSecondMax: 200, ...config };
  return new Brake(all, { prng: createPrng(1), stats, isDurable });
}

/**
 * Returns a write rate limiter whose burst allowance was used up by version 1, which also wrote the
 * rows with keys below 256.
 */
function exhausted(
  config: Partial<BrakeConfig> = {},
  isDurable?: (version: number) => boolean,
): Brake<string> {
  const brake = createBrake({ rowsPerSecondMin: 1, rowsPerSecondMax: 1, ...config }, isDurable);
  const rows = Math.ceil(10 * brake.limit);
  const cells = Array.from({ length: rows }, (_, key) => cell(1_000 + key, "a"));
  offer(brake, fullOf(1, cells), 0);
  const others = Array.from({ length: 256 }, (_, key) => cell(key, "a"));
  offer(brake, fullOf(1, others), 0);
  brake.drain();
  return brake;
}

function offer(
  brake: Brake<string>,
  changeset: FullChangeset,
  nowMs: number,
  { isUrgent = false }: { isUrgent?: boolean } = {},
): void {
  const carried = `of ${changeset.version}`;
  brake.offer({ changesets: [changeset], carried, isUrgent, isComplete: true }, nowMs);
}

function runUntil(brake: Brake<string>, of: { fromMs: number; untilMs: number }): void {
  for (let nowMs = of.fromMs; nowMs <= of.untilMs; nowMs += 10) brake.tick(nowMs);
}

function fullsIn(released: readonly Released<string>[]): FullChangeset[] {
  return released.flatMap((each) => (each.kind === "version" ? each.changesets : []));
}

function versionsIn(released: readonly Released<string>[]): number[] {
  return fullsIn(released).map(({ version }) => version);
}

function keysIn(released: readonly Released<string>[]): number[] {
  return fullsIn(released).flatMap(({ changes }) => changes.map(({ pk }) => pk[2] ?? 0));
}

/**
 * Returns the rows that result from merging the changesets. The higher causal length (count of a
 * row's inserts and deletes) wins, then the higher column version.
 */
function rowsOf(changesets: readonly FullChangeset[]): Map<string, string> {
  const cells = new Map<string, ColumnChange>();
  const causal = new Map<number, number>();
  for (const change of changesets.flatMap(({ changes }) => changes)) {
    const key = change.pk[2] ?? 0;
    causal.set(key, Math.max(causal.get(key) ?? 0, change.cl));
    const name = `${key} ${change.cid}`;
    const known = cells.get(name);
    const isNewer =
      known === undefined ||
      change.cl > known.cl ||
      (change.cl === known.cl && change.colVersion > known.colVersion);
    if (isNewer) cells.set(name, change);
  }
  const rows = new Map<string, string>();
  for (const [name, change] of [...cells].sort(([one], [other]) => (one < other ? -1 : 1))) {
    const isAlive = causal.get(change.pk[2] ?? 0) === change.cl;
    if (isAlive) rows.set(name, `${change.cl} ${change.colVersion}`);
  }
  return rows;
}

function cell(key: number, cid: string): ColumnChange {
  const pk = Uint8Array.of(1, 9, key & 255, key >> 8);
  return { table: "machines", pk, cid, val: "x", colVersion: 1, seq: 0, cl: 1 };
}

function deletion(key: number): ColumnChange {
  return { ...cell(key, "-1"), val: null, colVersion: 2, cl: 2 };
}

function fullOf(version: number, changes: readonly ColumnChange[]): FullChangeset {
  const numbered = changes.map((change, seq) => ({ ...change, seq }));
  const lastSeq = numbered.length - 1;
  const seqs = { start: 0, end: lastSeq };
  return { kind: "full", actorId: ACTOR_A, version, changes: numbered, seqs, lastSeq, ts: 16n };
}
