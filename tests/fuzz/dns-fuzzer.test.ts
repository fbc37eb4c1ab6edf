import { expect, test } from "vitest";
import { roundsOf } from "../support/rounds.ts";
import { DnsFuzzer } from "./dns-fuzzer.ts";

test("mutated DNS queries are dropped or get a valid response that reveals no other tenant", () => {
  const fuzzer = new DnsFuzzer();
  const length = roundsOf("PATINA_FUZZ_CASES", { usual: 3_000, full: 30_000 });
  expect(Array.from({ length }, (_, index) => fuzzer.check(1, index)).filter(Boolean)).toEqual([]);
  const outcomes = ["dropped", "NOERROR", "NXDOMAIN", "FORMERR", "NOTIMP", "REFUSED"];
  expect(Object.keys(fuzzer.tally)).toEqual(expect.arrayContaining(outcomes));
});
