/** Runs a small sample of `npm run fuzz -- tcp`. */
import { expect, test } from "vitest";
import { roundsOf } from "../support/rounds.ts";
import { FirstBytesFuzzer } from "./first-bytes.ts";

const CASES = roundsOf("PATINA_FUZZ_CASES", { usual: 2_000, full: 20_000 });

test("the parsers of the ClientHello and the PostgreSQL preamble handle mutated messages", () => {
  const fuzzer = new FirstBytesFuzzer();
  for (let index = 0; index < CASES; index += 1) {
    const found = fuzzer.check(1, index);
    if (found !== "") expect.fail(`${found}\nnpm run fuzz -- tcp --case ${index}`);
  }
  for (const count of Object.values(fuzzer.tally)) expect(count).toBeGreaterThan(CASES / 50);
});
