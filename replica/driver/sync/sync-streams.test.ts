/** Tests `SyncStreams` with in-memory streams, for which the test plays the remote peer. */
import { beforeEach, describe, expect, test } from "vitest";
import { PatinaError } from "#base/errors.ts";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import type { SyncClientInput } from "../../core/sync/client-types.ts";
import type { SyncServerInput } from "../../core/sync/sync-server.ts";
import { encodeChange } from "../../core/wire/changeset-codec.ts";
import { changeBytes } from "../../core/wire/encoded-changeset.ts";
import { decodeSyncMessage, encodeSyncStart } from "../../core/wire/sync-messages.ts";
import type { BiStream, FullChangeset, Transport } from "../../types.ts";
import { Zstd } from "../compression/zstd.ts";
import { NodeNames } from "../../corrosion/node-names.ts";
import { SyncStreams } from "./sync-streams.ts";

const PEER = { actorId: ACTOR_B, address: "127.0.0.1:4002", clusterId: 0, ring: null };
const START = {
  kind: "start",
  actorId: ACTOR_A,
  traceparent: null,
  tracestate: null,
  clusterId: 0,
  supportsCompression: false,
} as const;

/** A compressor with compression disabled. */
const PLAIN = new Zstd({ isEnabled: false, level: 3, folder: null, file: null });

/** A name translator that renames no tables. */
const SAME = new NodeNames(() => new Set(), PLAIN);

let received: (SyncClientInput | SyncServerInput)[];
let streams: SyncStreams;
let opened: FakeStream[];
let dial: (stream: BiStream) => Promise<BiStream>;

beforeEach(() => {
  received = [];
  opened = [];
  dial = (stream) => Promise.resolve(stream);
  const transport = {
    openBi: () => {
      const stream = new FakeStream();
      opened.push(stream);
      return dial(stream);
    },
  } as unknown as Transport;
  const events = {
    client: (input: SyncClientInput) => received.push(input),
    server: (input: SyncServerInput) => received.push(input),
  };
  streams = new SyncStreams(transport, events, { zstd: PLAIN, names: SAME });
});

