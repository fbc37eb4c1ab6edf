import * as fc from "fast-check";
import { expect, test } from "vitest";
import { joinHostPort } from "#base/net/host-port.ts";
import { addressText } from "#base/net/ip-address.ts";
import { parseAddress } from "../table-rows.ts";
import { PackedAddress, portAt, readAddress, readPlace, wordsOfAddress } from "./addresses.ts";
import { TableMemory } from "./table-memory.ts";

const memory = TableMemory.create({ bytesMax: 2 ** 16, salt: [1, 2] });
const packed = new PackedAddress();

/** Writes an address to table memory and reads it back. */
function keep(text: string) {
  packed.pack(text);
  const at = memory.allocate(packed.size);
  packed.write(memory, at);
  const found = {
    text: readAddress(memory, at),
    place: readPlace(memory, at),
    port: portAt(memory, at),
    isFoundAgain: packed.isAt(memory, at),
  };
  expect(wordsOfAddress(memory, at)).toBe(packed.size);
  return found;
}

test("property: a stored address keeps its original spelling and resolves to the same host and port", async () => {
  const zeros = fc.constantFrom(0, 0, 0, 1, 255);
  const bytes = fc.oneof(
    fc.uint8Array({ minLength: 4, maxLength: 4 }),
    fc.uint8Array({ minLength: 16, maxLength: 16 }),
    fc.array(zeros, { minLength: 16, maxLength: 16 }).map((list) => Uint8Array.from(list)),
  );
  const inOneForm = fc
    .tuple(bytes, fc.integer({ min: 1, max: 65_535 }))
    .map(([ip, port]) => joinHostPort(addressText(ip), port));
  const changed = fc
    .tuple(inOneForm, fc.nat(30), fc.constantFrom("0", ":", ".", "[", "]", "f", "F", "::"))
    .map(
      // Inserting a character often produces a non-canonical or invalid address.
      ([text, at, more]) => text.slice(0, at) + more + text.slice(at),
    );
  await fc.assert(
    fc.property(fc.oneof(inOneForm, changed, fc.string()), (text) => {
      const place = parseAddress(text);
      const port = place?.port ?? 0;
      expect(keep(text)).toEqual({ text, place, port, isFoundAgain: true });
    }),
    { numRuns: 500 },
  );
});

test("a packed IPv4 address uses two words and an IPv6 address uses five", () => {
  const sizes = ["192.0.2.1:80", "[2001:db8::1]:80"].map((text) => {
    packed.pack(text);
    return packed.size;
  });
  expect(sizes).toEqual([2, 5]);
});
