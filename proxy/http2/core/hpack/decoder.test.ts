import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { bytesOf, textOf } from "../../../http/core/bytes.ts";
import { HpackDecoder } from "./decoder.ts";
import { FIELD_STRIDE, FieldBlock } from "./field-block.ts";

const LIMITS = { bytesMax: 4096, linesMax: 64 };
const REQUEST = ":method: GET\r\n:scheme: http\r\n:path: /\r\n:authority: www.example.com\r\n";
const SECOND = `${REQUEST}cache-control: no-cache\r\n`;
const THIRD =
  ":method: GET\r\n:scheme: https\r\n:path: /index.html\r\n:authority: www.example.com\r\ncustom-key: custom-value\r\n";
const DATE = "date: Mon, 21 Oct 2013 20:13:21 GMT\r\n";
const LATER = "date: Mon, 21 Oct 2013 20:13:22 GMT\r\n";
const LOCATION = "location: https://www.example.com\r\n";
const COOKIE = "set-cookie: foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1\r\n";
const RESPONSES = [
  `:status: 302\r\ncache-control: private\r\n${DATE}${LOCATION}`,
  `:status: 307\r\ncache-control: private\r\n${DATE}${LOCATION}`,
  `:status: 200\r\ncache-control: private\r\n${LATER}${LOCATION}content-encoding: gzip\r\n${COOKIE}`,
];
const REQUEST_TABLE =
  "custom-key: custom-value\r\ncache-control: no-cache\r\n:authority: www.example.com\r\n";
const RESPONSE_TABLE = `${COOKIE}content-encoding: gzip\r\n${LATER}`;
/** A dynamic table size update to 256 bytes, which the RFC's response examples assume. */
const SMALL_TABLE = "3fe101";

describe("HpackDecoder decodes the examples of RFC 7541 appendix C", () => {
  test.each<[string, string[], string[], string]>([
    [
      "2.1, a literal with indexing",
      ["400a637573746f6d2d6b65790d637573746f6d2d686561646572"],
      ["custom-key: custom-header\r\n"],
      "custom-key: custom-header\r\n",
    ],
    [
      "2.2, a literal without indexing",
      ["040c2f73616d706c652f70617468"],
      [":path: /sample/path\r\n"],
      "",
    ],
    [
      "2.3, a literal never indexed",
      ["100870617373776f726406736563726574"],
      ["password: secret\r\n"],
      "",
    ],
    ["2.4, an indexed field", ["82"], [":method: GET\r\n"], ""],
    [
      "3, requests in plain text",
      [
        "828684410f7777772e6578616d706c652e636f6d",
        "828684be58086e6f2d6361636865",
        "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
      ],
      [REQUEST, SECOND, THIRD],
      REQUEST_TABLE,
    ],
    [
      "4, requests in Huffman code",
      [
        "828684418cf1e3c2e5f23a6ba0ab90f4ff",
        "828684be5886a8eb10649cbf",
        "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
      ],
      [REQUEST, SECOND, THIRD],
      REQUEST_TABLE,
    ],
    [
      "5, responses in plain text, with eviction",
      [
        `${SMALL_TABLE}4803333032580770726976617465611d4d6f6e2c203231204f63742032303133` +
          "2032303a31333a323120474d546e1768747470733a2f2f7777772e6578616d706c652e636f6d",
        "4803333037c1c0bf",
        "88c1611d4d6f6e2c203231204f637420323031332032303a31333a323220474d54c05a04677a697077" +
          "38666f6f3d4153444a4b48514b425a584f5157454f50495541585157454f49553b206d61782d616765" +
          "3d333630303b2076657273696f6e3d31",
      ],
      RESPONSES,
      RESPONSE_TABLE,
    ],
    [
      "6, responses in Huffman code, with eviction",
      [
        `${SMALL_TABLE}488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a6` +
          "2d1bff6e919d29ad171863c78f0b97c8e9ae82ae43d3",
        "4883640effc1c0bf",
        "88c16196d07abe941054d444a8200595040b8166e084a62d1bffc05a839bd9ab77ad94e7821dd7f2e6c7" +
          "b335dfdfcd5b3960d5af27087f3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007",
      ],
      RESPONSES,
      RESPONSE_TABLE,
    ],
  ])("C.%s", (_name, blocks, sections, table) => {
    const decoder = new HpackDecoder();
    expect(blocks.map((block) => decoded(decoder, block))).toEqual(sections);
    expect(tableOf(decoder)).toBe(table);
  });

  test("C.1, the integers 10 and 1337 with a 5-bit prefix", () => {
    expect(decoded(new HpackDecoder(10), "2a")).toBe("");
    expect(decoded(new HpackDecoder(9), "2a")).toBe(null);
    expect(decoded(new HpackDecoder(1337), "3f9a0a")).toBe("");
    expect(decoded(new HpackDecoder(1336), "3f9a0a")).toBe(null);
  });
});

