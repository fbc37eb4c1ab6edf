/**
 * Sends bodies between two in-memory sessions under varying flow control and socket backpressure.
 */
import * as fc from "fast-check";
import { expect, test } from "vitest";

import { BodySender } from "./body-sender.ts";
import type { DataRange } from "./core/frame-reader.ts";
import { FRAME, FRAME_BYTES_MAX, FRAME_HEADER_BYTES } from "./core/frames.ts";
import { FieldBlock } from "./core/hpack/field-block.ts";
import type { SessionOwner } from "./core/session-types.ts";
import { Session } from "./core/session.ts";
import { NULL_RECEIVER, type Stream, type StreamReceiver } from "./core/stream.ts";
import { OutputBuffers } from "./output-buffers.ts";

test("BodySender delivers bodies intact and returns every buffer to the pool exactly once", async () => {
  const step = fc.record({
    stream: fc.nat(2),
    bytes: fc.oneof(fc.nat(100), fc.nat(70_000)),
    isTaken: fc.boolean(),
    isPassed: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const link = new Link();
      const bodies = [link.open(), link.open(), link.open()];
      for (const { stream, bytes, isTaken, isPassed } of steps) {
        (bodies[stream] as Body).send(bytes);
        if (isTaken) link.carry();
        if (isPassed) for (const body of bodies) body.pass();
      }
      for (const body of bodies) body.sender.end();
      while (bodies.some((body) => !body.isWhole)) {
        link.carry();
        for (const body of bodies) body.pass();
      }
      link.carry();
      for (const { came, sent } of bodies) {
        expect(Buffer.concat(came).equals(Buffer.concat(sent))).toBe(true);
      }
      expect(link.buffers.lent.size).toBe(0);
    }),
    { numRuns: 50 },
  );
});

test("streams that are blocked on the socket send one frame each in round-robin order", () => {
  const link = new Link();
  link.isBehind = true;
  const send = (frames: number) => link.open().send(frames * FRAME_BYTES_MAX);
  // Eight frames fill the output buffer.
  for (const frames of [3, 3, 2]) send(frames);
  for (const frames of [2, 3, 1]) send(frames);
  link.carry();
  expect(link.frames.splice(0)).toEqual([1, 1, 1, 3, 3, 3, 5, 5]);
  link.carry();
  expect(link.frames).toEqual([7, 9, 11, 7, 9, 9]);
});

/**
 * One stream's body, sent from the server to the client. The client consumes it when `pass` is
 * called.
 */
class Body implements StreamReceiver {
  readonly sent: Buffer[] = [];
  readonly came: Buffer[] = [];
  isWhole = false;
  readonly sender: BodySender;
  readonly #passed: (bytes: number) => void;
  #owed = 0;

  constructor(server: Session, stream: Stream, passed: (bytes: number) => void) {
    this.sender = new BodySender(server, stream);
    this.#passed = passed;
  }

  send(length: number): void {
    const bytes = Buffer.alloc(length, this.sent.length + 1);
    this.sent.push(Buffer.from(bytes));
    this.sender.send(bytes, 0, length, false);
    // The caller may reuse its buffer as soon as `send` returns.
    bytes.fill(0);
  }

  pass(): void {
    this.#passed(this.#owed);
    this.#owed = 0;
  }

  dataReceived(bytes: Uint8Array, { start, end }: DataRange, isLast: boolean): void {
    this.came.push(Buffer.from(bytes.subarray(start, end)));
    this.#owed += end - start;
    this.isWhole ||= isLast;
  }

  fieldsReceived = NULL_RECEIVER.fieldsReceived;
  wasReset = NULL_RECEIVER.wasReset;
  writable = NULL_RECEIVER.writable;
  reserveWindow = NULL_RECEIVER.reserveWindow;
}

/** A server session and a client session, connected by a simulated network. */
class Link {
  readonly buffers = new CountedBuffers();
  /** The stream ID of each DATA frame that the server has sent. */
  readonly frames: number[] = [];
  /** If true, the network accepts nothing until `carry` is called. */
  isBehind = false;
  #opened: Stream | null = null;
  readonly #server = this.#session("server");
  readonly #client = this.#session("client");

  constructor() {
    this.#server.start();
    this.#client.start();
    this.carry();
  }

  open(): Body {
    let body: Body | null = null;
    const stream = this.#client.open({
      ...NULL_RECEIVER,
      dataReceived: (bytes, range, isLast) => body?.dataReceived(bytes, range, isLast),
    });
    this.#client.beginFields(0);
    this.#client.endFields(stream, { isLast: true });
    stream.isAnswered = true;
    this.#move(this.#client, this.#server);
    const opened = this.#opened as Stream;
    body = new Body(this.#server, opened, (bytes) => this.#client.returnCredit(stream, bytes));
    const { sender } = body;
    opened.receiver = { ...NULL_RECEIVER, writable: () => void sender.resume() };
    return body;
  }

  /** Delivers all pending output in both directions and resumes blocked streams. */
  carry(): void {
    this.#move(this.#server, this.#client);
    this.#server.resume();
    this.#move(this.#client, this.#server);
  }

  #move(from: Session, to: Session): void {
    const pieces = from.output.take();
    from.wasWritten();
    for (const { buffer, length } of pieces) {
      if (from === this.#server) this.frames.push(...dataFrames(buffer, length));
      to.receive(buffer, { start: 0, end: length }, 0);
      this.buffers.give(buffer);
    }
  }

  #session(role: "server" | "client"): Session {
    const owner: SessionOwner = {
      opened: (stream) => (this.#opened = stream),
      outputIsFull: () => {
        if (role === "server" && !this.isBehind) this.#move(this.#server, this.#client);
      },
      hasOutput: () => undefined,
      closed: () => undefined,
      refusedStream: () => undefined,
      goAwayReceived: () => undefined,
      goAwayAcknowledged: () => undefined,
    };
    return new Session({
      role,
      owner,
      limits: { streamsMax: 10, windowBytes: 65_535, windowBytesMax: 200_000, headBytesMax: 1_000 },
      buffers: this.buffers,
      clock: () => 0,
      fields: new FieldBlock({ bytesMax: 1_000, linesMax: 10 }),
    });
  }
}

/** A buffer pool that tracks which of its buffers are in use. */
class CountedBuffers extends OutputBuffers {
  readonly lent = new Set<Uint8Array>();

  override take(length: number): Uint8Array {
    const buffer = super.take(length);
    expect(this.lent.has(buffer)).toBe(false);
    this.lent.add(buffer);
    return buffer;
  }

  override give(buffer: Uint8Array): void {
    expect(this.lent.delete(buffer)).toBe(true);
    super.give(buffer);
  }
}

/** Returns the stream ID of each non-empty DATA frame. */
function dataFrames(bytes: Uint8Array, end: number): number[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  const streams: number[] = [];
  for (let at = 0; at < end;) {
    const length = view.getUint32(at) >>> 8;
    if (bytes[at + 3] === FRAME.data && length > 0) streams.push(view.getUint32(at + 5));
    at += FRAME_HEADER_BYTES + length;
  }
  return streams;
}
