import { expect, test } from "vitest";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import type { ChangeId } from "../wire/types.ts";
import { ChangeIdSet } from "./change-id-set.ts";

test("ChangeIdSet distinguishes identities on both sides of the limits of its numeric keys", () => {
  const versions = [1, 2, 2 ** 47 - 1, 2 ** 47, 2 ** 49];
  const ranges = [0, 1].flatMap((start) => [1, 2, 63, 64, 65].map((end) => ({ start, end })));
  const ids = [ACTOR_A, ACTOR_B].flatMap((actorId) =>
    ranges.flatMap((seqs): ChangeId[] => [
      { kind: "empty", actorId, versions: seqs },
      ...versions.map((version): ChangeId => ({
        kind: "full",
        actorId,
        version,
        seqs,
        lastSeq: 65,
      })),
    ]),
  );
  const set = new ChangeIdSet();
  for (const id of ids)
    expect([set.has(id), set.add(id), set.add(id)]).toEqual([false, true, false]);
  for (const [deleted, id] of ids.entries()) {
    expect([set.has(id), set.size]).toEqual([true, ids.length - deleted]);
    set.delete(id);
    set.delete(id);
    expect(set.has(id)).toBe(false);
  }
  expect(set.size).toBe(0);
});
