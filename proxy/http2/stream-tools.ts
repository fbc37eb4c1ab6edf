/** Scratch memory that all HTTP/2 streams of one thread share. Its contents are valid during one call. */
import { COLON } from "../http/core/bytes.ts";
import { nameOf } from "../http/core/header-names.ts";
import { withView } from "../sockets/core/word-views.ts";
import type { Trailers } from "../http/trailers.ts";
import { IS_POISONING, poison } from "../sockets/poison.ts";
import { FRAME_BYTES_MAX } from "./core/frames.ts";
import { FIELD_STRIDE, FieldBlock } from "./core/hpack/field-block.ts";
import { Http1Request } from "./core/http1-request.ts";
import { Http1Response } from "./core/http1-response.ts";
import { OutputBuffers } from "./output-buffers.ts";

export class StreamTools {
  /** The memory that header sections are decoded into. */
  readonly fields: FieldBlock;
  readonly buffers = new OutputBuffers();
  readonly response = new Http1Response(allocate);
  readonly request = new Http1Request(allocate);
  /** The output of `putChunk`. */
  readonly chunk: Buffer = Buffer.allocUnsafeSlow(FRAME_BYTES_MAX + CHUNK_ADDED_BYTES);
  /** Holds a response head until the first DATA frame of the same read is appended to it. */
  readonly joined: Buffer = allocate(DEFERRED_BYTES_MAX + this.chunk.length);

  constructor({ headBytesMax, headerLinesMax }: HeadSizes) {
    this.fields = new FieldBlock({
      bytesMax: headBytesMax,
      linesMax: headerLinesMax * LINES_PER_LINE,
    });
  }

  /** Frames at most one DATA frame's payload as a chunk, optionally ends the body, and returns the length. */
  putChunk(bytes: Buffer, { start, end }: Range, isLast: boolean): number {
    const { chunk } = this;
    let at = 0;
    if (end > start) {
      at = chunk.write(`${(end - start).toString(16)}\r\n`, "latin1");
      at += bytes.copy(chunk, at, start, end);
      at += chunk.write("\r\n", at, "latin1");
    }
    return isLast ? at + chunk.write("0\r\n\r\n", at, "latin1") : at;
  }

  /** Marks the end of a read, after which nothing may refer to the scratch memory. */
  endRead(): void {
    if (!IS_POISONING) return;
    const { chunk, fields, joined, request, response } = this;
    for (const bytes of [chunk, fields.bytes, joined, request.head, response.head]) poison(bytes);
  }
}

/** Copies a trailer section without its forbidden fields. Returns null if it has a pseudo-header. */
export function copyTrailers(
  { bytes, count, entries }: FieldBlock,
  isForbidden: (name: number, text: Uint8Array) => boolean,
): Exclude<Trailers, "pending"> | null {
  const lines: Uint8Array[] = [];
  for (let field = 0; field < count * FIELD_STRIDE; field += FIELD_STRIDE) {
    const start = entries[field] as number;
    if (bytes[start] === COLON) return null;
    const text = bytes.subarray(start, entries[field + 1]);
    if (isForbidden(nameOf(text, 0, text.length), text)) continue;
    lines.push(bytes.subarray(start, (entries[field + 3] as number) + LINE_END.length));
  }
  return lines.length === 0 ? "none" : Buffer.concat(lines);
}

/** Returns the end of a chunked body with these trailers. */
export function lastChunk(trailers: Trailers): Buffer {
  return Buffer.concat([LAST_CHUNK, typeof trailers === "string" ? NO_BYTES : trailers, LINE_END]);
}

interface HeadSizes {
  readonly headBytesMax: number;
  readonly headerLinesMax: number;
}

interface Range {
  readonly start: number;
  readonly end: number;
}

/** A response head longer than this many bytes is forwarded without waiting for its body. */
export const DEFERRED_BYTES_MAX = 8_192;
const allocate = (length: number): Buffer => withView(Buffer.allocUnsafeSlow(length));
/** Browsers send each cookie as a separate field. They are joined before header lines are counted. */
const LINES_PER_LINE = 4;
/** Space for a chunk's size line, its line endings and the last chunk. */
const CHUNK_ADDED_BYTES = 32;
const LAST_CHUNK = Buffer.from("0\r\n");
const LINE_END = Buffer.from("\r\n");
const NO_BYTES = Buffer.alloc(0);
