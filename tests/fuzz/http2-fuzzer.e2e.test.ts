import { afterEach, expect, test } from "vitest";

import { TestStack } from "#proxy/testing/test-stack.ts";
import { roundsOf } from "../support/rounds.ts";
import { Http2Fuzzer } from "./http2-fuzzer.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const CASES = roundsOf("PATINA_HTTP2_CASES", { usual: 150, full: 2_000 });

test("hostile HTTP/2 clients and machines neither see nor disturb another app's traffic, and cost linear work", async () => {
  const fuzzer = await Http2Fuzzer.start(stack);
  for (let index = 0; index < CASES; index += 1) {
    const repeat = `npm run fuzz -- http2 --seed 1 --case ${index}`;
    expect(await fuzzer.check(1, index), repeat).toBe("");
  }
  const { forwarded, served, rejected, resets, servedOverTls } = fuzzer.tally;
  expect(Math.min(forwarded, served, rejected, resets)).toBeGreaterThan(CASES / 30);
  expect(servedOverTls).toBeGreaterThan(0);
});