describe("SyncStreams as a client", () => {
  test("a session opens a stream, sends its request and receives the responses in order", async () => {
    const stream = await open(1);
    streams.performClient({ kind: "send", sessionId: 1, message: START });
    expect(stream.sent).toHaveLength(1);
    streams.performClient({ kind: "finish", sessionId: 1 });
    expect([stream.isFinished, streams.openCount]).toEqual([true, 1]);

    const answers = framesOf([changeset(1), changeset(2)]);
    for (const frame of answers) await stream.receive(frame);
    await stream.receive(null);
    expect(received.slice(1)).toMatchObject([
      { kind: "message", sessionId: 1, message: { kind: "changesets" } },
      { kind: "message", sessionId: 1, message: { kind: "changesets" } },
      { kind: "finished", sessionId: 1 },
    ]);
    expect(received.flatMap(bytesOfResponse)).toEqual(
      [changeset(1), changeset(2)].map(encodeChange),
    );
    expect(streams.openCount).toBe(0);
  });

  test("a failed connection is reported as openFailed", async () => {
    dial = () => Promise.reject(new PatinaError("TRANSPORT_CONNECT", "nobody"));
    streams.performClient({ kind: "open", sessionId: 1, peer: PEER });
    await settled();
    expect(received).toEqual([{ kind: "openFailed", sessionId: 1 }]);
  });

  test("a session aborted while connecting has its stream aborted and gets no events", async () => {
    streams.performClient({ kind: "open", sessionId: 1, peer: PEER });
    streams.performClient({ kind: "abort", sessionId: 1 });
    await settled();
    expect(opened[0]?.isAborted).toBe(true);
    expect([received, streams.openCount]).toEqual([[], 0]);
  });

  test("leaving a session sends FIN and waits for the server's FIN, for at most 16 streams", async () => {
    const first = await open(1);
    streams.performClient({ kind: "leave", sessionId: 1 });
    expect([first.isFinished, first.isAborted, streams.openCount]).toEqual([true, false, 1]);
    await first.receive(framesOf([changeset(1)])[0]!);
    await first.receive(null);
    expect([received.length, streams.openCount]).toEqual([1, 0]);
    const silent: FakeStream[] = [];
    for (let sessionId = 2; sessionId <= 19; sessionId += 1) {
      silent.push(await open(sessionId));
      streams.performClient({ kind: "leave", sessionId });
    }
    expect(silent.map(({ isAborted }) => isAborted).filter(Boolean)).toHaveLength(2);
    expect([silent[1]?.isAborted, streams.openCount]).toEqual([true, 16]);
  });

  test("an invalid frame aborts the stream and reports the session as broken once", async () => {
    const stream = await open(1);
    await stream.receive(Buffer.from("no message"));
    await stream.receive(framesOf([changeset(1)])[0]!);
    stream.break();
    expect(received.slice(1)).toEqual([{ kind: "broken", sessionId: 1 }]);
    expect([stream.isAborted, streams.stats.badFrames, streams.openCount]).toEqual([true, 1, 0]);
  });

  test("a response with a malformed value is passed on to the store and does not end the session", async () => {
    const stream = await open(1);
    const [frame, next] = framesOf([changeset(1), changeset(2)]);
    // Corrupt the value "started", which contains the frame's last "d".
    frame!.set([0xff], frame!.lastIndexOf(0x64));
    await stream.receive(frame!);
    await stream.receive(next!);
    expect(received.slice(1)).toMatchObject([
      { message: { kind: "changesets", changesets: [{ version: 1, problem: "text-malformed" }] } },
      { kind: "message", message: { kind: "changesets" } },
    ]);
    expect([stream.isAborted, streams.stats.badFrames]).toEqual([false, 0]);
  });

  test("frames are backpressured while reading is paused", async () => {
    const stream = await open(1);
    const [frame] = framesOf([changeset(1)]);
    streams.performClient({ kind: "reading", isPaused: true });
    let isTaken = false;
    const taken = stream.receive(frame!).then(() => (isTaken = true));
    await settled();
    expect(isTaken).toBe(false);
    streams.performClient({ kind: "reading", isPaused: false });
    await taken;
    expect(isTaken).toBe(true);
  });

  test("a send on a broken stream reports no error besides the broken event", async () => {
    const stream = await open(1);
    stream.isBroken = true;
    streams.performClient({ kind: "send", sessionId: 1, message: START });
    await settled();
    stream.break();
    expect(received.slice(1)).toEqual([{ kind: "broken", sessionId: 1 }]);
  });
});

describe("SyncStreams as a server", () => {
  test("the first frame is decoded as the session start, and FIN is reported as finished", async () => {
    const stream = accepted();
    await stream.receive(startFrame());
    await stream.receive(null);
    expect(received).toEqual([
      { kind: "accepted", sessionId: 1 },
      { kind: "message", sessionId: 1, message: START },
      { kind: "finished", sessionId: 1 },
    ]);
  });

  test("each changeset is sent as one frame, and a sent event follows when all are written", async () => {
    const stream = accepted();
    const message = { kind: "changesets", changesets: [changeset(1), changeset(2)] } as const;
    streams.performServer({ kind: "send", sessionId: 1, message });
    expect(stream.sent).toHaveLength(2);
    expect(received).toHaveLength(1);
    await settled();
    expect(received.at(-1)).toMatchObject({ kind: "sent", sessionId: 1, frames: 2 });
  });

  test("a start frame whose actor ID does not match the certificate breaks the session", async () => {
    const stream = accepted(ACTOR_B);
    await stream.receive(startFrame());
    expect(received.slice(1)).toEqual([{ kind: "broken", sessionId: 1 }]);
    expect([stream.isAborted, streams.stats.badFrames]).toEqual([true, 1]);
    const honest = accepted(START.actorId);
    await honest.receive(startFrame());
    expect(received.at(-1)).toMatchObject({ kind: "message", sessionId: 2 });
  });

  test("a first frame that is not a session start breaks the session", async () => {
    const stream = accepted();
    await stream.receive(framesOf([changeset(1)])[0]!);
    await stream.receive(startFrame());
    expect(received.slice(1)).toEqual([{ kind: "broken", sessionId: 1 }]);
    expect([stream.isAborted, streams.openCount]).toEqual([true, 0]);
  });

  test("stream events after a session is aborted are ignored", async () => {
    const stream = accepted();
    streams.performServer({ kind: "abort", sessionId: 1 });
    await stream.receive(startFrame());
    stream.break();
    expect(received).toEqual([{ kind: "accepted", sessionId: 1 }]);
  });
});

