/**
 * The second half of the seed sweep. It has its own file so that the two halves run in parallel.
 */
import { expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { SITUATIONS } from "./situations.ts";
import { sweepTwelve } from "./sweep-fixture.ts";

test.runIf(IS_FULL)(
  "seeds 151 to 300 with 12 replicas keep their invariants, converge and cover every situation",
  () => {
    const marks = sweepTwelve({ first: 151, last: 300 });
    expect(SITUATIONS.filter((situation) => !marks.has(situation))).toEqual([]);
  },
  900_000,
);
