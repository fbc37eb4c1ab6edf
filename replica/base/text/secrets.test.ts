import { expect, test } from "vitest";
import { quotableValue } from "./secrets.ts";

test.each([
  ["^/(?=api)", "^/(?=api)"],
  ["(?<=a)b", "(?<=a)b"],
  ["/(?=a)?key=hunter2", "/(?=a)?[secret]"],
  ["/a(?key=hunter2", "/a(?[secret]"],
  ["/a?P=hunter2", "/a?[secret]"],
])("quotableValue hides a query but no lookaround in %s", (value, quoted) => {
  expect(quotableValue(value, ["path_regex"])).toBe(quoted);
});
