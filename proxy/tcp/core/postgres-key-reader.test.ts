import { expect, test } from "vitest";
import { PostgresKeyReader } from "./postgres-key-reader.ts";

function message(type: string, body: Uint8Array, length = body.length + 4): Buffer {
  const header = Buffer.alloc(5, type);
  header.writeUInt32BE(length, 1);
  return Buffer.concat([header, body]);
}

test.each([8, 36, 260])("a key of %i bytes is found wherever the output is split", (size) => {
  const key = Uint8Array.from({ length: size }, (_, at) => at);
  const decoy = message("K", Buffer.alloc(8, 9));
  const output = Buffer.concat([
    message("v", Buffer.alloc(8)),
    message("R", Buffer.alloc(4)),
    message("S", decoy),
    message("N", Buffer.alloc(0)),
    message("K", key),
  ]);
  for (let at = 0; at < output.length; at += 1) {
    const reader = new PostgresKeyReader();
    const results = [output.subarray(0, at), output.subarray(at)].map((part) => reader.read(part));
    expect(results).toEqual(["more", key]);
  }
});

test.each([
  ["an error", message("E", Buffer.from("SFATAL\0\0"))],
  ["ReadyForQuery", message("Z", Buffer.from("I"))],
  ["another protocol", Buffer.from("SSH-2.0-OpenSSH\r\n")],
  ["a length below 4", message("R", Buffer.alloc(0), 3)],
  ["a short key", message("K", Buffer.alloc(7))],
  ["a long key", message("K", Buffer.alloc(261))],
  ["endless notices", Buffer.concat(Array(70).fill(message("N", Buffer.alloc(1_000))))],
])("the search for a key ends at %s", (_name, output) => {
  expect(new PostgresKeyReader().read(output)).toBe("none");
});
