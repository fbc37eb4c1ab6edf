import { expect, test } from "vitest";
import { parseObject } from "./setting-values.ts";

test("parseObject reuses its results for the last two long texts only", () => {
  const parse = (id: number) => parseObject(JSON.stringify({ padding: "x".repeat(70_000), id }));
  const [first, second] = [parse(1), parse(2)];
  expect(parse(1)).toBe(first);
  expect(parse(2)).toBe(second);
  expect(parse(3)?.["id"]).toBe(3);
  expect(parse(1)).not.toBe(first);
});
