/**
 * Runs sync sessions on transport streams, converting between frames and messages for the sync
 * client and server state machines.
 *
 * Each session ID maps to one stream. Stream events after a session was aborted are ignored.
 * Compression happens here because zstd is part of the runtime, which the state machines do not
 * use. Responses are compressed only if this replica has compression enabled and the client
 * supports it.
 */
import { assert } from "#base/errors.ts";
import { failure, success, type Result } from "#base/result.ts";
import type { SyncClientInput, SyncClientOutput } from "../../core/sync/client-types.ts";
import type { SessionMessage } from "../../core/sync/messages.ts";
import type { SyncServerInput, SyncServerOutput } from "../../core/sync/sync-server.ts";
import {
  decodeSyncMessage,
  decodeSyncStart,
  encodeSyncChangeset,
  encodeSyncCompressed,
  encodeSyncMessage,
  encodeSyncStart,
} from "../../core/wire/sync-messages.ts";
import type { BiStream, Changeset, Transport } from "../../types.ts";
import { isSnapshotFrame } from "../../snapshots/snapshot-messages.ts";
import { isApiHello } from "../api-streams.ts";
import type { Zstd } from "../compression/zstd.ts";
import type { NodeNames } from "../../corrosion/node-names.ts";

/** The sync client's effects that operate on streams. */
type ClientStreamOutput = Extract<
  SyncClientOutput,
  { kind: "open" | "send" | "finish" | "leave" | "abort" | "reading" }
>;

/** The sync server's effects that operate on streams. */
type ServerStreamOutput = Extract<SyncServerOutput, { kind: "send" | "finish" | "abort" }>;

/** Counters since startup, for client and server sessions together. */
export interface SyncStreamStats {
  /** Received frames that were not valid messages. */
  badFrames: number;
  /** Bytes of frames written to streams, including their length prefixes. */
  sentBytes: number;
  /** Bytes of frames received. */
  receivedBytes: number;
}

/** Callbacks that deliver stream events to the sync client and the sync server. */
export interface SyncStreamEvents {
  client(input: SyncClientInput): void;
  server(input: SyncServerInput): void;
  /** Takes over a stream whose first frame requests a snapshot. */
  snapshot?(stream: BiStream, frame: Uint8Array): void;
  /** Takes over a stream whose first frame is the hello of an API stream. */
  readonly api?: ((stream: BiStream) => void) | undefined;
}

/** A client session's stream, and which sides have sent FIN. */
interface ClientStream {
  readonly stream: BiStream;
  hasFinished: boolean;
  hasPeerFinished: boolean;
}

/** All sync streams of one replica. */
export class SyncStreams {
  readonly stats: SyncStreamStats = { badFrames: 0, sentBytes: 0, receivedBytes: 0 };
  readonly #transport: Transport;
  readonly #events: SyncStreamEvents;
  readonly #clientStreams = new Map<number, ClientStream>();
  /** Streams of sessions that we left and that still await the server's FIN, oldest first. */
  readonly #left = new Set<BiStream>();
  readonly #serverStreams = new Map<number, BiStream>();
  /** Server sessions whose responses are compressed. */
  readonly #compressing = new Set<number>();
  readonly #zstd: Zstd;
  readonly #names: NodeNames;
  /** Client sessions whose stream is being opened. */
  readonly #opening = new Map<number, "wanted" | "givenUp">();
  #nextServerSession = 1;
  /** Set while the sync client has paused reading. The promise resolves when it resumes. */
  #pause: { readonly over: Promise<void>; readonly end: () => void } | null = null;

  /** If `zstd` is disabled, responses are not compressed and compression is not requested. */
  constructor(
    transport: Transport,
    events: SyncStreamEvents,
    parts: { readonly zstd: Zstd; readonly names: NodeNames },
  ) {
    this.#transport = transport;
    this.#zstd = parts.zstd;
    this.#names = parts.names;
    this.#events = events;
  }

  /** Number of open client and server streams. */
  get openCount(): number {
    return this.#clientStreams.size + this.#left.size + this.#serverStreams.size;
  }