test("sync responses are compressed only if the client supports it and the server has it enabled", () => {
  const zstd = new Zstd({ isEnabled: true, level: 3, folder: null, file: null });
  const [row] = changeset(1).changes;
  const large = { ...changeset(1), changes: [{ ...row!, val: "x".repeat(2000) }] };
  const answer = (supportsCompression: boolean, by: Zstd): Uint8Array =>
    recorded((other, stream) => {
      other.accept(stream);
      void stream.receive(encodeSyncStart({ ...START, supportsCompression }));
      const message = { kind: "changesets", changesets: [large] } as const;
      other.performServer({ kind: "send", sessionId: 1, message });
    }, by)[0]!;
  const compressed = decodeSyncMessage(answer(true, zstd));
  expect(compressed).toMatchObject({ ok: true, value: { kind: "compressedChangeset" } });
  expect(answer(true, zstd).length).toBeLessThan(200);
  expect(answer(false, zstd).length).toBeGreaterThan(2000);
  expect(answer(true, PLAIN).length).toBeGreaterThan(2000);
});

async function open(sessionId: number): Promise<FakeStream> {
  streams.performClient({ kind: "open", sessionId, peer: PEER });
  await settled();
  expect(received.at(-1)).toEqual({ kind: "opened", sessionId });
  return opened.at(-1)!;
}

function accepted(peerActorId: string | null = null): FakeStream {
  const stream = new FakeStream();
  stream.peerActorId = peerActorId;
  streams.accept(stream);
  return stream;
}

/** Returns the frames that a server sends for these changesets. */
function framesOf(changesets: readonly FullChangeset[]): Uint8Array[] {
  return recorded((other, stream) => {
    other.accept(stream);
    const message = { kind: "changesets", changesets } as const;
    other.performServer({ kind: "send", sessionId: 1, message });
  });
}

function startFrame(): Uint8Array {
  return encodeSyncStart(START);
}

function recorded(
  say: (other: SyncStreams, stream: FakeStream) => void,
  zstd = PLAIN,
): Uint8Array[] {
  const nobody = { client: () => undefined, server: () => undefined };
  const stream = new FakeStream();
  say(new SyncStreams({} as Transport, nobody, { zstd, names: SAME }), stream);
  return stream.sent;
}

function bytesOfResponse(input: SyncClientInput | SyncServerInput): Uint8Array[] {
  const message = input.kind === "message" ? input.message : null;
  return message?.kind === "changesets" ? message.changesets.map(changeBytes) : [];
}

/** Waits for pending promises to settle. */
async function settled(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
}

function changeset(version: number): FullChangeset {
  const change = {
    table: "machines",
    pk: Uint8Array.of(1, 0x0b, 1, 0x61),
    cid: "state",
    val: "started",
    colVersion: 1,
    seq: 0,
    cl: 1,
  };
  const seqs = { start: 0, end: 0 };
  return { kind: "full", actorId: ACTOR_B, version, changes: [change], seqs, lastSeq: 0, ts: 16n };
}

/** The local end of a stream. The test acts as the remote end. */
class FakeStream implements BiStream {
  readonly remote = PEER.address;
  peerActorId: string | null = null;
  readonly sent: Uint8Array[] = [];
  isFinished = false;
  isAborted = false;
  isBroken = false;
  #onFrame: (frame: Uint8Array | null) => void | Promise<void> = () => undefined;
  #onBroken: (error: PatinaError) => void = () => undefined;

  send(frame: Uint8Array): Promise<void> {
    if (this.isBroken) return Promise.reject(new PatinaError("TRANSPORT_STREAM", "broken"));
    this.sent.push(Uint8Array.from(frame));
    return Promise.resolve();
  }

  finish(): void {
    this.isFinished = true;
  }

  abort(): void {
    this.isAborted = true;
  }

  onFrame(listener: (frame: Uint8Array | null) => void | Promise<void>): void {
    this.#onFrame = listener;
  }

  onBroken(listener: (error: PatinaError) => void): void {
    this.#onBroken = listener;
  }

  async receive(frame: Uint8Array | null): Promise<void> {
    await this.#onFrame(frame);
  }

  break(): void {
    this.#onBroken(new PatinaError("TRANSPORT_STREAM", "broken"));
  }
}
