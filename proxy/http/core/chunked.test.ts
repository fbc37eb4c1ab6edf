import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import { bytesOf, textOf } from "./bytes.ts";
import { ChunkEdits, type ByteSink } from "./chunk-edits.ts";
import { ChunkScanner } from "./chunked.ts";

describe("ChunkScanner in strict mode", () => {
  test.each([
    ["no size", "\r\n", "BODY_CHUNK_SIZE"],
    ["a signed size", "-1\r\n", "BODY_CHUNK_SIZE"],
    ["a prefixed size", "0x1\r\n", "BODY_CHUNK_SIZE"],
    ["a space before the size", " 1\r\n", "BODY_CHUNK_SIZE"],
    ["a space after the size", "1 \r\n", "BODY_CHUNK_SIZE"],
    ["a size above 2^52", "10000000000000000\r\n", "BODY_CHUNK_SIZE"],
    ["a bare LF after the size", "1\nx", "BODY_CHUNK_SIZE"],
    ["a bare CR after the size", "1\rx", "BODY_CHUNK_SIZE"],
    ["a bare LF in an extension", "1;a\nx", "BODY_CHUNK_EXTENSION"],
    ["data longer than its size", "1\r\nxy\r\n", "BODY_CHUNK_END"],
    ["data without its CRLF", "1\r\nx0\r\n\r\n", "BODY_CHUNK_END"],
    ["a bare LF after data", "1\r\nx\n0\r\n\r\n", "BODY_CHUNK_END"],
    ["a bare LF at the end", "0\r\n\n", "BODY_TRAILER"],
    ["a folded trailer", "0\r\nA: b\r\n c\r\n\r\n", "BODY_TRAILER"],
    ["a space before a trailer's colon", "0\r\nA : b\r\n\r\n", "BODY_TRAILER"],
    ["a framing name in a trailer", "0\r\nContent-Length: 1\r\n\r\n", "BODY_TRAILER"],
    ["a Host in a trailer", "0\r\nhOST: a\r\n\r\n", "BODY_TRAILER"],
    [
      "a forwarded user name in a trailer",
      "0\r\nX-Forwarded-Authenticated-User: a\r\n\r\n",
      "BODY_TRAILER",
    ],
    ["long extensions", `1;${"a".repeat(200)}\r\n`, "BODY_OVERHEAD"],
    ["many short extensions", "1;aaaaaaaaaaaaaaa\r\nx\r\n".repeat(10), "BODY_OVERHEAD"],
    ["long trailers", `0\r\n${"A: aaaaaaaa\r\n".repeat(30)}`, "BODY_OVERHEAD"],
  ])("rejects %s", (_name, text, code) => {
    const scanner = new ChunkScanner(100);
    expect(scanner.scan(bytesOf(text), 0, text.length)).toBe(-1);
    expect(scanner.refusal).toBe(code);
  });
});

test("ChunkScanner reports the chunk data and stops at the end of the body", () => {
  const text = "4;a=b\r\nWiki\r\n005\r\npedia\r\n0\r\nX-A: 1\r\n\r\nGET /";
  const scanner = new ChunkScanner(100);
  let data = "";
  scanner.onData = (start, end) => (data += text.slice(start, end));
  expect(scanner.scan(bytesOf(text), 0, text.length)).toBe(text.length - 5);
  expect(scanner.isComplete).toBe(true);
  expect(data).toBe("Wikipedia");
});

describe("ChunkScanner in the lenient mode that repairs machines' responses", () => {
  test.each([
    ["whitespace after a size", "5   \r\nhello\r\n0 \t\r\n\r\n", "5\r\nhello\r\n0\r\n\r\n"],
    ["whitespace before a size", "   5\r\nhello\r\n   0\r\n\r\n", "5\r\nhello\r\n0\r\n\r\n"],
    [
      "whitespace before an extension",
      "5 ;a=b c\r\nhello\r\n0\r\n\r\n",
      "5;a=b c\r\nhello\r\n0\r\n\r\n",
    ],
    [
      "a size padded to sixteen digits",
      `${"0".repeat(15)}5\r\nhello\r\n0\r\n\r\n`,
      "00005\r\nhello\r\n0\r\n\r\n",
    ],
    ["bare LF line endings", "5\nh\nl\no\n0\nA: b\n\n", "5\r\nh\nl\no\r\n0\r\nA: b\r\n\r\n"],
  ])("accepts %s and forwards the body in strict form", (_name, text, expected) => {
    const bytes = bytesOf(text);
    for (let cut = 0; cut <= text.length; cut += 1) {
      const edits = new ChunkEdits();
      const scanner = new ChunkScanner(100, edits);
      let out = "";
      const sink: ByteSink = {
        put: (source, start, end) => void (out += textOf(source, start, end)),
        all: (source) => void (out += textOf(source, 0, source.length)),
      };
      for (const [start, end] of [
        [0, cut],
        [cut, text.length],
      ] as const) {
        expect(scanner.scan(bytes, start, end)).toBe(end);
        edits.copy(sink, bytes, { start, end });
      }
      expect(scanner.isComplete).toBe(true);
      expect(out).toBe(expected);
    }
  });

  test("accepts a large chunk size that is padded to sixteen digits", () => {
    const size = bytesOf("0000000fffffffff\r\n");
    expect(new ChunkScanner(100, new ChunkEdits()).scan(size, 0, size.length)).toBe(size.length);
  });

  test.each([
    ["two sizes", "1 2\r\n", "BODY_CHUNK_SIZE"],
    ["a line of only spaces", " ".repeat(40), "BODY_CHUNK_SIZE"],
    ["no size", " \r\n", "BODY_CHUNK_SIZE"],
    ["an LF in an extension, which parsers disagree about", "1;a\nx", "BODY_CHUNK_EXTENSION"],
    ["a bare CR", "1\rx", "BODY_CHUNK_SIZE"],
    ["data longer than its size", "1\r\nxy\r\n", "BODY_CHUNK_END"],
  ])("rejects %s", (_name, text, code) => {
    const scanner = new ChunkScanner(100, new ChunkEdits());
    expect(scanner.scan(bytesOf(text), 0, text.length)).toBe(-1);
    expect(scanner.refusal).toBe(code);
  });
});

test("ChunkScanner never throws, and its result does not depend on how the input is split", async () => {
  const pieces = fc.array(
    fc.constantFrom(
      "0\r\n",
      "3\r\nabc\r\n",
      "\r\n",
      "A: b\r\n",
      "a",
      ";x=y",
      "1",
      "\r",
      "\n",
      "\0",
    ),
    { maxLength: 20 },
  );
  await fc.assert(
    fc.property(pieces, fc.array(fc.nat(9)), (parts, cuts) => {
      const text = parts.join("");
      const bytes = bytesOf(text);
      const whole = new ChunkScanner(50);
      const stop = whole.scan(bytes, 0, bytes.length);
      const cut = new ChunkScanner(50);
      let at = 0;
      for (const length of [...cuts, bytes.length]) {
        const end = Math.min(bytes.length, at + length);
        const next = cut.scan(bytes, at, end);
        at = next;
        if (next < end) break;
      }
      expect(at).toBe(stop);
      expect(cut.isComplete).toBe(whole.isComplete);
      if (stop < 0) expect(cut.refusal).toBe(whole.refusal);
    }),
    { numRuns: 3000 },
  );
});
