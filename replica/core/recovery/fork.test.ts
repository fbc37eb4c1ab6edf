import { expect, test } from "vitest";
import { unixMsToNtp64 } from "../hlc.ts";
import { findLastCommon } from "./fork.ts";

/** Each list maps a version to its time in seconds. The copy was made at 25, and started again at 50. */
test.each<
  [string, Record<number, number>, Record<number, number>, [sent: number, start: number], number]
>([
  ["withheld writes after a rollback", { 1: 10, 2: 20, 3: 60 }, { 1: 10, 3: 30, 4: 40 }, [2, 2], 2],
  ["withheld writes of an earlier run after it", { 1: 10, 2: 20, 3: 60 }, { 4: 40 }, [2, 3], 2],
  ["withheld writes that the original sent and overwrote", { 1: 10, 2: 20 }, { 3: 30 }, [0, 2], 2],
  ["reused numbers", { 1: 10, 2: 20, 3: 60, 4: 70 }, { 1: 10, 4: 35, 5: 40 }, [4, 2], 2],
  [
    "reused numbers that the peer has in our variant",
    { 2: 20, 3: 60, 4: 70 },
    { 3: 60, 4: 70, 5: 40 },
    [4, 2],
    2,
  ],
  ["a reused number that this copy has overwritten", { 2: 20, 4: 70 }, { 4: 35 }, [4, 2], 2],
  ["a peer without timestamps", { 1: 10, 2: 20, 3: 60 }, {}, [2, 3], 2],
])("findLastCommon finds the fork with %s", (_, ours, theirs, [sentHead, startHead], expected) => {
  const times = timesOf(ours);
  const own = {
    times,
    from: 1,
    head: times.at(-1)?.version ?? 0,
    sentHead,
    confirmedHead: sentHead,
    startHead,
  };
  expect(findLastCommon(own, timesOf(theirs))).toBe(expected);
});

function timesOf(seconds: Record<number, number>) {
  return Object.entries(seconds).map(([version, second]) => ({
    version: Number(version),
    ts: unixMsToNtp64(second * 1_000),
  }));
}
