import { expect, test } from "vitest";
import { ACTOR_A } from "#tests/support/wire-fixtures.ts";
import type { FullChangeset } from "../../types.ts";
import { RecentRows } from "./recent-rows.ts";

test("RecentRows remembers a row, by table and key, for five to ten minutes", () => {
  const rows = new RecentRows(0);
  expect(rows.areMostlyNew([write(1)])).toBe(true);
  rows.add([write(1)]);
  expect(rows.areMostlyNew([write(2), write(1)])).toBe(false);
  expect(rows.areMostlyNew([write(2), write(1, { table: "other" })])).toBe(true);
  expect(rows.advance(299_999)).toBe(true);
  expect(rows.advance(300_000)).toBe(true);
  expect(rows.areMostlyNew([write(1)])).toBe(false);
  expect(rows.advance(599_999)).toBe(true);
  expect(rows.advance(600_000)).toBe(false);
  expect(rows.areMostlyNew([write(1)])).toBe(true);
});

test("a deleted row is treated as new when it is recreated", () => {
  const rows = new RecentRows(0);
  rows.add([write(1, { cl: 2 })]);
  expect(rows.areMostlyNew([write(1, { cl: 3 })])).toBe(true);
});

test("the false positive rate over 100,000 rows is below 3%", () => {
  const rows = new RecentRows(0);
  let mistaken = 0;
  for (let key = 0; key < 100_000; key += 1) {
    const row = [write(key)];
    if (!rows.areMostlyNew(row)) mistaken += 1;
    rows.add(row);
  }
  expect(mistaken).toBeLessThan(3_000);
  expect(mistaken).toBeGreaterThan(0);
});

function write(key: number, { table = "t", cl = 1 } = {}): FullChangeset {
  const pk = Uint8Array.of(1, 0x19, key >> 16, (key >> 8) & 255, key & 255);
  const change = { table, pk, cid: "a", val: "x", colVersion: 1, seq: 0, cl };
  const seqs = { start: 0, end: 0 };
  return {
    kind: "full",
    actorId: ACTOR_A,
    version: 1,
    changes: [change],
    seqs,
    lastSeq: 0,
    ts: 1n,
  };
}
