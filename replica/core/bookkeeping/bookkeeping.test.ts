import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import type { FullChangeset, VersionRange } from "../../types.ts";
import { type BookkeepingChange, Bookkeeping } from "./bookkeeping.ts";

describe("Bookkeeping of complete versions", () => {
  test("recording a version that skips numbers marks the skipped ones as a gap, and returns the gap as a row to insert", () => {
    const bookkeeping = new Bookkeeping();
    expect(bookkeeping.recordComplete(A, one(4))).toEqual({
      actorId: A,
      head: 4,
      gapsDeleted: [],
      gapsInserted: [{ start: 1, end: 3 }],
      partials: [],
    });
    expect(bookkeeping.contains(A, one(4))).toBe(true);
    expect(bookkeeping.contains(A, { start: 3, end: 4 })).toBe(false);
    expect(bookkeeping.contains(A, one(5))).toBe(false);
  });

  test("recordHead() marks all versions up to and including the new highest version as missing", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, one(2));
    expect(bookkeeping.recordHead(A, 5)).toEqual({
      actorId: A,
      head: 5,
      gapsDeleted: [],
      gapsInserted: [{ start: 3, end: 5 }],
      partials: [],
    });
    expect(bookkeeping.recordHead(A, 4)).toMatchObject({ head: null, gapsInserted: [] });
    expect(bookkeeping.head(A)).toBe(5);
  });

  test("receiving the middle of a range of missing versions splits its row in two and does not change the highest version", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, one(10));
    expect(bookkeeping.recordEmpty(A, { start: 4, end: 5 })).toMatchObject({
      head: null,
      gapsDeleted: [{ start: 1, end: 9 }],
      gapsInserted: [
        { start: 1, end: 3 },
        { start: 6, end: 9 },
      ],
    });
  });

  test("a range of overwritten (Empty) versions that spans the highest known version fills the gaps below it and raises it", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, one(3));
    bookkeeping.recordEmpty(A, { start: 2, end: 6 });
    expect(bookkeeping.syncState(B)).toMatchObject({
      heads: new Map([[A, 6]]),
      need: new Map([[A, [one(1)]]]),
    });
  });

  test("an unknown actor has no versions, and its highest version is 0", () => {
    const bookkeeping = new Bookkeeping();
    expect(bookkeeping.head(A)).toBe(0);
    expect(bookkeeping.contains(A, one(1))).toBe(false);
  });
});

describe("Bookkeeping of partial versions", () => {
  test("a chunk marks its version as partially received, which is neither missing nor complete", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordPartial(chunk(2, [0, 3], 9));
    expect(bookkeeping.contains(A, one(2))).toBe(false);
    expect(bookkeeping.partial(A, 2)?.seqs).toEqual([{ start: 0, end: 3 }]);
    expect(bookkeeping.syncState(B)).toEqual({
      actorId: B,
      heads: new Map([[A, 2]]),
      need: new Map([[A, [one(1)]]]),
      partialNeed: new Map([[A, new Map([[2, [{ start: 4, end: 9 }]]])]]),
      lastClearedTs: null,
    });
  });

  test("a partially received version keeps the last sequence number and the timestamp of its first chunk", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordPartial(chunk(1, [0, 3], 9));
    bookkeeping.recordPartial({ ...chunk(1, [4, 5], 7), ts: 99n });
    expect(bookkeeping.partial(A, 1)).toMatchObject({ lastSeq: 9, ts: 1n });
  });

  test("the chunk that covers the last missing sequence numbers completes the version", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordPartial(chunk(1, [0, 3], 9));
    expect(bookkeeping.classify(chunk(1, [5, 9], 9))).toBe("partial");
    expect(bookkeeping.classify(chunk(1, [4, 9], 9))).toBe("completes");
    expect(bookkeeping.classify(chunk(1, [4, 12], 12))).toBe("completes");
  });

  test("a complete changeset completes a partially received version even if its last sequence number is smaller", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordPartial(chunk(1, [0, 3], 9));
    expect(bookkeeping.classify(chunk(1, [0, 2], 2))).toBe("complete");
    expect(bookkeeping.recordComplete(A, one(1)).partials).toMatchObject([
      { version: 1, isClosed: true, seqsDeleted: [{ start: 0, end: 3 }] },
    ]);
    expect(bookkeeping.contains(A, one(1))).toBe(true);
  });

  test("a changeset that reports versions as overwritten (Empty) discards the partial state of every version in its range", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordPartial(chunk(2, [0, 3], 9));
    bookkeeping.recordPartial(chunk(5, [0, 3], 9));
    const change = bookkeeping.recordEmpty(A, { start: 1, end: 4 });
    expect(change.partials.map((partial) => partial.version)).toEqual([2]);
    expect(bookkeeping.partial(A, 5)).toBeDefined();
  });

  test("recordPartial() ignores a chunk of a version that is already complete", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, one(1));
    expect(bookkeeping.recordPartial(chunk(1, [0, 3], 9)).partials).toEqual([]);
    expect(bookkeeping.partial(A, 1)).toBeUndefined();
  });
});

