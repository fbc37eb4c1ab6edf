import { expect, test } from "vitest";
import { nextQueryId } from "./query-messages.ts";

test("nextQueryId wraps around to 1, so that every ID fits a 32-bit word and none is 0", () => {
  expect([0, 1, 2 ** 31 - 2, 2 ** 31 - 1].map(nextQueryId)).toEqual([1, 2, 2 ** 31 - 1, 1]);
});
