/**
 * Tests the HPACK codec against an independent implementation: nghttp2, which Node uses for HTTP/2.
 */
import { once } from "node:events";
import http2 from "node:http2";
import net from "node:net";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { bytesOf, textOf } from "../../../http/core/bytes.ts";
import { HpackDecoder } from "./decoder.ts";
import { putField, putStatus } from "./encoder.ts";
import { FieldBlock } from "./field-block.ts";

const HEADERS = 1;
const SETTINGS = 4;
const CONTINUATION = 9;
const END_STREAM = 1;
const END_HEADERS = 4;
const PADDED = 8;
const PRIORITY = 0x20;

type Fields = readonly (readonly [name: string, value: string])[];

test(
  "the HPACK decoder reads nghttp2's requests, and nghttp2 reads the encoder's responses",
  { timeout: 60_000 },
  async () => {
    const seen: string[] = [];
    const answers: Fields[] = [];
    const server = net.createServer((socket) => answer(socket, seen, answers));
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const { port } = server.address() as net.AddressInfo;
    const client = http2.connect(`http://127.0.0.1:${port}`);
    try {
      for (const [sent, answered] of await fc.sample(fc.tuple(fields(), fields()), {
        numRuns: 400,
        seed: 7,
      })) {
        answers.push(answered);
        const request = client.request({ ":path": "/a", ...Object.fromEntries(sent) });
        const [headers] = (await once(request, "response")) as [http2.IncomingHttpHeaders];
        request.resume();
        const lines = sent.map(([name, value]) => `${name}: ${value}\r\n`).join("");
        expect(seen.pop()).toBe(
          `:path: /a\r\n:method: GET\r\n:authority: 127.0.0.1:${port}\r\n:scheme: http\r\n${lines}`,
        );
        expect({ ...headers }).toEqual({
          ":status": 207,
          ...Object.fromEntries(answered),
          [http2.sensitiveHeaders]: answered.flatMap(([name]) =>
            name === "authorization" ? name : [],
          ),
        });
      }
    } finally {
      client.destroy();
      server.close();
    }
  },
);

/**
 * Generates fields from a small set so that many repeat, with values long enough to cause
 * evictions.
 */
function fields(): fc.Arbitrary<Fields> {
  const name = fc.constantFrom(
    "accept",
    "referer",
    "user-agent",
    "x-a",
    "x-b",
    "x-c",
    "authorization",
  );
  const value = fc.oneof(
    fc.constantFrom("", "gzip, deflate", "text/html;q=0.9", "a".repeat(900)),
    fc.string({ unit: "grapheme-ascii", maxLength: 200 }).map((text) => text.trim()),
    fc.string({ unit: fc.constantFrom("\xe9", "\xff", "\x80", "~", "|", "b"), maxLength: 40 }),
  );
  return fc.uniqueArray(fc.tuple(name, value), { selector: ([name]) => name, maxLength: 7 });
}

/**
 * A minimal server for one connection. It records each request's headers and sends the next
 * response.
 */
function answer(socket: net.Socket, seen: string[], answers: Fields[]): void {
  const decoder = new HpackDecoder();
  const block = new FieldBlock({ bytesMax: 65_536, linesMax: 100 });
  let waiting = Buffer.alloc(0);
  let section = Buffer.alloc(0);
  let isGreeted = false;
  socket.on("error", () => socket.destroy());
  socket.write(frame(SETTINGS, 0, 0, Buffer.alloc(0)));
  socket.on("data", (data: Buffer) => {
    waiting = Buffer.concat([waiting, data]);
    if (!isGreeted && waiting.length >= 24) {
      waiting = waiting.subarray(24);
      isGreeted = true;
    }
    while (isGreeted && waiting.length >= 9 && waiting.length >= 9 + waiting.readUIntBE(0, 3)) {
      const payload = waiting.subarray(9, 9 + waiting.readUIntBE(0, 3));
      const [type, flags, stream] = [waiting[3]!, waiting[4]!, waiting.readUInt32BE(5)];
      waiting = waiting.subarray(9 + payload.length);
      if (type === SETTINGS && flags === 0) socket.write(frame(SETTINGS, 1, 0, Buffer.alloc(0)));
      if (type !== HEADERS && type !== CONTINUATION) continue;
      const padding = type === HEADERS && flags & PADDED ? payload[0]! : 0;
      const start = type === HEADERS ? (flags & PADDED ? 1 : 0) + (flags & PRIORITY ? 5 : 0) : 0;
      section = Buffer.concat([section, payload.subarray(start, payload.length - padding)]);
      if ((flags & END_HEADERS) === 0) continue;
      block.reset();
      const isRight = decoder.decode(section, 0, section.length, block);
      seen.push(isRight && !block.isMalformed ? textOf(block.bytes, 0, block.end) : "an error");
      section = Buffer.alloc(0);
      socket.write(frame(HEADERS, END_HEADERS | END_STREAM, stream, encoded(answers.pop()!)));
    }
  });
}

function encoded(fields: Fields): Uint8Array {
  const out = { target: new Uint8Array(16_384), at: 0 };
  putStatus(out, 207);
  for (const [name, value] of fields) {
    const source = bytesOf(name.toUpperCase() + value);
    putField(out, source, 0, name.length, name.length, source.length);
  }
  return out.target.subarray(0, out.at);
}

function frame(type: number, flags: number, stream: number, payload: Uint8Array): Buffer {
  const head = Buffer.alloc(9);
  head.writeUIntBE(payload.length, 0, 3);
  head[3] = type;
  head[4] = flags;
  head.writeUInt32BE(stream, 5);
  return Buffer.concat([head, payload]);
}
