/**
 * Implements `BiStream` on a bidirectional QUIC stream, with backpressure in both directions.
 *
 * The stream is not read until a listener is set, or while the listener's last promise is pending.
 * The peer then runs out of flow control credit and its `send` waits. A slow reader therefore uses
 * at most one stream window of memory.
 *
 *     open ──FIN both ways──► done        open ──reset, connection lost, bad frame──► broken
 *       └──abort()──► done
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { ActorId, Address, BiStream } from "../../../types.ts";
import { TRANSPORT_CLOSED, TRANSPORT_LIMIT } from "../errors.ts";
import { FrameReader, type FrameLimits } from "./frame-reader.ts";
import { OutboundStream } from "./outbound-stream.ts";
import type { EngineConnection } from "../backends/engine.ts";

/** The interface through which a stream uses its connection. */
export interface StreamHost {
  readonly remote: Address;
  readonly peerActorId: ActorId | null;
  readonly peerIsCorrosion: boolean;
  /** Whether the connection has negotiated `PROTOCOL_REMOVALS`. */
  readonly isForRemovals: boolean;
  /** `send` resolves immediately while no more than this many bytes are queued. */
  readonly streamQueueBytes: number;
  readonly frameLimits: FrameLimits;
  /** Returns null if `bytes` more can be queued, otherwise the error to reject the send with. */
  admit(bytes: number): PatinaError | null;
  /** Schedules a write after data or FIN was queued on the stream. */
  schedule(stream: OutboundStream): void;
  /** Schedules a read because the listener is ready again, even if no new data has arrived. */
  resume(stream: QuicBiStream): void;
  /** Resets both directions and removes the stream. */
  abandon(stream: QuicBiStream): void;
  /** Removes the stream after both directions have finished. */
  release(stream: QuicBiStream): void;
  /** Runs a callback later, so that it is never invoked from within a transport method. */
  defer(task: () => void): void;
}

type FrameListener = (frame: Uint8Array | null) => void | Promise<void>;

export class QuicBiStream implements BiStream {
  readonly id: number;
  readonly remote: Address;
  readonly peerActorId: ActorId | null;
  readonly peerIsCorrosion: boolean;
  readonly isForRemovals: boolean;
  readonly outbound: OutboundStream;
  readonly #host: StreamHost;
  readonly #reader: FrameReader;
  /** Frames that are decoded but not yet delivered. Holds at most the result of one read. */
  #frames: Uint8Array[] = [];
  #listener: FrameListener | null = null;
  #brokenListener: ((error: PatinaError) => void) | null = null;
  /** Whether the listener's last promise is still pending. */
  #isPaused = false;
  /**
   * Whether the peer's FIN has been read. The next field is set once the listener is notified of
   * it.
   */
  #sawEnd = false;
  #deliveredEnd = false;
  /** Whether the stream has finished, been aborted or failed. */
  #isClosed = false;
  #error: PatinaError | null = null;
  #waiting: { resolve: () => void; reject: (error: PatinaError) => void }[] = [];

  constructor(id: number, host: StreamHost) {
    this.id = id;
    this.remote = host.remote;
    this.peerActorId = host.peerActorId;
    this.peerIsCorrosion = host.peerIsCorrosion;
    this.isForRemovals = host.isForRemovals;
    this.#host = host;
    this.#reader = new FrameReader(host.frameLimits);
    this.outbound = new OutboundStream(id, false);
    this.outbound.onProgress = (outcome) => this.#onProgress(outcome);
  }

