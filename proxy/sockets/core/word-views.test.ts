import * as fc from "fast-check";
import { expect, test } from "vitest";
import { copyBytes, findControl, skipPlainWords, withView } from "./word-views.ts";

test("copyBytes changes only the target range, for any length, with and without an attached DataView", () => {
  const source = Uint8Array.from({ length: 700 }, (_, at) => (at % 255) + 1);
  for (const from of [source, withView(source.slice().subarray(0))]) {
    for (const length of [...Array.from({ length: 60 }).keys(), 191, 192, 193, 697]) {
      const target = withView(new Uint8Array(length + 9).subarray(2));
      copyBytes(from, 3, 3 + length, target, 5);
      expect([...target]).toEqual([0, 0, 0, 0, 0, ...source.subarray(3, 3 + length), 0, 0]);
    }
  }
});

test.for([100, 1_000])("copyBytes throws if %i bytes do not fit into the target", (length) => {
  const [source, target] = [withView(new Uint8Array(length)), withView(new Uint8Array(length))];
  expect(() => copyBytes(source, 0, length, target, 1)).toThrow(RangeError);
});

test("findControl finds every control character at any position of a long value, and no other byte", () => {
  for (const filler of [0x20, 0x7e, 0xff]) {
    const bytes = new Uint8Array(41);
    const view = new DataView(bytes.buffer);
    for (let byte = 0; byte < 256; byte += 1) {
      const found = Array.from({ length: 40 }, (_, place) => {
        bytes.fill(filler)[1 + place] = byte;
        return findControl(view, 1, 41);
      });
      const isControl = byte < 0x20 || byte === 0x7f;
      expect(found).toEqual(found.map((_, place) => (isControl ? 1 + place : -1)));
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
    fc.property(fc.nat(32), fc.array(byte, { maxLength: 12 }), (offset, middle) => {
      const list = [...Buffer.alloc(offset, "a"), ...middle, ...Buffer.alloc(16, "a")];
      const skipped = list.slice(
        0,
        skipPlainWords(withView(Uint8Array.from(list)), 0, list.length),
      );
      expect(skipped.filter((one) => one < 0x20 || one === 0x7f)).toEqual([]);
    }),
  );
});
