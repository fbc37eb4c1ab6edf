import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { bytesOf, textOf } from "../../../http/core/bytes.ts";
import { HpackDecoder } from "./decoder.ts";
import {
  FIELD_ADDED_BYTES_MAX,
  putField,
  putRequestField,
  putStatus,
  REQUEST_FIELD,
  type FieldSink,
} from "./encoder.ts";
import { FieldBlock } from "./field-block.ts";
import { STATIC_FIELDS } from "./static-table.ts";

describe("the HPACK encoder", () => {
  test.each([
    ["a capitalized name from the static table as an index", "Date", "x", "0f120178"],
    ["any other name in lower case", "X-a", "y", "0003782d610179"],
    ["Authorization as never indexed", "authorization", "x", "1f080178"],
    ["Proxy-Authorization as never indexed", "Proxy-Authorization", "x", "1f220178"],
    ["Set-Cookie as never indexed", "set-cookie", "x", "1f280178"],
    ["a short cookie as never indexed", "cookie", "x", "1f110178"],
    ["a long cookie without indexing", "cookie", "x".repeat(20), `0f1114${"78".repeat(20)}`],
    ["a value of 127 bytes", "age", "x".repeat(127), `0f067f00${"78".repeat(127)}`],
    ["an empty value", "age", "", "0f0600"],
  ])("encodes %s", (_name, name, value, hex) => {
    const out = sink();
    put(out, name, value);
    expect(hexOf(out)).toBe(hex);
  });

  test("encodes a status from the static table as one byte", () => {
    const out = sink();
    for (const status of [200, 204, 206, 304, 400, 404, 500, 302]) putStatus(out, status);
    expect(hexOf(out)).toBe("88898a8b8c8d8e0803333032");
  });

  test("encodes a request as in RFC 7541 C.3.1, but without indexing", () => {
    const out = sink();
    putPseudo(out, "method", "GET");
    putPseudo(out, "scheme", "http");
    putPseudo(out, "path", "/");
    putPseudo(out, "authority", "www.example.com");
    expect(hexOf(out)).toBe("828684010f7777772e6578616d706c652e636f6d");
  });

  test("encodes pseudo-header values that are not in the static table as literals", () => {
    const out = sink();
    putPseudo(out, "method", "get");
    putPseudo(out, "path", "/a");
    expect(hexOf(out)).toBe("020367657404022f61");
  });
});

test("encoded fields decode to the original and add at most FIELD_ADDED_BYTES_MAX each", async () => {
  const letter = fc.constantFrom("a", "b", "x", "z", "A", "Z", "0", "9", "-", "_");
  const name = fc.oneof(
    fc.string({ unit: letter, minLength: 1, maxLength: 300 }),
    fc.constantFrom(...STATIC_FIELDS.map(([name]) => name).filter((name) => !name.startsWith(":"))),
  );
  const value = fc.string({ unit: letter, maxLength: 300 });
  await fc.assert(
    fc.property(fc.array(fc.tuple(name, value), { maxLength: 20 }), (fields) => {
      const out = sink();
      for (const [name, value] of fields) {
        const start = out.at;
        put(out, name, value);
        const added = out.at - start - name.length - value.length;
        expect(added).toBeLessThanOrEqual(FIELD_ADDED_BYTES_MAX);
      }
      const block = new FieldBlock({ bytesMax: 1e5, linesMax: 20 });
      expect(new HpackDecoder().decode(out.target, 0, out.at, block)).toBe(true);
      const lines = fields.map(([name, value]) => `${name.toLowerCase()}: ${value}\r\n`);
      expect(textOf(block.bytes, 0, block.end)).toBe(lines.join(""));
      expect(block.isMalformed).toBe(false);
    }),
  );
});

function sink(): FieldSink {
  return { target: new Uint8Array(20_000), at: 0 };
}

function put(out: FieldSink, name: string, value: string): void {
  const valueStart = 1 + name.length;
  const source = bytesOf(`?${name}${value}?`);
  putField(out, source, 1, valueStart, valueStart, source.length - 1);
}

function putPseudo(out: FieldSink, field: keyof typeof REQUEST_FIELD, value: string): void {
  putRequestField(out, REQUEST_FIELD[field], bytesOf(`?${value}`), 1, value.length + 1);
}

function hexOf(out: FieldSink): string {
  return Buffer.from(out.target.subarray(0, out.at)).toString("hex");
}
