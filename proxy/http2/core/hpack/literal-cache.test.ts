import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { textOf } from "../../../http/core/bytes.ts";
import { HpackDecoder } from "./decoder.ts";
import { FieldBlock } from "./field-block.ts";

const LONG = "01".repeat(40);

test("a long value is decoded again only if it is new to its connection or is never indexed", () => {
  // Of all steps for a long value, only the Huffman decoder reads big-endian words.
  const reads = vi.spyOn(DataView.prototype, "getInt32");
  onTestFinished(() => reads.mockRestore());
  const isDecoded = (decoder: HpackDecoder, value: string, kind = WITHOUT_INDEXING): boolean => {
    reads.mockClear();
    expect(decode(decoder, [value], kind)).toBe(linesOf([value]));
    return reads.mock.calls.some(([, isLittleEndian]) => isLittleEndian === undefined);
  };
  const own = new HpackDecoder();
  expect([isDecoded(own, LONG), isDecoded(own, LONG)]).toEqual([true, false]);
  expect(isDecoded(own, LONG, NEVER_INDEXED)).toBe(true);
  // Some of these connections use the same slot as the first.
  for (let count = 0; count < 40; count += 1)
    expect(isDecoded(new HpackDecoder(), LONG)).toBe(true);
});

test("property: each connection gets its own values, in any order of similar blocks", async () => {
  const similar = [LONG, `${LONG}0`, `${LONG}1`, `1${LONG.slice(1)}`, "1", LONG.repeat(25)];
  const block = fc.array(fc.constantFrom(...similar), { maxLength: 10 });
  const decoders = Array.from({ length: 20 }, () => new HpackDecoder());
  await fc.assert(
    fc.property(fc.constantFrom(...decoders), block, block, (decoder, first, second) => {
      for (const values of [first, first, second])
        expect(decode(decoder, values, WITHOUT_INDEXING)).toBe(linesOf(values));
    }),
    { seed: 1, numRuns: 60 },
  );
});

/** Decodes a block with one `:path` for each value. Each digit of a value stands for eight characters. */
function decode(decoder: HpackDecoder, values: readonly string[], kind: number): string {
  const bytes = Uint8Array.from(
    values.flatMap((value) => {
      const coded = Array.from(value, (digit) => (digit === "0" ? ZEROS : ONES)).flat();
      const rest = coded.length - 0x7f;
      const length = rest < 0 ? [0x80 | coded.length] : [0xff, 0x80 | (rest & 0x7f), rest >> 7];
      return [kind | PATH, ...length, ...coded];
    }),
  );
  const fields = new FieldBlock({ bytesMax: 2 ** 18, linesMax: 16 });
  expect(decoder.decode(bytes, 0, bytes.length, fields)).toBe(true);
  return textOf(fields.bytes, 0, fields.end);
}

function linesOf(values: readonly string[]): string {
  const expand = (value: string): string => value.replaceAll(/./g, (digit) => digit.repeat(8));
  return values.map((value) => `:path: ${expand(value)}\r\n`).join("");
}

const WITHOUT_INDEXING = 0x00;
const NEVER_INDEXED = 0x10;
const PATH = 4;
/** The Huffman codes of "00000000" and "11111111". */
const ZEROS = [0, 0, 0, 0, 0];
const ONES = [0x08, 0x42, 0x10, 0x84, 0x21];