describe("Bookkeeping.classify", () => {
  test.each([
    ["a new single-chunk version is complete", chunk(3, [0, 0], 0), "complete"],
    ["a version that is already recorded is known", chunk(1, [0, 0], 0), "known"],
    ["a chunk of a version that is already recorded is known", chunk(1, [0, 3], 9), "known"],
    ["a chunk whose seqs are already buffered is known", chunk(2, [1, 2], 9), "known"],
    ["a reversed seq range is invalid", chunk(3, [2, 1], 9), "invalid"],
    ["version 0 is invalid", chunk(0, [0, 0], 0), "invalid"],
    [
      "a single chunk that extends past its lastSeq completes the version",
      chunk(4, [0, 12], 9),
      "completes",
    ],
  ] as const)("%s", (_claim, changeset, expected) => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, one(1));
    bookkeeping.recordPartial(chunk(2, [0, 3], 9));
    expect(bookkeeping.classify(changeset)).toBe(expected);
  });

  test("a version's completeness depends on its chunks' sequence ranges, even if the chunks contain no changes", () => {
    const bookkeeping = new Bookkeeping();
    const rowless = { ...GAPPED, changes: [] };
    expect(bookkeeping.classify({ ...rowless, seqs: { start: 0, end: 9 } })).toBe("complete");
    bookkeeping.recordPartial({ ...rowless, seqs: { start: 0, end: 4 } });
    expect(bookkeeping.classify({ ...rowless, seqs: { start: 6, end: 9 } })).toBe("partial");
    expect(bookkeeping.classify({ ...rowless, seqs: { start: 5, end: 9 } })).toBe("completes");
  });

  test("a changeset that reports versions as overwritten (Empty) is known only if all its versions are known", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, { start: 1, end: 3 });
    const empty = (start: number, end: number) =>
      bookkeeping.classify({ kind: "empty", actorId: A, versions: { start, end }, ts: null });
    expect(empty(1, 3)).toBe("known");
    expect(empty(1, 4)).toBe("complete");
    expect(empty(2, 1)).toBe("invalid");
  });
});

const GAPPED = {
  kind: "full",
  actorId: "aaaaaaaa-0000-4000-8000-000000000000",
  version: 1,
  lastSeq: 9,
  ts: 16n,
} as const;

