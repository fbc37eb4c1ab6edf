import * as fc from "fast-check";
import { expect, test } from "vitest";
import { withView } from "../../sockets/core/word-views.ts";
import { labelOf, LineWriter } from "./line-writer.ts";

test("quoted and quotedBytes escape any text to printable ASCII that JSON.parse reads back", async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 0, max: 0x2fff }), { maxLength: 9 }), (codes) => {
      const text = String.fromCharCode(...codes, 0x41, ...codes.map((code) => code & 0x7f));
      const line = written((out) => out.quoted(text));
      expect(line).toMatch(/^[ -~]*$/);
      expect(JSON.parse(`"${line}"`)).toBe(text);
      const bytes = Buffer.from(text, "latin1");
      const copied = written((out) => out.quotedBytes(bytes, 0, bytes.length));
      expect(JSON.parse(`"${copied}"`)).toBe(bytes.toString("latin1"));
    }),
  );
});

test("quotedBytes escapes every byte in any position of a word, as it does without a view", () => {
  for (let byte = 0; byte < 256; byte += 1) {
    for (let at = 0; at < 4; at += 1) {
      const bytes = Buffer.from(" ~!#[]a0z");
      bytes[4 + at] = byte;
      const expected = written((out) => out.quotedBytes(bytes, 0, 9));
      expect(written((out) => out.quotedBytes(withView(bytes), 0, 9))).toBe(expected);
    }
  }
});

test("labels of any length are written exactly, and a longer or non-ASCII one is rejected", () => {
  const texts = Array.from({ length: 17 }, (_, length) => '~~~~~~~~"a":{}, '.slice(0, length));
  const line = written((out) => texts.forEach((text) => out.label(labelOf(text))));
  expect(line).toBe(texts.join(""));
  for (const text of ["x".repeat(17), "é"]) expect(() => labelOf(text)).toThrow("16 ASCII");
});

test("integers are written as JSON.stringify writes them", async () => {
  const numbers = fc.oneof(fc.integer(), fc.maxSafeInteger(), fc.constantFrom(0, 9, 10, 2 ** 31));
  await fc.assert(
    fc.property(numbers, (value) => {
      expect(written((out) => out.integer(value))).toBe(JSON.stringify(value));
    }),
  );
});

test.each([
  [0, 0],
  [-1, -1],
  [1.2345678, 1.235],
  [0.0004, 0],
  [0.05, 0.05],
  [999.9996, 1_000],
  [86_400_000.5, 86_400_000.5],
  [Infinity, null],
  [Number.NaN, null],
])("milliseconds rounds %d to %d, with microsecond precision", (ms, expected) => {
  expect(JSON.parse(written((out) => out.milliseconds(ms)))).toBe(expected);
});

/** Runs `write` on a writer whose buffer has to grow, and returns the output. */
function written(write: (out: LineWriter) => void): string {
  const out = new LineWriter(new Uint8Array(1));
  write(out);
  return Buffer.from(out.bytes.buffer, 0, out.at).toString("latin1");
}
