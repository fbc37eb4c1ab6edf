import { expect, test } from "vitest";
import { alignColumns } from "./text-table.ts";

test("alignColumns escapes control characters, so that a value cannot break the layout", () => {
  const rows = [
    ["m1\nm2  started", "ams"],
    ["m3", "\u202Esma"],
  ];
  expect(alignColumns(rows)).toEqual(["m1\\nm2  started  ams", "m3               \\u202esma"]);
});
