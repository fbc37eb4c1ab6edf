import { afterEach, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { needs } from "../support/peer-tests.ts";
import { Http3Fuzzer } from "./http3-fuzzer.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test(
  "mutated TLS, QUIC and HTTP/3 frames neither crash an edge nor leak its connections",
  needs("aioquic"),
  async () => {
    const fuzzer = await Http3Fuzzer.start(stack);
    for (let index = 0; index < 100; index += 1) {
      const repeat = `npm run fuzz -- http3 --seed 1 --case ${index}`;
      expect(await fuzzer.check(1, index), repeat).toBe("");
    }
    expect(fuzzer.tally["requests"]).toBeGreaterThan(0);
  },
);
