import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import { bytesOf, textOf } from "./bytes.ts";
import { DONE } from "./header-lines.ts";
import { ResponseHead } from "./response-head.ts";
import { repairResponseHead } from "./response-repair.ts";

const LIMITS = { headBytesMax: 4_000, targetBytesMax: 64, headerLinesMax: 20 };
const OK = "HTTP/1.1 200 OK\r\n";

describe("repairResponseHead with unambiguous input", () => {
  test.each([
    ["lines that end in a bare LF", "HTTP/1.1 200 OK\nA: b\n\n", `${OK}A: b`],
    ["lines that end in CR CR LF", "HTTP/1.1 200 OK\r\r\nA: b\r\r\n\r\r\n", `${OK}A: b`],
    ["a protocol in lower case", "http/1.1 200 OK\r\n\r\n", OK],
    ["extra whitespace in the status line", "HTTP/1.1 \t 200   OK\r\n\r\n", OK],
    ["a missing space before the reason", "HTTP/1.0 200OK\r\n\r\n", "HTTP/1.0 200 OK\r\n"],
    ["an IIS substatus", "HTTP/1.1 403.1 No\r\n\r\n", "HTTP/1.1 403 .1 No\r\n"],
    ["a later minor version", "HTTP/1.2 200 OK\r\n\r\n", OK],
    ["an HTTP/2 version in a text status line", "HTTP/2 200 OK\r\n\r\n", OK],
    [
      "a SHOUTcast status line",
      "ICY 200 OK\r\nicy-name: x\r\n\r\n",
      "HTTP/1.0 200 OK\r\nicy-name: x",
    ],
    ["a control character in the reason", "HTTP/1.1 200 O\x07K\r\n\r\n", "HTTP/1.1 200 O K\r\n"],
    ["a space before the colon", `${OK}A : b\r\n\r\n`, `${OK}A: b`],
    ["a folded line", `${OK}A: b\r\n\t c\r\n \r\nD: e\r\n\r\n`, `${OK}A: b c\r\nD: e`],
    ["a continuation line before the first header", `${OK} A: b\r\nC: d\r\n\r\n`, `${OK}C: d`],
    ["control characters in a value", `${OK}A: b\x01\x1b[0m\x7f\r\n\r\n`, `${OK}A: b  [0m `],
    [
      "a value that ends in the UTF-8 byte 0xa0, without trimming it",
      `${OK}A : \xc3\xa0\r\n\r\n`,
      `${OK}A: \xc3\xa0`,
    ],
    ["a second status line", `${OK}${OK}A: b\r\n\r\n`, `${OK}A: b`],
    ["lines without a name", `${OK}: b\r\nhello\r\nA B: c\r\nD: e\r\n\r\n`, `${OK}D: e`],
    [
      "a repeated Content-Length with equal values",
      `${OK}Content-Length: 5, 5\r\ncontent-length : 5\r\n\r\n`,
      `${OK}Content-Length: 5`,
    ],
    [
      "Content-Length together with chunked, which wins",
      `${OK}Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n`,
      `${OK}Transfer-Encoding: chunked`,
    ],
    [
      "a repeated chunked coding",
      `${OK}Transfer-Encoding: chunked\r\nTransfer-Encoding: Chunked\r\n\r\n`,
      `${OK}Transfer-Encoding: chunked`,
    ],
    [
      "a chunked body in HTTP/1.0",
      "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
      `${OK}Transfer-Encoding: chunked`,
    ],
    [
      "the obsolete identity coding",
      `${OK}Transfer-Encoding: identity\r\nContent-Length: 5\r\n\r\n`,
      `${OK}Content-Length: 5`,
    ],
  ])("repairs %s", (_name, text, expected) => {
    const repair = repairResponseHead(bytesOf(`${text}body\r\n\r\n`));
    if (repair === null || typeof repair === "string") throw new Error(`refused: ${repair}`);
    const { head, length } = repair;
    expect(length).toBe(text.length);
    expect(textOf(head, 0, head.length)).toBe(`${expected.replace(/\r\n$/, "")}\r\n\r\n`);
  });
});

describe("repairResponseHead with ambiguous input", () => {
  test.each([
    ["NUL", `${OK}A: b\0c\r\n`, "HEAD_VALUE"],
    ["a CR inside a line", `${OK}A: b\rSet-Cookie: c`, "HEAD_BARE_CR"],
    [
      "two different lengths",
      `${OK}Content-Length: 5\r\nContent-Length: 6\r\n\r\n`,
      "FRAMING_LENGTH",
    ],
    [
      "two different lengths together with chunked",
      `${OK}Content-Length: 5, 6\r\nTransfer-Encoding: chunked\r\n\r\n`,
      "FRAMING_LENGTH",
    ],
    ["a length with a sign", `${OK}Content-Length: +5\r\n\r\n`, "FRAMING_LENGTH"],
    ["a length with a control character", `${OK}Content-Length: 5\x0b\r\n\r\n`, "FRAMING_LENGTH"],
    ["a folded length", `${OK}Content-Length: 5\r\n 6\r\n\r\n`, "HEAD_FOLDED"],
    [
      "an unsupported coding",
      `${OK}Transfer-Encoding: gzip, chunked\r\n\r\n`,
      "FRAMING_CODING_UNKNOWN",
    ],
    [
      "chunked together with identity",
      `${OK}Transfer-Encoding: chunked, identity\r\n\r\n`,
      "FRAMING_CODING_UNKNOWN",
    ],
    ["a tab after the coding", `${OK}Transfer-Encoding: chunked\t\r\n\r\n`, "FRAMING_CODING"],
    ["a name that resembles Content-Length", `${OK}Content Length: 5\r\n\r\n`, "HEAD_NAME"],
    [
      "a name that resembles Transfer-Encoding",
      `${OK}Transfer\xadEncoding: chunked\r\n\r\n`,
      "HEAD_NAME",
    ],
    ["a status of four digits", "HTTP/1.1 2000 OK\r\n\r\n", "STATUS_LINE"],
    ["a status below 100", "HTTP/1.1 099 OK\r\n\r\n", "STATUS_LINE"],
  ])("rejects %s", (_name, text, code) => {
    expect(repairResponseHead(bytesOf(text))).toBe(code);
  });
});

test("every repaired head passes the strict parser, and an incomplete head returns null", async () => {
  const words = [
    "\n",
    "\r\n",
    "\r\r\n",
    " ",
    "\t",
    ":",
    "A",
    "A: b",
    "Content-Length: 1",
    "chunked",
  ];
  const others = ["Transfer-Encoding: ", "\x01", "\xa0", "\xff", ",", "1", "HTTP/1.1 200 OK"];
  const texts = fc.array(fc.constantFrom(...words, ...others), { maxLength: 14 });
  let repairedCount = 0;
  await fc.assert(
    fc.property(texts, (pieces) => {
      const text = `http/1.1 200\n${pieces.join("")}`;
      const repair = repairResponseHead(bytesOf(`${text}\n\n`));
      if (repair === null || typeof repair === "string") return;
      repairedCount += 1;
      const head = new ResponseHead(LIMITS);
      expect(head.parse(repair.head, 0, repair.head.length)).toBe(DONE);
      expect(head.length).toBe(repair.head.length);
      expect(repairResponseHead(bytesOf(text.slice(0, 12)))).toBeNull();
    }),
    { numRuns: 2_000 },
  );
  expect(repairedCount).toBeGreaterThan(500);
});
