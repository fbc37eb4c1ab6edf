import * as fc from "fast-check";
import { expect, test } from "vitest";
import { readClientHello } from "./client-hello.ts";

const NAME = [0, 9, 0, 0, 6, ...bytesOf("a.test")];

test.each([
  ["a name", hello([extension(10, [1, 2]), extension(0, NAME)]), "a.test"],
  ["no name", hello([extension(10, [1, 2])]), null],
  ["no extension", hello([]), null],
  ["a name of another type", hello([extension(0, [0, 4, 1, 0, 1, 65])]), null],
  ["plain HTTP", Uint8Array.from(bytesOf("GET / HTTP/1.1")), null],
  ["an alert", Uint8Array.from([21, 3, 3, 0, 2, 2, 0]), null],
  ["an oversized record", Uint8Array.from([22, 3, 1, 255, 255]), null],
])(
  "readClientHello finds the server name, if any, in input with %s, however it is split",
  (_name, bytes, name) => {
    for (const perRecord of [1, 7, 1_000]) {
      const cut =
        bytes[0] === 22 && bytes.length > 5 ? records(bytes.subarray(5), perRecord) : bytes;
      expect(readClientHello(cut)).toEqual({
        kind: "done",
        length: 0,
        name,
        offersAcme: false,
        offersTls13: false,
      });
      if (name === null) continue;
      for (let end = 0; end < cut.length; end += 1) {
        expect(readClientHello(cut.subarray(0, end))).toEqual({ kind: "more" });
      }
    }
  },
);

test.each([
  ["TLS 1.3 after a GREASE value", [6, 0x7a, 0x7a, 3, 4, 3, 3], true],
  ["only TLS 1.2", [2, 3, 3], false],
  ["the bytes of TLS 1.3 across two entries", [4, 3, 3, 4, 4], false],
])(
  "readClientHello detects whether a version list with %s offers TLS 1.3",
  (_name, list, offersTls13) => {
    expect(readClientHello(hello([extension(43, list)]))).toMatchObject({ offersTls13 });
  },
);

test("readClientHello never throws, and more input never changes a final result", async () => {
  const whole = hello([extension(0, NAME)]);
  const changed = fc
    .tuple(fc.nat(whole.length - 1), fc.nat(255))
    .map(([at, byte]) => whole.with(at, byte));
  await fc.assert(
    fc.property(fc.oneof(fc.uint8Array({ maxLength: 100 }), changed), (bytes) => {
      let verdict = readClientHello(new Uint8Array(0));
      for (let end = 0; end <= bytes.length; end += 1) {
        const next = readClientHello(bytes.subarray(0, end));
        if (verdict.kind !== "more") expect(next).toEqual(verdict);
        verdict = next;
      }
    }),
  );
});

function hello(extensions: readonly number[][]): Uint8Array {
  const all = extensions.flat();
  const fixed = [3, 3, ...Array.from({ length: 32 }, () => 7), 1, 9, 0, 2, 19, 1, 1, 0];
  const body = [...fixed, ...(all.length === 0 ? [] : [0, all.length, ...all])];
  return records(Uint8Array.from([1, 0, 0, body.length, ...body]), 1_000);
}

function extension(type: number, bytes: readonly number[]): number[] {
  return [0, type, 0, bytes.length, ...bytes];
}

function records(message: Uint8Array, bytesEach: number): Uint8Array {
  const parts: number[] = [];
  for (let at = 0; at < message.length; at += bytesEach) {
    const part = message.subarray(at, at + bytesEach);
    parts.push(22, 3, 1, 0, part.length, ...part);
  }
  return Uint8Array.from(parts);
}

function bytesOf(text: string): number[] {
  return Array.from(text, (letter) => letter.charCodeAt(0));
}
