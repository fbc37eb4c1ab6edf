/**
 * A closed-loop generator of large HTTP/2 uploads over TLS, run as a separate process. h2load reads
 * each frame from a file and writes it separately, which costs as much CPU as the proxy uses. This
 * generator writes up to sixteen frames at a time, round-robin over the streams, as flow control
 * allows.
 *
 * The argument is a `GeneratorSpec` as JSON. The output is a `LoadResult` without latencies. A
 * response other than 200 makes the process fail.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { connect, type TLSSocket } from "node:tls";
import { type DataRange, FrameReader, type FrameHandler } from "#proxy/http2/core/frame-reader.ts";
import {
  FLAG,
  FRAME,
  FRAME_BYTES_MAX,
  FRAME_HEADER_BYTES,
  PREFACE,
  SETTING,
  WINDOW_BYTES,
} from "#proxy/http2/core/frames.ts";
import { headerLinesOf, hostOf } from "./cases.ts";
import type { GeneratorSpec } from "./generator.ts";

interface FrameHeader {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
}

const spec = JSON.parse(process.argv[2] ?? "{}") as GeneratorSpec;
let requests = 0;

class Connection implements FrameHandler {
  readonly #socket: TLSSocket;
  readonly #reader = new FrameReader(this);
  /** `credit` is the sum of the proxy's window updates for the stream, minus the bytes sent. */
  readonly #streams = new Map<number, { bytesLeft: number; credit: number }>();
  /**
   * Only frame headers are written to this buffer. Whatever bytes lie between them serve as the
   * body.
   */
  readonly #output = Buffer.alloc(16 * (FRAME_HEADER_BYTES + FRAME_BYTES_MAX), "x");
  #window = WINDOW_BYTES;
  #firstWindow = WINDOW_BYTES;
  #nextId = 1;
  #isWriting = false;

  constructor() {
    const host = "127.0.0.1";
    const ALPNProtocols = ["h2"];
    this.#socket = connect({
      host,
      port: spec.port,
      ALPNProtocols,
      ciphers: CIPHER,
      rejectUnauthorized: false,
    });
    this.#socket.setNoDelay(true).write(PREFACE);
    this.#socket.on("data", (bytes: Buffer) => {
      this.#reader.read(bytes, 0, bytes.length);
      this.#sendBodies();
    });
    this.#send({ type: FRAME.settings, flags: 0, streamId: 0 }, Buffer.alloc(0));
    while (this.#streams.size < spec.case.streams) this.#open();
  }

  frameBegan(): boolean {
    return true;
  }

  frameReceived(bytes: Uint8Array, start: number, end: number): boolean {
    const { type, flags, streamId } = this.#reader;
    const payload = (bytes instanceof Buffer ? bytes : Buffer.from(bytes)).subarray(start, end);
    const wantsAck = (flags & FLAG.ack) === 0;
    if (type === FRAME.windowUpdate) this.#grow(streamId, payload.readUInt32BE(0));
    else if (type === FRAME.settings && wantsAck) this.#takeSettings(payload);
    else if (type === FRAME.ping && wantsAck)
      this.#send({ type, flags: FLAG.ack, streamId }, payload);
    else if (type === FRAME.headers && payload[0] === STATUS_200) this.#closeIfEnded();
    else if (type !== FRAME.settings && type !== FRAME.ping) {
      throw new Error(
        `expected a 200 response, got a frame of type ${type}: ${payload.toString("hex")}`,
      );
    }
    return true;
  }

  dataReceived(_bytes: Uint8Array, { isLast }: DataRange): boolean {
    if (isLast) this.#closeIfEnded();
    return true;
  }

  frameMalformed(what: string): void {
    throw new Error(`a frame has an invalid ${what}`);
  }

  #open(): void {
    const streamId = this.#nextId;
    this.#nextId += 2;
    this.#streams.set(streamId, { bytesLeft: spec.case.bodyBytes, credit: 0 });
    this.#send({ type: FRAME.headers, flags: FLAG.endHeaders, streamId }, HEAD);
  }

  #closeIfEnded(): void {
    const { flags, streamId } = this.#reader;
    if ((flags & FLAG.endStream) === 0) return;
    if (this.#streams.get(streamId)?.bytesLeft !== 0)
      throw new Error("a response arrived before the request body was sent");
    this.#streams.delete(streamId);
    requests += 1;
    this.#open();
  }

  #grow(streamId: number, bytes: number): void {
    const stream = this.#streams.get(streamId);
    if (streamId === 0) this.#window += bytes;
    else if (stream !== undefined) stream.credit += bytes;
  }

  /** Applies a SETTINGS frame. Each setting has the layout [name(2) | value(4)]. */
  #takeSettings(payload: Buffer): void {
    for (let at = 0; at < payload.length; at += 6) {
      if (payload.readUInt16BE(at) === SETTING.windowBytes)
        this.#firstWindow = payload.readUInt32BE(at + 2);
    }
    this.#send({ type: FRAME.settings, flags: FLAG.ack, streamId: 0 }, Buffer.alloc(0));
  }

  #sendBodies(): void {
    if (this.#isWriting) return;
    let at = 0;
    for (let before = -1; at > before;) {
      before = at;
      for (const [streamId, stream] of this.#streams) {
        const allowed = Math.min(this.#window, this.#firstWindow + stream.credit);
        const length = Math.min(FRAME_BYTES_MAX, stream.bytesLeft, allowed);
        if (length <= 0 || at + FRAME_HEADER_BYTES + length > this.#output.length) continue;
        stream.bytesLeft -= length;
        stream.credit -= length;
        this.#window -= length;
        const flags = stream.bytesLeft === 0 ? FLAG.endStream : 0;
        this.#output.set(headerBytes({ type: FRAME.data, flags, streamId }, length), at);
        at += FRAME_HEADER_BYTES + length;
      }
    }
    if (at === 0) return;
    this.#isWriting = true;
    this.#socket.write(this.#output.subarray(0, at), () => {
      this.#isWriting = false;
      this.#sendBodies();
    });
  }

  #send(header: FrameHeader, payload: Buffer): void {
    this.#socket.write(Buffer.concat([headerBytes(header, payload.length), payload]));
  }
}

