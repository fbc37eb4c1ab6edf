import { expect, test } from "vitest";
import { findViolation, type Write } from "./oracle.ts";

const WRITES: Write[] = ["old", null, "new"].map((appId) => ({ hostname: "x", appId }));

test.each([
  [[{ x: "new" }, { x: "new" }], 3, undefined],
  [[{ x: "new" }, {}], 3, "diverged"],
  [[{}, {}], 3, "lost write"],
  [[{ x: "old" }, { x: "old" }], 2, "deleted route stays"],
  [[{}, {}], 2, undefined],
  [[{ x: "new" }, { x: "new" }], 2, undefined],
])(
  "for the routes %j and the first %i writes on some disk, the oracle finds %s",
  (hosts, count, kind) => {
    expect(findViolation(hosts, WRITES, new Set(WRITES.slice(0, count)))?.kind).toBe(kind);
  },
);