  /** Starts a server session on a stream that a peer opened. */
  accept(stream: BiStream): void {
    const sessionId = this.#nextServerSession++;
    this.#serverStreams.set(sessionId, stream);
    let isFirst = true;
    stream.onBroken(() => this.#endServer(sessionId, "broken"));
    stream.onFrame((frame) => {
      if (!this.#serverStreams.has(sessionId)) return;
      if (frame === null) return this.#events.server({ kind: "finished", sessionId });
      if (isFirst && this.#events.snapshot !== undefined && isSnapshotFrame(frame)) {
        this.#endServer(sessionId, "broken");
        return this.#events.snapshot(stream, frame);
      }
      if (isFirst && this.#events.api !== undefined && isApiHello(frame)) {
        this.#endServer(sessionId, "broken");
        return this.#events.api(stream);
      }
      this.stats.receivedBytes += frame.length;
      const message = isFirst ? readStart(frame, stream) : this.#readMessage(frame);
      isFirst = false;
      if (!message.ok) {
        this.stats.badFrames++;
        stream.abort();
        return this.#endServer(sessionId, "broken");
      }
      const { value } = message;
      const isCompressing = value.kind === "start" && value.supportsCompression;
      if (isCompressing && this.#zstd.isEnabled) this.#compressing.add(sessionId);
      this.#events.server({ kind: "message", sessionId, message: value });
    });
    this.#events.server({ kind: "accepted", sessionId });
  }

  /** Performs an effect of the sync client. */
  performClient(output: ClientStreamOutput): void {
    switch (output.kind) {
      case "open":
        void this.#open(output.sessionId, output.peer.address);
        return;
      case "send":
        for (const frame of framesOf(this.#withTerms(output.message))) {
          this.#send(this.#clientStreams.get(output.sessionId)?.stream, frame);
        }
        return;
      case "finish":
        return this.#finishClient(output.sessionId);
      case "leave":
        return this.#leave(output.sessionId);
      case "abort": {
        const { sessionId } = output;
        if (this.#opening.has(sessionId)) this.#opening.set(sessionId, "givenUp");
        this.#clientStreams.get(sessionId)?.stream.abort();
        this.#clientStreams.delete(sessionId);
        return;
      }
      case "reading":
        return this.#setPaused(output.isPaused);
    }
  }

  /** Performs an effect of the sync server. */
  performServer(output: ServerStreamOutput): void {
    const stream = this.#serverStreams.get(output.sessionId);
    switch (output.kind) {
      case "send":
        if (output.message.kind === "changesets")
          void this.#sendChangesets(output.sessionId, output);
        else for (const frame of framesOf(output.message)) this.#send(stream, frame);
        return;
      case "finish":
        this.#forgetServer(output.sessionId);
        stream?.finish();
        return;
      case "abort":
        this.#forgetServer(output.sessionId);
        stream?.abort();
        return;
    }
  }

  /** Sets `supportsCompression` on a session's start message if compression is enabled. */
  #withTerms(message: SessionMessage): SessionMessage {
    if (message.kind !== "start" || !this.#zstd.isEnabled) return message;
    return { ...message, supportsCompression: true };
  }

  async #open(sessionId: number, address: string): Promise<void> {
    this.#opening.set(sessionId, "wanted");
    let stream: BiStream;
    try {
      stream = await this.#transport.openBi(address);
    } catch (error) {
      this.#opening.delete(sessionId);
      // The transport has already logged and counted the cause. For sync, the failure only means
      // that one peer fewer is available.
      if (error instanceof Error) return this.#events.client({ kind: "openFailed", sessionId });
      throw error;
    }
    const isWanted = this.#opening.get(sessionId) === "wanted";
    this.#opening.delete(sessionId);
    if (!isWanted) return stream.abort();
    const entry = { stream, hasFinished: false, hasPeerFinished: false };
    this.#clientStreams.set(sessionId, entry);
    stream.onBroken(() => {
      this.#left.delete(stream);
      if (!this.#clientStreams.delete(sessionId)) return;
      this.#events.client({ kind: "broken", sessionId });
    });
    stream.onFrame((frame) => this.#onClientFrame(sessionId, entry, frame));
    this.#events.client({ kind: "opened", sessionId });
  }

  #finishClient(sessionId: number): void {
    const entry = this.#clientStreams.get(sessionId);
    if (!entry) return;
    entry.hasFinished = true;
    entry.stream.finish();
    if (entry.hasPeerFinished) this.#clientStreams.delete(sessionId);
  }

  #leave(sessionId: number): void {
    const entry = this.#clientStreams.get(sessionId);
    if (!entry) return;
    this.#clientStreams.delete(sessionId);
    entry.stream.finish();
    if (entry.hasPeerFinished) return;
    this.#left.add(entry.stream);
    if (this.#left.size <= LEFT_MAX) return;
    const [oldest] = this.#left;
    oldest?.abort();
    if (oldest) this.#left.delete(oldest);
  }

  #onClientFrame(
    sessionId: number,
    entry: ClientStream,
    frame: Uint8Array | null,
  ): void | Promise<void> {
    if (this.#clientStreams.get(sessionId) !== entry) {
      if (frame === null) this.#left.delete(entry.stream);
      return;
    }
    if (frame === null) {
      entry.hasPeerFinished = true;
      if (entry.hasFinished) this.#clientStreams.delete(sessionId);
      return this.#events.client({ kind: "finished", sessionId });
    }
    this.stats.receivedBytes += frame.length;
    const message = this.#readMessage(frame);
    if (!message.ok) {
      this.stats.badFrames++;
      this.#clientStreams.delete(sessionId);
      entry.stream.abort();
      return this.#events.client({ kind: "broken", sessionId });
    }
    const answer = this.#isRenamed(entry.stream) ? this.#fromNode(message.value) : message.value;
    this.#events.client({ kind: "message", sessionId, message: answer });
    return this.#pause?.over;
  }

  #setPaused(isPaused: boolean): void {
    if (!isPaused) {
      this.#pause?.end();
      this.#pause = null;
      return;
    }
    if (this.#pause) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#pause = { over: promise, end: resolve };
  }

  #send(stream: BiStream | undefined, frame: Uint8Array): void {
    // Ignore send errors, because `onBroken` reports a broken stream and ends the session.
    if (stream !== undefined) this.#write(stream, frame).catch(ignoreBroken);
  }

  async #write(stream: BiStream, frame: Uint8Array): Promise<void> {
    await stream.send(frame);
    this.stats.sentBytes += frame.length + PREFIX_BYTES;
  }

  async #sendChangesets(
    sessionId: number,
    output: Extract<ServerStreamOutput, { kind: "send" }>,
  ): Promise<void> {
    const stream = this.#serverStreams.get(sessionId);
    if (!stream || output.message.kind !== "changesets") return;
    const isCompressing = this.#compressing.has(sessionId);
    const isRenamed = this.#isRenamed(stream);
    const frames = output.message.changesets.map((one) => {
      const changeset = isRenamed ? this.#names.forNode(one) : one;
      return isCompressing ? this.#encodeCompressed(changeset) : encodeSyncChangeset(changeset);
    });
    const startedMs = performance.now();
    try {
      await Promise.all(frames.map((frame) => this.#write(stream, frame)));
    } catch (error) {
      return ignoreBroken(error);
    }
    const tookMs = performance.now() - startedMs;
    this.#events.server({ kind: "sent", sessionId, frames: frames.length, tookMs });
  }

  /** Returns whether table names must be translated for this peer. */
  #isRenamed({ peerIsCorrosion = false }: BiStream): boolean {
    return peerIsCorrosion && this.#names.differ;
  }

  #fromNode(message: SessionMessage): SessionMessage {
    if (message.kind !== "changesets") return message;
    return { ...message, changesets: message.changesets.map((one) => this.#names.fromNode(one)) };
  }

  #encodeCompressed(changeset: Changeset): Uint8Array {
    const compressed = changeset.kind === "full" ? this.#zstd.compressChange(changeset) : null;
    return compressed ? encodeSyncCompressed(compressed) : encodeSyncChangeset(changeset);
  }

  #readMessage(frame: Uint8Array): Result<SessionMessage, string> {
    const message = decodeSyncMessage(frame, true);
    if (!message.ok) return message;
    if (message.value.kind !== "compressedChangeset") return success(message.value);
    return this.#zstd.decompressSyncResponse(message.value.compressed);
  }

  #endServer(sessionId: number, kind: "broken"): void {
    if (this.#forgetServer(sessionId)) this.#events.server({ kind, sessionId });
  }

  #forgetServer(sessionId: number): boolean {
    this.#compressing.delete(sessionId);
    return this.#serverStreams.delete(sessionId);
  }
}

