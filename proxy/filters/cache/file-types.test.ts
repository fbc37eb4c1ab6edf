import { expect, test } from "vitest";
import { isTypeOfExtension } from "./file-types.ts";

test.each([
  ["Text/CSS; charset=utf-8", "css", true],
  ["application/x-javascript", "js", true],
  ["application/font-woff", "woff", true],
  ["image/svg+xml", "svg", true],
  ["application/pdf", "pdf", true],
  ["image/png", "css", false],
  ["application/octet-stream", "js", false],
  ["text/html; a=text/css", "css", false],
  ["text/css,text/html", "css", false],
  ["", "css", false],
])("isTypeOfExtension(%j, %j) returns %s", (type, extension, expected) => {
  expect(isTypeOfExtension(type, extension)).toBe(expected);
});