describe("Bookkeeping transactions", () => {
  test("commit() returns only the net row changes of many records", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.recordComplete(A, one(101));
    bookkeeping.begin();
    for (let version = 100; version > 50; version -= 1) bookkeeping.recordComplete(A, one(version));
    expect(bookkeeping.commit()).toEqual([
      {
        actorId: A,
        head: null,
        gapsDeleted: [{ start: 1, end: 100 }],
        gapsInserted: [{ start: 1, end: 50 }],
        partials: [],
      },
    ]);
  });

  test("a version that is first partially received and then completed in one transaction is reported as completed", () => {
    const bookkeeping = new Bookkeeping();
    bookkeeping.begin();
    bookkeeping.recordPartial(chunk(1, [0, 3], 9));
    bookkeeping.recordComplete(A, one(1));
    expect(bookkeeping.commit()[0]?.partials).toMatchObject([
      { version: 1, isClosed: true, seqsDeleted: [], seqsInserted: [] },
    ]);
  });

  test("rollback() restores the previous state, and committed changes reproduce the state as rows", async () => {
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.boolean(), fc.array(record))), (transactions) => {
        const bookkeeping = new Bookkeeping();
        const stored = new StoredRows();
        for (const [isCommitted, records] of transactions) {
          const before = bookkeeping.snapshot();
          bookkeeping.begin();
          for (const each of records) perform(bookkeeping, each);
          if (isCommitted) for (const change of bookkeeping.commit()) stored.store(change);
          else {
            bookkeeping.rollback();
            expect(bookkeeping.snapshot()).toEqual(before);
          }
          expect(stored.partials()).toEqual(partialsOf(bookkeeping));
          expect(stored.gaps()).toEqual(bookkeeping.syncState(B).need.get(A) ?? []);
          expect(stored.head).toBe(bookkeeping.head(A));
        }
      }),
    );
  });

  test("changes returned outside a transaction also reproduce the state as rows", async () => {
    await fc.assert(
      fc.property(fc.array(record), (records) => {
        const bookkeeping = new Bookkeeping();
        const stored = new StoredRows();
        for (const each of records) stored.store(perform(bookkeeping, each));
        expect(stored.gaps()).toEqual(bookkeeping.syncState(B).need.get(A) ?? []);
        expect(stored.partials()).toEqual(partialsOf(bookkeeping));
      }),
    );
  });
});

test("every version up to the highest known one is exactly one of complete, missing or partially received", async () => {
  await fc.assert(
    fc.property(fc.array(record), (records) => {
      const bookkeeping = new Bookkeeping();
      const closed = new Set<number>();
      for (const each of records) {
        perform(bookkeeping, each);
        if (each.kind === "complete") for (const version of integers(each)) closed.add(version);
      }
      const lacking = integers({ start: 1, end: bookkeeping.head(A) }).filter(
        (at) => !closed.has(at),
      );
      expect(bookkeeping.lackingVersions(A)).toBe(lacking.length);
      for (let version = 1; version <= bookkeeping.head(A); version += 1) {
        const isPartial = bookkeeping.partial(A, version) !== undefined;
        expect(bookkeeping.contains(A, one(version))).toBe(closed.has(version));
        if (isPartial) expect(closed.has(version)).toBe(false);
      }
    }),
  );
});

test("the final state does not depend on the order in which versions are recorded", async () => {
  await fc.assert(
    fc.property(fc.array(completeRecord), (records) => {
      const forward = new Bookkeeping();
      const backward = new Bookkeeping();
      for (const each of records) perform(forward, each);
      for (const each of records.toReversed()) perform(backward, each);
      expect(backward.snapshot()).toEqual(forward.snapshot());
    }),
  );
});

test("a copy of the bookkeeping that missed a result from the store recovers when the store later reports the changes as known", () => {
  const mirror = new Bookkeeping();
  mirror.follow({ kind: "buffered", changeset: chunk(1, [0, 3], 9) });
  // The copy of the bookkeeping missed the result that applied the second chunk, and both chunks
  // arrive again.
  mirror.follow({ kind: "known", changeset: chunk(1, [0, 3], 9) });
  expect(mirror.isLacking()).toBe(true);
  mirror.follow({ kind: "known", changeset: chunk(1, [4, 9], 9) });
  expect(mirror.isLacking()).toBe(false);
  expect(mirror.contains(A, one(1))).toBe(true);
});