describe("HpackDecoder reports a compression error for", () => {
  test.each([
    ["index 0", "80"],
    ["an index past the static table while the dynamic table is empty", "be"],
    ["a name index past both tables", "7e0161"],
    ["a size update after a field", "8220"],
    ["a size update above the advertised limit", "3fe21f"],
    ["a truncated integer", "ff80"],
    ["an integer beyond 2^28", "ffffffffff7f"],
    ["an integer padded with too many zero bytes", "ff808080808000"],
    ["a literal without a name", "00"],
    ["a truncated name", "000261"],
    ["a literal without a value", "000161"],
    ["a truncated value", "0001610261"],
    ["Huffman padding made of zeros", "0001618118"],
    ["eight bits of Huffman padding", "000161821fff"],
    ["a string that is only eight bits of Huffman padding", "00016181ff"],
    ["the Huffman EOS symbol", "00016184ffffffff"],
    ["the Huffman EOS symbol after a letter", "000161851fffffffff"],
    ["a truncated long Huffman code", "00016182fffe"],
    ["an invalid field that is past the header count limit", `${"82".repeat(70)}00016181ff`],
  ])("%s", (_name, block) => {
    expect(decoded(new HpackDecoder(), block)).toBe(null);
  });
});

describe("the HPACK dynamic table", () => {
  test("is emptied by an entry that is larger than the table", () => {
    const decoder = new HpackDecoder();
    expect(decoded(decoder, "3f054001610162")).toBe("a: b\r\n");
    expect(decoded(decoder, "4001630a30313233343536373839")).toBe("c: 0123456789\r\n");
    expect(tableOf(decoder)).toBe("");
  });

  test("lets a new entry take its name from the entry that it evicts", () => {
    const decoder = new HpackDecoder();
    expect(decoded(decoder, "3f064001610162")).toBe("a: b\r\n");
    expect(decoded(decoder, "7e0163")).toBe("a: c\r\n");
    expect(tableOf(decoder)).toBe("a: c\r\n");
  });

  test("is emptied and resized by two size updates at the start of a block", () => {
    const decoder = new HpackDecoder();
    expect(decoded(decoder, "4001610162")).toBe("a: b\r\n");
    expect(decoded(decoder, "203fe11f82")).toBe(":method: GET\r\n");
    expect(tableOf(decoder)).toBe("");
  });

  test("stays in sync after a header section that exceeded the size limit", () => {
    const decoder = new HpackDecoder();
    const block = new FieldBlock({ bytesMax: 12, linesMax: 9 });
    const bytes = fromHex("4001610162400163046f6f6f6f4001650166");
    expect(decoder.decode(bytes, 0, bytes.length, block)).toBe(true);
    expect(block.isTooLarge).toBe(true);
    expect(linesOf(block)).toBe("a: b\r\ne: f\r\n");
    expect(tableOf(decoder)).toBe("e: f\r\nc: oooo\r\na: b\r\n");
  });

  test("accepts a header section exactly at the size limit, but not one byte over", () => {
    const bytes = fromHex("828684418cf1e3c2e5f23a6ba0ab90f4ff");
    for (const missing of [0, 1]) {
      const block = new FieldBlock({ bytesMax: REQUEST.length - missing, linesMax: 4 });
      expect(new HpackDecoder().decode(bytes, 0, bytes.length, block)).toBe(true);
      expect(block.isTooLarge).toBe(missing > 0);
      expect(block.count).toBe(4 - missing);
    }
  });

  test("holds the newest entries that fit, after any sequence of evictions", async () => {
    const field = fc.tuple(fc.nat(9), fc.nat(120), fc.boolean());
    await fc.assert(
      fc.property(
        fc.array(field, { maxLength: 200 }),
        fc.integer({ min: 0, max: 400 }),
        (all, max) => {
          const decoder = new HpackDecoder();
          const update = [max];
          if (max >= 31) update.splice(0, 1, 31, 0x80 | ((max - 31) & 0x7f), (max - 31) >> 7);
          update[0] = 0x20 | update[0]!;
          decoded(decoder, hexOf(Uint8Array.from(update)));
          let model: string[] = [];
          for (const [letter, length, isIndexed] of all) {
            const name = String.fromCharCode(0x61 + letter);
            const value = name.repeat(length);
            const literal = bytesOf(
              `${isIndexed ? "\x40" : "\0"}\x01${name}${String.fromCharCode(length)}${value}`,
            );
            expect(decoded(decoder, hexOf(literal))).toBe(`${name}: ${value}\r\n`);
            if (isIndexed) model.unshift(`${name}: ${value}\r\n`);
            // An entry's size is its text plus 32 bytes, and a line already includes 4 separator
            // bytes.
            const sizes = model.map((line) => line.length + 28);
            while (sizes.reduce((sum, size) => sum + size, 0) > max) sizes.pop();
            model = model.slice(0, sizes.length);
          }
          expect(tableOf(decoder)).toBe(model.join(""));
        },
      ),
    );
  });
});