function framesOf(message: SessionMessage): Uint8Array[] {
  if (message.kind === "start") return [encodeSyncStart(message)];
  if (message.kind === "changesets") return message.changesets.map(encodeSyncChangeset);
  assert(message.kind !== "unreadable", "an unreadable change must not be sent to a peer");
  return [encodeSyncMessage(message)];
}

/**
 * Decodes a start frame. If the peer's certificate contains an actor ID, the frame must match it.
 */
function readStart(
  frame: Uint8Array,
  { peerActorId = null }: BiStream,
): Result<SessionMessage, string> {
  const start = decodeSyncStart(frame);
  if (!start.ok) return start;
  if (peerActorId !== null && start.value.actorId !== peerActorId) {
    return failure(
      `the session claims actor ${start.value.actorId}, but the certificate is for ${peerActorId}`,
    );
  }
  return success({ kind: "start", ...start.value });
}

function ignoreBroken(error: unknown): void {
  if (!(error instanceof Error)) throw error;
}

/**
 * Maximum number of streams that we have finished and that await the server's FIN, which normally
 * takes one round trip. The value is arbitrary, but below the 32 streams per peer that Corrosion
 * allows.
 */
const LEFT_MAX = 16;
/** Size of a frame's length prefix. */
const PREFIX_BYTES = 4;
