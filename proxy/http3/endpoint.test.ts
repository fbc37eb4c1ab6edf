import { expect, test } from "vitest";
import { sendLimitMaxOf } from "./endpoint.ts";

test.each([
  [100, 262_140],
  [2_000, 800_000],
  [20_000, 4_194_304],
  [0, 4_194_304],
])("at a round-trip time of %i microseconds, a stream may retain %i bytes", (micros, bytes) => {
  expect(sendLimitMaxOf(micros)).toBe(bytes);
});