test("follow() records buffered and applied changesets and ignores rejected ones", () => {
  const mirror = new Bookkeeping();
  const part = chunk(2, [0, 3], 9);
  mirror.follow({ kind: "buffered", changeset: part });
  mirror.follow({ kind: "applied", changeset: chunk(1, [0, 0], 0), rowsChanged: 1 });
  mirror.follow({ kind: "refused", changeset: chunk(9, [0, 0], 0), reason: "unknown table" });
  mirror.follow({ kind: "known", changeset: part });
  expect(mirror.head(A)).toBe(2);
  mirror.follow({ kind: "applied", changeset: chunk(2, [4, 9], 9), rowsChanged: 1 });
  expect(mirror.contains(A, { start: 1, end: 2 })).toBe(true);
});

const A = "aaaaaaaa-0000-4000-8000-000000000000";
const B = "bbbbbbbb-0000-4000-8000-000000000000";

type Recorded =
  | { kind: "complete"; start: number; end: number }
  | { kind: "partial"; version: number; seqs: [number, number] };

const completeRecord = fc
  .tuple(fc.integer({ min: 1, max: 20 }), fc.nat({ max: 4 }))
  .map(([start, width]): Recorded => ({ kind: "complete", start, end: start + width }));
const partialRecord = fc
  .tuple(fc.integer({ min: 1, max: 20 }), fc.nat({ max: 9 }), fc.nat({ max: 3 }))
  .map(([version, start, width]): Recorded => ({
    kind: "partial",
    version,
    seqs: [start, start + width],
  }));
const record = fc.oneof(completeRecord, partialRecord);

function perform(bookkeeping: Bookkeeping, each: Recorded): BookkeepingChange {
  if (each.kind === "complete") return bookkeeping.recordComplete(A, each);
  return bookkeeping.recordPartial(chunk(each.version, each.seqs, 15));
}

/**
 * Models the store's bookkeeping tables, with one row per range of missing versions and per
 * received sequence range.
 */
class StoredRows {
  head = 0;
  readonly #gapEnds = new Map<number, number>();
  readonly #seqEnds = new Map<number, Map<number, number>>();

  store(change: BookkeepingChange): void {
    this.head = change.head ?? this.head;
    for (const row of change.gapsDeleted) this.#gapEnds.delete(row.start);
    for (const row of change.gapsInserted) this.#gapEnds.set(row.start, row.end);
    for (const partial of change.partials) {
      const rows = this.#seqEnds.get(partial.version) ?? new Map<number, number>();
      for (const row of partial.seqsDeleted) rows.delete(row.start);
      for (const row of partial.seqsInserted) rows.set(row.start, row.end);
      if (partial.isClosed) expect(rows.size).toBe(0);
      if (rows.size === 0) this.#seqEnds.delete(partial.version);
      else this.#seqEnds.set(partial.version, rows);
    }
  }

  gaps(): VersionRange[] {
    return sorted(this.#gapEnds);
  }

  partials(): Map<number, VersionRange[]> {
    const versions = [...this.#seqEnds].sort(([a], [b]) => a - b);
    return new Map(versions.map(([version, rows]) => [version, sorted(rows)]));
  }
}

function partialsOf(bookkeeping: Bookkeeping): Map<number, readonly VersionRange[]> {
  const partials = [...(bookkeeping.snapshot().get(A)?.partials ?? [])].sort(([a], [b]) => a - b);
  return new Map(partials.map(([version, partial]) => [version, partial.seqs]));
}

function sorted(endByStart: Map<number, number>): VersionRange[] {
  return [...endByStart].sort(([a], [b]) => a - b).map(([start, end]) => ({ start, end }));
}

function integers({ start, end }: VersionRange): number[] {
  return Array.from({ length: end - start + 1 }, (_, at) => start + at);
}

function one(version: number): VersionRange {
  return { start: version, end: version };
}

function chunk(version: number, seqs: readonly [number, number], lastSeq: number): FullChangeset {
  const [start, end] = seqs;
  return { kind: "full", actorId: A, version, changes: [], seqs: { start, end }, lastSeq, ts: 1n };
}
