/**
 * Tests the limits and flow control of a server session with raw frames, since real clients never
 * reach them.
 */
import { expect, test } from "vitest";
import { BUDGETS } from "./frame-budget.ts";
import { type BufferSource, FrameOutput } from "./frame-output.ts";
import {
  FLAG,
  FRAME,
  FRAME_BYTES_MAX,
  FRAME_HEADER_BYTES,
  HTTP2_ERROR,
  PREFACE,
  uint32,
  WINDOW_BYTES,
} from "./frames.ts";
import { FieldBlock } from "./hpack/field-block.ts";
import { Session } from "./session.ts";
import { NULL_RECEIVER } from "./stream.ts";

test.each([
  { what: "SETTINGS", code: "HTTP2_SETTINGS", type: FRAME.settings, streamId: 0, words: [] },
  { what: "PING", code: "HTTP2_FRAMES", type: FRAME.ping, streamId: 0, words: [0, 0] },
  {
    what: "WINDOW_UPDATE",
    code: "HTTP2_FRAMES",
    type: FRAME.windowUpdate,
    streamId: 0,
    words: [1],
  },
  { what: "empty DATA", code: "HTTP2_FRAMES", type: FRAME.data, streamId: 1, words: [] },
  { what: "unknown", code: "HTTP2_FRAMES", type: 0xfe, streamId: 0, words: [] },
] as const)(
  "$what frames are accepted up to their burst and rate, and one more fails the session with $code",
  ({ code, type, streamId, words }) => {
    const client = new Client();
    client.open(1);
    const send = (count: number, nowMs: number): Frame[] => {
      for (let sent = 0; sent < count; sent += 1)
        client.out.words({ type, flags: 0, streamId }, ...words);
      return client.flush(nowMs);
    };
    send(BUDGETS[code].burst, 1_000);
    send(BUDGETS[code].perSecond, 2_000);
    expect(client.server.fault).toBeNull();
    expect(send(1, 2_000).at(-1)).toMatchObject({
      type: FRAME.goAway,
      words: [1, HTTP2_ERROR.enhanceYourCalm],
    });
    expect(client.server.fault).toBe(code);
  },
);

test("a stream above the limit is refused and counted, and the others stay open", () => {
  const client = new Client();
  expect([...client.open(1), ...client.open(3)]).toEqual([]);
  expect(client.open(5)).toEqual([
    { type: FRAME.resetStream, streamId: 5, words: [HTTP2_ERROR.refusedStream] },
  ]);
  expect(client.refusedCount).toBe(1);
  expect(client.server).toMatchObject({ streamCount: 2, isClosed: false });
});

test("an upload's window grows to its limit if the upload fills it in every round trip", () => {
  const windows = upload(new Client(), 20);
  expect(Math.max(...windows)).toBeGreaterThan(WINDOW_MAX / 2);
  expect(Math.max(...windows)).toBeLessThanOrEqual(WINDOW_MAX);
});

test("a stream's receive window does not grow when no memory can be reserved for it", () => {
  const client = new Client();
  client.hasMemory = false;
  expect(Math.max(...upload(client, 20))).toBe(WINDOW_BYTES);
});

test("a receive window does not grow when its stream is so slow that it needs eight round trips to fill it", () => {
  const client = new Client();
  const bytes = new Uint8Array(FRAME_BYTES_MAX);
  client.open(1);
  const increments = Array.from({ length: 40 }, () => {
    client.nowMs += 2 * ROUND_TRIP_MS;
    client.out.data(1, { bytes, start: 0, end: bytes.length }, false);
    return client.flush(0).flatMap(({ words }) => words);
  });
  expect(new Set(increments.flat())).toEqual(new Set([2 * FRAME_BYTES_MAX]));
});

test.each([
  { what: "DATA after END_STREAM", type: FRAME.data, flags: 0, words: [0] },
  { what: "HEADERS after END_STREAM", type: FRAME.headers, flags: FLAG.endHeaders, words: [] },
  { what: "an empty WINDOW_UPDATE", type: FRAME.windowUpdate, flags: 0, words: [0] },
  { what: "a window overflow", type: FRAME.windowUpdate, flags: 0, words: [2 ** 31 - 1] },
  { what: "RST_STREAM", type: FRAME.resetStream, flags: 0, words: [HTTP2_ERROR.cancel] },
])(
  "requests that a client ends with $what count against the reset limit",
  ({ type, flags, words }) => {
    const client = new Client();
    const cancel = (streamId: number): void => {
      client.out.words({ type: FRAME.headers, flags: FLAG.endHeaders | FLAG.endStream, streamId });
      client.out.words({ type, flags, streamId }, ...words);
      client.flush(0);
    };
    const { burst } = BUDGETS.HTTP2_RESETS;
    for (let count = 0; count < burst; count += 1) cancel(2 * count + 1);
    expect(client.server.fault).toBeNull();
    cancel(2 * burst + 1);
    expect(client.server.fault).toBe("HTTP2_RESETS");
  },
);