  /**
   * Queues a frame. Rejects with `TRANSPORT_LIMIT`, or `TRANSPORT_CLOSED` if the stream has ended.
   */
  send(frame: Uint8Array): Promise<void> {
    if (this.#isClosed || this.outbound.isEnding) {
      return Promise.reject(this.#error ?? closedError("the stream is finished or aborted"));
    }
    if (frame.length > this.#host.frameLimits.frameBytesMax) {
      return Promise.reject(limitError("frameBytesMax"));
    }
    const refusal = this.#host.admit(frame.length);
    if (refusal !== null) return Promise.reject(refusal);
    this.outbound.pushFrame(frame);
    this.#host.schedule(this.outbound);
    if (this.outbound.queuedBytes <= this.#host.streamQueueBytes) return Promise.resolve();
    return new Promise((resolve, reject) => this.#waiting.push({ resolve, reject }));
  }

  finish(): void {
    if (this.#isClosed || this.outbound.isEnding) return;
    this.outbound.pushEnd();
    this.#host.schedule(this.outbound);
  }

  abort(): void {
    if (this.#isClosed) return;
    this.#end(closedError("the stream was aborted locally"));
    this.#host.abandon(this);
  }

  onFrame(listener: FrameListener): void {
    this.#listener = listener;
    this.#host.resume(this);
  }

  onBroken(listener: (error: PatinaError) => void): void {
    this.#brokenListener = listener;
    const error = this.#error;
    if (error !== null) this.#host.defer(() => listener(error));
  }

  /**
   * Reads available data and delivers complete frames. Returns the number of bytes read, which can
   * exceed `budgetBytes` by up to one read.
   */
  read(native: EngineConnection, scratch: Buffer, budgetBytes: number): number {
    let total = 0;
    this.#deliver();
    while (this.#canRead() && total < budgetBytes) {
      let part: [number, boolean] | null;
      try {
        part = native.streamRecv(this.id, scratch);
      } catch (thrown) {
        this.breakWith(resetError(`the peer reset the stream: ${errorText(thrown)}`));
        return total;
      }
      if (part === null) break;
      const [length, isEnd] = part;
      total += length;
      this.#take(scratch.subarray(0, length), isEnd);
    }
    return total;
  }

  /**
   * Fails the stream and notifies the `onBroken` listener, unless it has finished or been aborted.
   */
  breakWith(error: PatinaError): void {
    if (this.#isClosed) return;
    this.#end(error);
    this.#error = error;
    this.#host.abandon(this);
    const listener = this.#brokenListener;
    if (listener !== null) this.#host.defer(() => listener(error));
  }

  #canRead(): boolean {
    return this.#listener !== null && !this.#isPaused && !this.#sawEnd && !this.#isClosed;
  }

  #take(bytes: Uint8Array, isEnd: boolean): void {
    const pushed = this.#reader.push(bytes, this.#frames);
    const result = pushed.ok && isEnd ? this.#reader.end() : pushed;
    if (isEnd) this.#sawEnd = true;
    this.#deliver();
    if (result.ok) return;
    this.breakWith(
      result.error === "cutShort"
        ? closedError("the stream ended in the middle of a frame")
        : limitError(result.error),
    );
  }

  #deliver(): void {
    const listener = this.#listener;
    if (listener === null) return;
    let delivered = 0;
    while (delivered < this.#frames.length && !this.#isPaused && !this.#isClosed) {
      this.#call(listener, this.#frames[delivered] ?? null);
      delivered += 1;
    }
    if (delivered > 0) this.#frames = this.#frames.slice(delivered);
    const isRead = this.#sawEnd && this.#frames.length === 0;
    if (isRead && !this.#deliveredEnd && !this.#isPaused && !this.#isClosed) {
      this.#deliveredEnd = true;
      this.#call(listener, null);
      this.#finishIfDone();
    }
  }

  #call(listener: FrameListener, frame: Uint8Array | null): void {
    const pending = listener(frame);
    if (pending === undefined) return;
    this.#isPaused = true;
    pending.then(
      () => {
        this.#isPaused = false;
        this.#host.resume(this);
      },
      (thrown: unknown) => {
        this.breakWith(closedError("the stream's frame listener failed", thrown));
      },
    );
  }

  #onProgress(outcome: "drained" | "blocked" | "broken"): void {
    if (outcome === "broken") {
      this.breakWith(resetError(`the peer stopped reading: ${this.outbound.brokenBy}`));
      return;
    }
    if (this.outbound.queuedBytes <= this.#host.streamQueueBytes / 2) {
      for (const { resolve } of this.#waiting.splice(0)) resolve();
    }
    this.#finishIfDone();
  }

  #finishIfDone(): void {
    if (this.#isClosed || !this.#deliveredEnd || !this.outbound.isFinished) return;
    this.#isClosed = true;
    this.#host.release(this);
  }

  #end(error: PatinaError): void {
    this.#isClosed = true;
    this.#frames = [];
    for (const { reject } of this.#waiting.splice(0)) reject(error);
  }
}

/** Creates a `TRANSPORT_CLOSED` error with the given reason. */
export function closedError(reason: string, cause?: unknown): PatinaError {
  return new PatinaError(TRANSPORT_CLOSED, reason, { cause, details: { reason } });
}

function resetError(reason: string): PatinaError {
  return new PatinaError(TRANSPORT_CLOSED, reason, { details: { reason, isReset: true } });
}

/** Returns whether a stream has failed because the peer aborted it, and not with its connection. */
export function isResetByPeer(error: PatinaError): boolean {
  return error.details["isReset"] === true;
}

/** Creates a `TRANSPORT_LIMIT` error that names the limit. */
export function limitError(limit: string): PatinaError {
  return new PatinaError(TRANSPORT_LIMIT, `transport limit exceeded: ${limit}`, {
    details: { limit },
  });
}