describe("HpackDecoder flags a field as malformed only if it is invalid", () => {
  test.each([
    ["an upper-case letter in a name", "A", "b", true],
    ["a space in a name", "a b", "b", true],
    ["a colon in a name", "a:", "b", true],
    ["an empty name", "", "b", true],
    ["a name that is only a colon", ":", "b", true],
    ["a pseudo-header", ":a", "b", false],
    ["a line feed in a value", "a", "b\nc", true],
    ["NUL in a value", "a", "\0", true],
    ["a leading space in a value", "a", " b", true],
    ["a trailing tab in a value", "a", "b\t", true],
    ["a space and a tab inside a value", "a", "b \tc", false],
    ["an empty value", "a", "", false],
    ["an 8-bit value", "a", "\xe9", false],
  ])("%s", (_name, name, value, isMalformed) => {
    const decoder = new HpackDecoder();
    const length = (text: string) => String.fromCharCode(text.length);
    const literal = bytesOf(`\x40${length(name)}${name}${length(value)}${value}`);
    const block = new FieldBlock(LIMITS);
    expect(decoder.decode(literal, 0, literal.length, block)).toBe(true);
    expect(block.isMalformed).toBe(isMalformed);
    block.reset();
    expect(decoder.decode(Uint8Array.of(0xbe), 0, 1, block)).toBe(true);
    expect(block.isMalformed).toBe(isMalformed);
    // Reuse the entry's name with a valid value.
    block.reset();
    expect(decoder.decode(bytesOf("\x7e\x01b"), 0, 3, block)).toBe(true);
    expect(block.isMalformed).toBe(isMalformed && value === "b");
  });
});

describe("HpackDecoder with arbitrary input", () => {
  const blocks = fc.array(fc.oneof(fc.uint8Array({ maxLength: 60 }), changedExample()), {
    minLength: 1,
    maxLength: 12,
  });

  test("returns fields or an error, and stays within its limits", async () => {
    await fc.assert(
      fc.property(blocks, fc.nat(200), fc.nat(8), (blocks, bytesMax, linesMax) => {
        const decoder = new HpackDecoder();
        const unlimited = new HpackDecoder();
        for (const bytes of blocks) {
          const block = new FieldBlock({ bytesMax, linesMax });
          const all = new FieldBlock({ bytesMax: 1e6, linesMax: 1000 });
          const isRight = decoder.decode(bytes, 0, bytes.length, block);
          expect(unlimited.decode(bytes, 0, bytes.length, all)).toBe(isRight);
          expect(block.end).toBeLessThanOrEqual(bytesMax);
          expect(block.count).toBeLessThanOrEqual(linesMax);
          expect(block.bytes.length).toBeLessThanOrEqual(bytesMax + 4);
          const allLines = new Set(linesOf(all).split("\r\n"));
          expect(
            linesOf(block)
              .split("\r\n")
              .filter((line) => !allLines.has(line)),
          ).toEqual([]);
          if (!block.isTooLarge) expect(linesOf(block)).toBe(linesOf(all));
          expect(block.isTooLarge).toBe(all.count > block.count);
          if (!isRight) return;
        }
        expect(tableOf(decoder)).toBe(tableOf(unlimited));
      }),
      { numRuns: 3000 },
    );
  });
});

/** Generates a block from the RFC's examples that is truncated or has one byte changed. */
function changedExample(): fc.Arbitrary<Uint8Array> {
  const example = fc.constantFrom(
    "828684418cf1e3c2e5f23a6ba0ab90f4ff",
    "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
    "488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff",
    "400a637573746f6d2d6b65790d637573746f6d2d686561646572",
  );
  return fc.tuple(example, fc.nat(40), fc.nat(255), fc.nat(60)).map(([hex, place, byte, end]) => {
    const bytes = fromHex(hex);
    if (place < bytes.length) bytes[place] = byte;
    return bytes.subarray(0, end);
  });
}

/** Decodes a block to text. Returns null on a compression error. */
function decoded(decoder: HpackDecoder, hex: string): string | null {
  const bytes = fromHex(`ff${hex}ff`);
  const block = new FieldBlock(LIMITS);
  return decoder.decode(bytes, 1, bytes.length - 1, block) ? linesOf(block) : null;
}

/** Rebuilds the text of all lines from their recorded offsets. */
function linesOf({ bytes, entries, count, end }: FieldBlock): string {
  let text = "";
  for (let entry = 0; entry < count * FIELD_STRIDE; entry += FIELD_STRIDE) {
    const [start, nameEnd, valueStart, valueEnd] = entries.subarray(entry, entry + FIELD_STRIDE);
    text += `${textOf(bytes, start!, nameEnd!)}: ${textOf(bytes, valueStart!, valueEnd!)}\r\n`;
  }
  expect(textOf(bytes, 0, end)).toBe(text);
  return text;
}

/** Returns the dynamic table's entries, newest first. The decoder is unusable afterwards. */
function tableOf(decoder: HpackDecoder): string {
  let text = "";
  for (let index = 0; ; index += 1) {
    const place = 62 + index - 127;
    const hex = place < 0 ? (0x80 | (62 + index)).toString(16) : "";
    const line = decoded(decoder, hex || hexOf(Uint8Array.of(0xff, place & 0x7f)));
    if (line === null) return text;
    text += line;
  }
}

function fromHex(hex: string): Uint8Array {
  return Uint8Array.from(Buffer.from(hex, "hex"));
}

function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}
