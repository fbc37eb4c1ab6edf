import { expect, test } from "vitest";
import { ACTOR_A } from "#tests/support/wire-fixtures.ts";
import { Quarantine } from "./quarantine.ts";

test("a version stays quarantined until a call of hold() omits it, and changesets without changes (Empty) are never quarantined", () => {
  const quarantine = new Quarantine();
  quarantine.hold([{ actorId: ACTOR_A, version: 5 }]);
  expect([4, 5].map((version) => quarantine.holds(changeset(version)))).toEqual([false, true]);
  const versions = { start: 1, end: 9 };
  expect(quarantine.holds({ kind: "empty", actorId: ACTOR_A, versions, ts: null })).toBe(false);
  quarantine.hold([]);
  expect(quarantine.holds(changeset(5))).toBe(false);
});

function changeset(version: number) {
  const seqs = { start: 0, end: 0 };
  const of = { actorId: ACTOR_A, version, changes: [], seqs, lastSeq: 0, ts: 0n };
  return { kind: "full", ...of } as const;
}
