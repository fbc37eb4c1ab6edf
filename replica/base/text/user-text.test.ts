import { expect, test } from "vitest";
import { decodeUserText } from "./user-text.ts";

test("decodeUserText decodes UTF-8 and strips a byte order mark", () => {
  expect(decodeUserText(bytes("\uFEFF{}"))).toBe("{}");
  expect(decodeUserText(bytes("Zürich \uFFFD"))).toBe("Zürich \uFFFD");
  expect(decodeUserText(bytes(""))).toBe("");
  expect(decodeUserText(bytes("\n"))).toBe("\n");
});

test("decodeUserText rejects UTF-16 by name, with or without a byte order mark", () => {
  const little = Buffer.from('{"id": 1}', "utf16le");
  const big = Buffer.from(little).swap16();
  for (const file of [
    little,
    big,
    bytes("\uFEFF{}", "utf16le").swap16(),
    bytes("\uFEFF{}", "utf16le"),
    bytes("\uFEFFö", "utf16le"),
  ]) {
    expect(() => decodeUserText(file)).toThrow(
      "the file is encoded as UTF-16 or UTF-32; save it as UTF-8",
    );
  }
});

test("decodeUserText rejects a Latin-1 character with the file's name and the line number", () => {
  expect(() => decodeUserText(bytes("a = 1\n# K\xf6ln\n", "latin1"), "patina.toml")).toThrow(
    "patina.toml: line 2 has a character that is not UTF-8; save the file as UTF-8",
  );
});

function bytes(text: string, encoding?: BufferEncoding): Buffer {
  return Buffer.from(text, encoding);
}
