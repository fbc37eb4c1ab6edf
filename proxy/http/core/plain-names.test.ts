/** Compares the word-wise path of the header parser with its state machine, which scans unviewed buffers. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { withView } from "../../sockets/core/word-views.ts";
import { DONE, HeaderLines, MORE, STRIDE } from "./header-lines.ts";
import { KNOWN_NAMES, nameOf } from "./header-names.ts";
import { endOfPlainName, plainNameOf } from "./plain-names.ts";

test("endOfPlainName stops at exactly the bytes that are neither letters nor dashes", () => {
  const wrong: string[] = [];
  for (let byte = 0; byte < 256; byte += 1) {
    for (let at = 0; at < 8; at += 1) {
      const bytes = Buffer.from("aZ-zA-Qm:   ");
      bytes[at] = byte;
      const expected = /[A-Za-z-]/.test(String.fromCharCode(byte)) ? 8 : at;
      if (endOfPlainName(viewOf(bytes), 0, 12) !== expected) wrong.push(`${byte} at ${at}`);
    }
  }
  expect(wrong).toEqual([]);
});

test("plainNameOf agrees with nameOf on every known name, its prefixes and its variants", () => {
  const names = [...KNOWN_NAMES.map(([text]) => text), "x-forwarded-user"].flatMap((text) => [
    text.toUpperCase(),
    `${text}s`,
    ...Array.from(text, (_, at) => text.slice(0, at + 1)),
    ...Array.from(text, (_, at) => `${text.slice(0, at)}q${text.slice(at + 1)}`),
  ]);
  const wrong = names.filter((name) => {
    const bytes = Buffer.from(`${name}: x`);
    const isPlain = /^[a-z-]+$/i.test(name);
    return isPlain && plainNameOf(viewOf(bytes), 0, name.length) !== nameOf(bytes, 0, name.length);
  });
  expect(wrong).toEqual([]);
});

test("property: both paths of HeaderLines return the same result, however the input is split", async () => {
  const usually = (usual: string, ...others: string[]) =>
    fc.oneof({ weight: 12, arbitrary: fc.constant(usual) }, fc.constantFrom(...others));
  const name = fc.oneof(
    fc.constantFrom(...KNOWN_NAMES.map(([text]) => text), "X-Forwarded-User", "Accept", "a"),
    fc.stringMatching(/^(?:X[-_]Forwarded[-.])?[a-cA-C0_-]{0,9}$/),
  );
  const value = fc.stringMatching(/^[a-z :,\x80\xff]{0,11}$/);
  const ending = usually("\r\n", " \r\n", "\t\r\n", "\n", "\r", "\r\n ");
  const line = fc.tuple(name, usually(": ", ":", ":  ", ":\t", " :", ""), value, ending);
  const damage = fc.option(fc.tuple(fc.nat(), fc.nat(255)), { freq: 2 });
  let accepted = 0;
  const agree = fc.property(
    fc.array(line, { maxLength: LINES_MAX + 1 }),
    damage,
    fc.array(fc.nat(120), { maxLength: 3 }),
    (lines, damaged, splits) => {
      const bytes = Buffer.from(`${BEFORE}${lines.flat().join("")}\r\n`, "latin1");
      if (damaged !== null) bytes[damaged[0] % bytes.length] = damaged[1];
      const expected = scan(Uint8Array.from(bytes), []);
      expect(scan(withView(Uint8Array.from(bytes)), splits)).toEqual(expected);
      if (expected.verdict === DONE && lines.length > 1) accepted += 1;
    },
  );
  await fc.assert(agree, { numRuns: 4_000, seed: 58 });
  expect(accepted).toBeGreaterThan(400);
});

const BEFORE = "abc";
const LINES_MAX = 5;

function scan(bytes: Uint8Array, splits: readonly number[]) {
  const lines = new HeaderLines(LINES_MAX);
  lines.reset(1);
  let verdict = MORE;
  for (const end of [...splits.toSorted((one, other) => one - other), bytes.length]) {
    if (verdict === MORE)
      verdict = lines.scan(bytes, BEFORE.length - 1, Math.min(end, bytes.length));
  }
  const { count, names, end, offset, refusal } = lines;
  const entries = [...lines.entries.subarray(0, count * STRIDE)];
  return { verdict, count, names, end, offset, refusal, entries };
}

function viewOf({ buffer, byteOffset, length }: Buffer): DataView {
  return new DataView(buffer, byteOffset, length);
}
