import { expect, test } from "vitest";
import { wrapText } from "./wrap-text.ts";

test("wrapText breaks lines between words and never splits a long word", () => {
  expect(wrapText("one two three", 7)).toEqual(["one two", "three"]);
  expect(wrapText("a 127.0.0.1:8080 b", 5)).toEqual(["a", "127.0.0.1:8080", "b"]);
  expect(wrapText("as wide as it likes", Infinity)).toEqual(["as wide as it likes"]);
  expect(wrapText("  curl -s", 20)).toEqual(["  curl -s"]);
  expect(wrapText("", 5)).toEqual([""]);
});
