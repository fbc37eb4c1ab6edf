import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { NIL_ACTOR_ID, actorIdFromBytes, actorIdToBytes, readActorId } from "./actor-id.ts";
import { ACTOR_A, hexToBytes } from "#tests/support/wire-fixtures.ts";

test("an actor ID converts to and from its 16 bytes in order", () => {
  const bytes = hexToBytes("00112233445566778899aabbccddeeff");
  expect(actorIdToBytes(ACTOR_A)).toEqual(bytes);
  expect(actorIdFromBytes(bytes)).toBe(ACTOR_A);
  expect(actorIdToBytes(ACTOR_A.toUpperCase())).toEqual(bytes);
});

test("actorIdToBytes returns null for a string that is not a hyphenated UUID", () => {
  const texts = ["", ACTOR_A.slice(1), ACTOR_A.replace("-", "0"), ACTOR_A.replace("f", "g")];
  for (const text of [...texts, ACTOR_A.replace("f", "\u0166")]) {
    expect(actorIdToBytes(text)).toBeNull();
  }
});

test("any actor ID round-trips through its binary form", async () => {
  await fc.assert(
    fc.property(fc.uuid(), fc.string(), (id, text) => {
      expect(actorIdFromBytes(actorIdToBytes(id)!)).toBe(id);
      actorIdToBytes(text);
    }),
  );
});

test("readActorId returns the nil ID when the input is truncated", () => {
  const reader = new ByteReader(new Uint8Array(15));
  expect(readActorId(reader)).toBe(NIL_ACTOR_ID);
  expect(reader.failure).toBe("truncated");
});
