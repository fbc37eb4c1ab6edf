/** What streams of one thread need for a moment only, and share. */
import { randomBytes } from "node:crypto";

import { withView } from "../http1/core/word-views.ts";
import { FRAME_BYTES_MAX } from "./core/frames.ts";
import { FieldBlock } from "./core/hpack/field-block.ts";
import { Http1Request } from "./core/http1-request.ts";
import { Http1Response } from "./core/http1-response.ts";
import { OutputBuffers } from "./output-buffers.ts";

export class StreamTools {
  /** Where header sections are decoded. */
  readonly fields: FieldBlock;
  readonly buffers = new OutputBuffers();
  readonly response = new Http1Response(allocate);
  readonly request = new Http1Request(allocate);
  /** Where body bytes get the framing of HTTP/1.1: valid until the next call of `putChunk`. */
  readonly chunk: Buffer = Buffer.allocUnsafeSlow(FRAME_BYTES_MAX + CHUNK_ADDED_BYTES);
  /** Where the head of a machine's response waits for the first frame of its body, during one read. */
  readonly joined: Buffer = allocate(DEFERRED_BYTES_MAX + this.chunk.length);

  constructor({ headBytesMax, headerLinesMax }: HeadSizes) {
    this.fields = new FieldBlock({
      bytesMax: headBytesMax,
      linesMax: headerLinesMax * LINES_PER_LINE,
    });
  }

  /** Writes data of at most one frame as a chunk, and the last chunk behind it; answers the length. */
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

  /** The end of a chunked body with these trailers. */
  lastChunk({ bytes, end }: FieldBlock): Buffer {
    return Buffer.concat([LAST_CHUNK, bytes.subarray(0, end), LINE_END]);
  }

  /** A value of `Sec-WebSocket-Key` (RFC 6455 section 4.1). */
  readonly newWebSocketKey = (): string => randomBytes(WEB_SOCKET_KEY_BYTES).toString("base64");
}

interface HeadSizes {
  readonly headBytesMax: number;
  readonly headerLinesMax: number;
}

interface Range {
  readonly start: number;
  readonly end: number;
}

/** Longer heads of responses are passed on without waiting for their body. */
export const DEFERRED_BYTES_MAX = 8_192;
const allocate = (length: number): Buffer => withView(Buffer.allocUnsafeSlow(length));
/** Browsers send each cookie in a line of its own; they are joined before lines are counted. */
const LINES_PER_LINE = 4;
/** Size, line ends and last chunk. */
const CHUNK_ADDED_BYTES = 32;
const WEB_SOCKET_KEY_BYTES = 16;
const LAST_CHUNK = Buffer.from("0\r\n");
const LINE_END = Buffer.from("\r\n");