function headerBytes({ type, flags, streamId }: FrameHeader, length: number): Buffer {
  const bytes = Buffer.allocUnsafe(FRAME_HEADER_BYTES);
  bytes.writeUInt32BE(length * 256 + type, 0);
  bytes[4] = flags;
  bytes.writeUInt32BE(streamId, 5);
  return bytes;
}

/**
 * Encodes a literal header field without indexing (RFC 7541, section 6.2.2). Name and value must be
 * shorter than 127 bytes.
 */
function fieldBytes(line: string): Buffer {
  const texts = line.split(": ").map((text) => String.fromCharCode(text.length) + text);
  return Buffer.from(`\0${texts.join("")}`, "latin1");
}

/** A cipher that all proxies support, so that they do the same work. */
const CIPHER = "TLS_AES_128_GCM_SHA256";
/** `:status: 200`, which is index 8 of HPACK's static table. */
const STATUS_200 = 0x88;
const HEAD = Buffer.concat(
  [
    `:method: ${spec.case.method}`,
    ":scheme: https",
    `:path: ${spec.case.path}`,
    `:authority: ${hostOf(spec.case)}`,
    `content-length: ${spec.case.bodyBytes}`,
    ...headerLinesOf(spec.case),
  ].map(fieldBytes),
);

const startMs = performance.now();
for (let count = 0; count < spec.case.connections; count++) void new Connection();
await sleep(spec.seconds * 1_000);
const result = { requests, failures: 0, seconds: (performance.now() - startMs) / 1_000 };
process.stdout.write(`${JSON.stringify(result)}\n`, () => process.exit(0));
