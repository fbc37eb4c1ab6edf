import { expect, test, vi } from "vitest";
import type { BiStream } from "../types.ts";
import { LateEvents } from "./late-events.ts";

const PEER = "127.0.0.1:1";

test("LateEvents delivers copies of early datagrams in order, before later ones", () => {
  const { late, connect, datagrams } = setUp();
  const buffer = Buffer.alloc(1);
  for (const byte of [1, 2]) late.handlers.datagram(buffer.fill(byte), PEER, "actor");
  connect();
  late.handlers.datagram(buffer.fill(3), PEER, "actor");
  expect(datagrams).toEqual([1, 2, 3].map((byte) => [byte, PEER, "actor"]));
});

test("LateEvents buffers at most 256 datagrams", () => {
  const { late, connect, datagrams } = setUp();
  for (let count = 0; count < 1_000; count += 1) late.handlers.datagram(Buffer.alloc(1), PEER);
  connect();
  expect(datagrams).toHaveLength(256);
});

test("LateEvents drops early broadcasts and aborts early sync streams", () => {
  const { late, connect, onStream } = setUp();
  const abort = vi.fn<() => void>();
  const openStreams = (): void => {
    late.handlers.uniFrames([], PEER);
    const onFrame: BiStream["onFrame"] = (receive) => void receive(Buffer.alloc(4));
    late.handlers.biStream({ abort, onFrame } as unknown as BiStream);
  };
  openStreams();
  connect();
  expect([abort.mock.calls.length, onStream.mock.calls.length]).toEqual([1, 0]);
  openStreams();
  expect([abort.mock.calls.length, onStream.mock.calls.length]).toEqual([1, 2]);
});

function setUp() {
  const late = new LateEvents();
  const datagrams: unknown[] = [];
  const onStream = vi.fn<() => void>();
  const ignore = (): void => undefined;
  const connect = (): void =>
    late.connect({
      run: ignore,
      transportEvents: {
        datagram: (bytes, ...sender) => void datagrams.push([bytes[0], ...sender]),
        uniFrames: onStream,
        biStream: onStream,
        rtt: ignore,
        connection: ignore,
      },
    });
  return { late, connect, datagrams, onStream };
}
