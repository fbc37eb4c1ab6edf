import { expect, test } from "vitest";
import { foldColumns } from "./listing.ts";

test("foldColumns moves values that do not fit to an indented line, and keeps IDs whole", () => {
  const id = "0a1b2c3d-0000-4000-8000-0123456789ab";
  const rows = [
    ["  here", "", "head 7", id],
    ["  192.0.2.1:8787", "alive", "head 12", id, "ams-1 (ams)"],
    ["  short", "down"],
  ];
  expect(foldColumns(rows, 60)).toEqual([
    "  here                   head 7",
    `      ${id}`,
    "  192.0.2.1:8787  alive  head 12",
    `      ${id}  ams-1 (ams)`,
    "  short           down",
  ]);
});

test("foldColumns splits a value that is wider than a line without losing any of it", () => {
  const rows = [["x".repeat(200), "a few words ".repeat(20), "end"]];
  const lines = foldColumns(rows, 80);
  expect(lines.filter((line) => line.length > 80)).toEqual([]);
  expect(lines.join("").replaceAll(" ", "")).toBe(rows.flat().join("").replaceAll(" ", ""));
});
