import * as fc from "fast-check";
import { expect, test } from "vitest";
import { hashBytes, SHORT_TEXT_BYTES_MAX, shortText } from "./short-text.ts";

test("shortText decodes any range like Buffer, both on a cache miss and on a hit", async () => {
  const texts = fc.uint8Array({ maxLength: SHORT_TEXT_BYTES_MAX, size: "max" });
  const property = fc.property(texts, fc.nat(3), (text, start) => {
    const bytes = Buffer.concat([Buffer.alloc(start, 1), text, Buffer.of(2)]);
    const end = start + text.length;
    const expected = bytes.toString("latin1", start, end);
    expect(shortText(bytes, start, end)).toBe(expected);
    expect(shortText(bytes, start, end)).toBe(expected);
  });
  await fc.assert(property, { seed: 1, numRuns: 2_000 });
});

test.for([
  ["/Aa", "/BB"],
  ["\0", "\0\0"],
] as const)("shortText distinguishes %j from %j, which has the same hash", ([one, other]) => {
  const hashOf = (text: string) => hashBytes(Buffer.from(text), 0, text.length);
  expect(hashOf(one)).toBe(hashOf(other));
  for (const text of [one, other, one])
    expect(shortText(Buffer.from(text), 0, text.length)).toBe(text);
});
