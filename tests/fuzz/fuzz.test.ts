/**
 * Runs a small sample of `npm run fuzz`, and verifies that the fuzzer catches parsers with classic
 * request smuggling bugs.
 */
import { expect, test } from "vitest";

import { IS_FULL, roundsOf } from "../support/rounds.ts";
import { Differential } from "./differential.ts";
import { PatinaReader } from "./patina-reading.ts";
import { readPlan } from "./plan.ts";
import { VersionChecker } from "./versions.ts";
import { corpus, checkSplits } from "./splits.ts";

const SEED = 1;
const CASES = roundsOf("PATINA_FUZZ_CASES", { usual: 6_000, full: 20_000 });
const SMUGGLED = "GET /b HTTP/1.1\r\nHost: smuggled\r\n\r\n";

test("Node parses every message that Patina forwards as the same single message", () => {
  const differential = new Differential();
  for (let index = 0; index < CASES; index += 1) {
    const found = differential.check(SEED, index);
    if (found !== "") {
      expect.fail(`${found}\nnpm run fuzz -- http --seed ${SEED} --case ${index}`);
    }
  }
  const { tally } = differential;
  expect(tally.cases).toBe(CASES);
  // The run must cover valid, truncated and malformed messages, and Node must have checked nearly
  // all of them.
  expect(tally.passedWhole).toBeGreaterThan(CASES / 2);
  expect(tally.passedInPart).toBeGreaterThan(CASES / 100);
  expect(tally.refused).toBeGreaterThan(CASES / 5);
  expect(tally.nodeRefused).toBeLessThan(CASES / 20);
  expect(tally.refusals.size).toBeGreaterThan(20);
});

test("a message converted between HTTP/1.1 and HTTP/2 keeps its meaning and remains one message", () => {
  const checker = new VersionChecker();
  for (let index = 0; index < CASES; index += 1) {
    const found = checker.check(SEED, index);
    if (found !== "") expect.fail(`case ${index}: ${found}`);
  }
  for (const count of Object.values(checker.tally)) expect(count).toBeGreaterThan(CASES / 20);
});

test.each<[string, string, (text: string) => string, string]>([
  [
    "ignores the body of a GET",
    `GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 35\r\n\r\n${SMUGGLED}`,
    (text) => text.replace("Content-Length: 35\r\n", ""),
    "the bodies differ",
  ],
  [
    "ignores chunked encoding",
    `GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n23\r\n${SMUGGLED}\r\n0\r\n\r\n`,
    (text) => text.replace("Transfer-Encoding: chunked\r\n", ""),
    "the bodies differ",
  ],
  [
    "uses the last of two Content-Length headers",
    "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\nContent-Length: 5\r\n\r\nhello",
    (text) => text.replace("Content-Length: 0\r\n", ""),
    "rejects the forwarded request: HPE_UNEXPECTED_CONTENT_LENGTH",
  ],
  [
    "prefers Content-Length to Transfer-Encoding",
    "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    (text) => text.replace("Transfer-Encoding: chunked\r\n", ""),
    "rejects the forwarded request: HPE_INVALID_TRANSFER_ENCODING",
  ],
  [
    "accepts a bare LF as a line ending",
    "GET / HTTP/1.1\r\nHost: a\r\nX: a\nContent-Length: 5\r\n\r\nhello",
    (text) => text.replace("a\nC", "a\r\nC"),
    "rejects the forwarded request: HPE_",
  ],
  [
    "accepts obsolete line folding",
    "GET / HTTP/1.1\r\nHost: a\r\nX: a\r\n b\r\n\r\n",
    (text) => text.replace("\r\n b", " b"),
    "rejects the forwarded request: HPE_",
  ],
  [
    "accepts a space before a colon",
    "POST / HTTP/1.1\r\nHost: a\r\nContent-Length : 5\r\n\r\nhello",
    (text) => text.replace(" :", ":"),
    "rejects the forwarded request: HPE_",
  ],
  [
    "accepts a signed Content-Length",
    "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: +5\r\n\r\nhello",
    (text) => text.replace("+", ""),
    "rejects the forwarded request: HPE_INVALID_CONTENT_LENGTH",
  ],
])("the fuzzer catches a parser that %s", (_name, text, misread, expected) => {
  expect(new Differential().checkRequests(text, [7])).toBe("");
  const found = new Differential(misreading(misread)).checkRequests(text, [7]);
  expect(found).toContain(expected);
});

test("splitting a message over two or three writes never changes what is forwarded", () => {
  const texts = corpus().map(({ text }) => text);
  expect(texts).toHaveLength(200);
  const { found, count } = checkSplits({ isFull: IS_FULL });
  expect(found).toBe("");
  expect(count).toBeGreaterThan(40_000);
});

test("readPlan selects a single case with --case, and returns null for invalid arguments", () => {
  const one = readPlan(["http", "--case", "17", "--seed", "3"]);
  expect(one).toMatchObject({ seed: 3, first: 17, count: 1, live: 0 });
  for (const args of [[], ["smtp"], ["http", "--cases", "x"], ["http", "--nothing"]]) {
    expect(readPlan(args)).toBeNull();
  }
});

/**
 * Simulates a faulty proxy that parses `misread(text)` but forwards the original bytes of its first
 * message.
 */
function misreading(
  misread: (text: string) => string,
): Pick<PatinaReader, "requests" | "responses"> {
  const patina = new PatinaReader();
  return {
    requests: (bytes) => {
      const other = Buffer.from(misread(bytes.toString("latin1")), "latin1");
      if (other.equals(bytes)) return patina.requests(bytes);
      const { messages, ending } = patina.requests(other);
      const out = (end: number) => bytes.subarray(0, end + bytes.length - other.length);
      return {
        ending,
        messages: messages.slice(0, 1).map((message) => ({ ...message, out: out(message.end) })),
      };
    },
    responses: (bytes, about, cuts) => patina.responses(bytes, about, cuts),
  };
}
