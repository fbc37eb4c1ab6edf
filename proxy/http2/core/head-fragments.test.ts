import * as fc from "fast-check";
import { expect, test } from "vitest";
import { HeadFragments } from "./head-fragments.ts";
import { HpackDecoder } from "./hpack/decoder.ts";
import { FieldBlock } from "./hpack/field-block.ts";

const ADDED = 0x40;
/** The lengths surround the size of the table and the limit above which a string is skipped. */
const LENGTH = fc.oneof(fc.nat(200), fc.constantFrom(4_000, 5_000, 16_384, 16_385, 40_000));
const FIELD = fc.oneof(
  fc.constant(Buffer.of(0x82)),
  fc
    .tuple(fc.constantFrom(ADDED, 0x00, 0x10), fc.option(LENGTH), LENGTH)
    .map(([kind, name, value]) => literal(kind, name, value)),
);

test("HeadFragments leaves the same table after an oversized block as decoding the block does", async () => {
  const property = fc.property(
    fc.array(FIELD, { minLength: 1 }),
    fc.array(fc.integer({ min: 1, max: 4 }), { maxLength: 20 }),
    fc.integer({ min: 2_000, max: 16_384 }),
    (fields, firstSizes, size) => {
      const block = Buffer.concat([literal(ADDED, 3, 3), ...fields]);
      const [skipping, decoding] = [new HpackDecoder(), new HpackDecoder()];
      const fragments = new HeadFragments(skipping, 8);
      for (let at = 0, count = 0; at < block.length; count += 1) {
        const end = at + (firstSizes[count] ?? size);
        expect(fragments.add(block.subarray(at, end))).toBeNull();
        at = end;
      }
      const result = newFields();
      expect([fragments.finish(result), result.isTooLarge]).toEqual([true, true]);
      decoding.decode(block, 0, block.length, newFields());
      expect(tableOf(skipping)).toBe(tableOf(decoding));
    },
  );
  await fc.assert(property);
});

test.each([
  ["a short value", literal(ADDED, 3, 100).subarray(0, -1)],
  ["a long value", literal(ADDED, 3, 20_000).subarray(0, -1)],
  ["the value after a long name", literal(ADDED, 20_000, 0).subarray(0, -1)],
])("HeadFragments rejects an oversized block that ends within %s", (_title, block) => {
  const fragments = new HeadFragments(new HpackDecoder(), 8);
  expect([fragments.add(block), fragments.finish(newFields())]).toEqual([null, false]);
});

test.each([
  ["an unknown index", Buffer.alloc(9, 0xbe), "invalid"],
  ["an endless integer", Buffer.alloc(9, 0xff), "invalid"],
  ["too many fields", Buffer.alloc(5_000, 0x82), "excessive"],
])("HeadFragments rejects an oversized block with %s", (_title, block, problem) => {
  expect(new HeadFragments(new HpackDecoder(), 8).add(block)).toBe(problem);
});

test("HeadFragments stops skipping a block after about 8 MiB", () => {
  const fragments = new HeadFragments(new HpackDecoder(), 8);
  const block = literal(ADDED, 3, 9e6);
  let at = 0;
  while (at < block.length && fragments.add(block.subarray(at, at + 16_384)) === null) at += 16_384;
  expect(at).toBe(8 * 2 ** 20 - 16_384);
});

/** Without a name length, the field has the name at index 1. */
function literal(kind: number, nameLength: number | null, valueLength: number): Buffer {
  const name = nameLength === null ? [Buffer.of(kind | 1)] : [Buffer.of(kind), string(nameLength)];
  return Buffer.concat([...name, string(valueLength)]);
}

function string(length: number): Buffer {
  const prefix = [Math.min(length, 0x7f)];
  if (length >= 0x7f) {
    let left = length - 0x7f;
    for (; left >= 0x80; left >>= 7) prefix.push((left & 0x7f) | 0x80);
    prefix.push(left);
  }
  return Buffer.concat([Buffer.from(prefix), Buffer.alloc(length, "x")]);
}

function newFields(): FieldBlock {
  return new FieldBlock({ bytesMax: 8_192, linesMax: 64 });
}

/** Returns the lines of the dynamic table, by referring to each entry until an index is invalid. */
function tableOf(decoder: HpackDecoder): string {
  const fields = newFields();
  let reference = 0xbe;
  while (decoder.decode(Buffer.of(reference), 0, 1, fields)) reference += 1;
  return Buffer.from(fields.bytes.subarray(0, fields.end)).toString();
}
