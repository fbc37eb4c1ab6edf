import * as fc from "fast-check";
import { expect, test } from "vitest";
import { copyBytes, skipPlainWords, withView } from "./word-views.ts";

test("copyBytes changes only the target range, for any length, with and without an attached DataView", () => {
  const source = Uint8Array.from({ length: 700 }, (_, at) => (at % 255) + 1);
  for (const from of [source, withView(source.slice().subarray(0))]) {
    for (const length of [...Array.from({ length: 60 }).keys(), 511, 512, 513, 697]) {
      const target = withView(new Uint8Array(length + 9).subarray(2));
      copyBytes(from, 3, 3 + length, target, 5);
      expect([...target]).toEqual([0, 0, 0, 0, 0, ...source.subarray(3, 3 + length), 0, 0]);
    }
  }
});

test("skipPlainWords stops at every control character in any position of a word, and at no other byte", () => {
  for (let byte = 0; byte < 256; byte += 1) {
    for (let place = 0; place < 4; place += 1) {
      const bytes = withView(new Uint8Array(13).fill(0x61));
      bytes[5 + place] = byte;
      expect(skipPlainWords(bytes, 1, 13)).toBe(byte < 0x20 || byte === 0x7f ? 5 : 13);
    }
  }
});

test("property: skipPlainWords never skips a control character, whatever its neighbours are", async () => {
  const byte = fc.constantFrom(0, 0x1f, 0x20, 0x21, 0x7e, 0x7f, 0x80, 0x9f, 0xa0, 0xff);
  await fc.assert(
    fc.property(fc.array(byte, { maxLength: 12 }), (list) => {
      const skipped = list.slice(
        0,
        skipPlainWords(withView(Uint8Array.from(list)), 0, list.length),
      );
      expect(skipped.filter((one) => one < 0x20 || one === 0x7f)).toEqual([]);
    }),
  );
});
