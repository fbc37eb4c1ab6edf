import { expect, test } from "vitest";
import type { CollectionReport } from "#replica/admin/admin-views.ts";
import { collectionText, removedText } from "./collection-status.ts";

const OFF: CollectionReport = {
  state: "off",
  retentionMs: 604_800_000,
  epoch: 0,
  blockers: [],
  tombstones: 12,
  purged: 0,
  dropped: 0,
  unresolved: 0,
  unresolvedRows: [],
};
const OLD = { actorId: "a", address: "10.0.0.7:8787", reason: "unsupported" } as const;

test("the status suggests the command only when tombstones have accumulated and nothing blocks it", () => {
  const suggests = (changes: Partial<CollectionReport>): boolean =>
    collectionText({ ...OFF, ...changes }, new Map())
      .join()
      .includes("patina collect enable");
  expect(suggests({})).toBe(false);
  expect(suggests({ tombstones: 50_000 })).toBe(true);
  expect(suggests({ tombstones: 50_000, blockers: [OLD] })).toBe(false);
  expect(suggests({ tombstones: 50_000, state: "on", epoch: 3 })).toBe(false);
});

test("the status names at most five members that block collection or are rejected", () => {
  const names = new Map([["a", "worker-7 (ams)"]]);
  const blockers = Array.from({ length: 7 }, () => OLD);
  const lines = collectionText({ ...OFF, state: "waiting", blockers }, names);
  expect(lines[1]).toMatch(
    /^BLOCKED {2}10\.0\.0\.7:8787 worker-7 \(ams\) runs Corrosion or an unsupported Patina/,
  );
  expect(lines.slice(6)).toEqual(["BLOCKED  2 more members; see patina status --json"]);
  expect(collectionText({ ...OFF, state: "on", epoch: 1, blockers: [OLD] }, names)).toEqual([
    "collect  about 12 tombstones; collected automatically after 7 days",
    expect.stringMatching(/^REJECTED 10\.0\.0\.7/),
  ]);
});

test("the status prints an unreached bootstrap address without a host name", () => {
  const blockers = [{ ...OLD, actorId: "", reason: "unreached" } as const];
  const lines = collectionText({ ...OFF, state: "waiting", blockers }, new Map([["", "other"]]));
  expect(lines[1]).toMatch(/^BLOCKED {2}10\.0\.0\.7:8787 is in gossip\.bootstrap/);
});

test("the status names unresolved rows, and stops highlighting removals after a day", () => {
  const report = { ...OFF, unresolved: 3, unresolvedRows: ["apps shop"] };
  expect(collectionText(report, new Map()).slice(1)).toEqual([
    expect.stringMatching(/^DIFFERS {2}3 rows differ/),
    "         apps shop",
    "         and 2 more",
  ]);
  const removed = { rows: 2, lastAtMs: 1, isRecent: true, isTruncated: false };
  expect(removedText(removed)[0]).toMatch(/^REMOVED {2}2 rows/);
  expect(removedText({ ...removed, isRecent: false })[0]).toMatch(/^removed {2}2 rows/);
  expect(removedText({ ...removed, rows: 0 })).toEqual([]);
});