test("a client session becomes unusable after its last stream ID", () => {
  const session = new Session({
    role: "client",
    limits: {
      streamsMax: 0,
      windowBytes: WINDOW_BYTES,
      windowBytesMax: WINDOW_MAX,
      headBytesMax: 1_024,
    },
    buffers: BUFFERS,
    clock: () => 0,
    fields: new FieldBlock({ bytesMax: 1_024, linesMax: 10 }),
    owner: { hasOutput: ignore, outputIsFull: ignore, closed: ignore, goAwayReceived: ignore },
    firstStreamId: 2 ** 31 - 3,
  });
  const ids: number[] = [];
  while (session.isUsable && ids.length < 5) ids.push(session.open(NULL_RECEIVER).id);
  expect(ids).toEqual([2 ** 31 - 3, 2 ** 31 - 1]);
});

test("an upload that the machine does not read gets no further flow-control credit", () => {
  const client = new Client();
  client.isMachineReading = false;
  expect(upload(client, 3)).toEqual([WINDOW_BYTES, 0, 0]);
});

/** Sends a full stream window in each round trip, and returns the bytes sent in each. */
function upload(client: Client, roundTrips: number): number[] {
  const bytes = new Uint8Array(FRAME_BYTES_MAX);
  const windows: number[] = [];
  const send = (window: number): void => {
    for (let left = window; left > 0; left -= bytes.length) {
      client.out.data(1, { bytes, start: 0, end: Math.min(left, bytes.length) }, false);
    }
  };
  client.open(1);
  let window = WINDOW_BYTES;
  send(window);
  while (windows.push(window) < roundTrips) {
    window = 0;
    client.nowMs += ROUND_TRIP_MS;
    for (const { type, streamId, words } of client.flush(0)) {
      if (type === FRAME.ping) client.out.words({ type, flags: FLAG.ack, streamId }, ...words);
      if (type !== FRAME.windowUpdate || streamId !== 1) continue;
      const [increment = 0] = words;
      window += increment;
      send(increment);
    }
  }
  expect(client.server.fault).toBeNull();
  return windows;
}

interface Frame {
  readonly type: number;
  readonly streamId: number;
  readonly words: readonly number[];
}

/**
 * A test client that writes raw frames to a server session. The preface has already been exchanged.
 */
class Client {
  readonly out = new FrameOutput(BUFFERS);
  refusedCount = 0;
  isMachineReading = true;
  hasMemory = true;
  nowMs = 0;
  readonly server: Session = new Session({
    role: "server",
    limits: {
      streamsMax: 2,
      windowBytes: WINDOW_BYTES,
      windowBytesMax: WINDOW_MAX,
      headBytesMax: 1_024,
    },
    buffers: BUFFERS,
    clock: () => this.nowMs,
    fields: new FieldBlock({ bytesMax: 1_024, linesMax: 10 }),
    owner: {
      opened: (stream) => {
        stream.receiver = {
          ...stream.receiver,
          reserveWindow: () => this.hasMemory,
          dataReceived: (_bytes, { start, end }) => {
            if (this.isMachineReading) this.server.returnCredit(stream, end - start);
          },
        };
      },
      refusedStream: () => void (this.refusedCount += 1),
      hasOutput: ignore,
      outputIsFull: ignore,
      closed: ignore,
      goAwayReceived: ignore,
      goAwayAcknowledged: ignore,
    },
  });

  constructor() {
    this.server.start();
    this.out.raw(PREFACE);
    this.out.settings([]);
    this.nowMs += ROUND_TRIP_MS;
    this.out.words({ type: FRAME.settings, flags: FLAG.ack, streamId: 0 });
    this.flush(0);
  }

  open(streamId: number): Frame[] {
    this.out.words({ type: FRAME.headers, flags: FLAG.endHeaders, streamId });
    return this.flush(0);
  }

  /** Delivers `out` to the server and returns the frames that the server sends back. */
  flush(nowMs: number): Frame[] {
    for (const { buffer, length } of this.out.take()) {
      this.server.receive(buffer, { start: 0, end: length }, nowMs);
    }
    return this.server.output
      .take()
      .flatMap(({ buffer, length }) => framesOf(buffer.subarray(0, length)));
  }
}

function framesOf(bytes: Uint8Array): Frame[] {
  const frames: Frame[] = [];
  for (let at = 0; at < bytes.length;) {
    const length = uint32(bytes, at) >>> 8;
    const start = at + FRAME_HEADER_BYTES;
    const words = Array.from({ length: length >> 2 }, (_, index) =>
      uint32(bytes, start + 4 * index),
    );
    frames.push({ type: bytes[at + 3] ?? 0, streamId: uint32(bytes, at + 5), words });
    at = start + length;
  }
  return frames;
}

const ignore = (): void => undefined;
const BUFFERS: BufferSource = { take: (length) => new Uint8Array(2 * length), give: ignore };
const ROUND_TRIP_MS = 100;
const WINDOW_MAX = 1_048_576;
