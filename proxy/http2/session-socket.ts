/**
 * Writes a session's output to its socket, one write at a time. While the socket is backpressured,
 * frames stay in the output buffer, and the session stops sending body data once that is full.
 */
import { isSocketMemoryFull, SMALL_READ_BYTES } from "../sockets/socket-memory.ts";
import type { ClientSocket } from "../sockets/types.ts";
import { OUTPUT_BYTES_MAX, type OutputPiece } from "./core/frame-output.ts";
import type { Session } from "./core/session.ts";

interface SessionSocketOptions {
  readonly session: Session;
  readonly socket: Omit<ClientSocket, "resetAndDestroy" | "on">;
  readonly isTls: boolean;
}

/** The clock with which sessions measure round trips. */
export const preciseClock = (): number => performance.now();

/** The socket writer of one connection. */
export class SessionSocket {
  readonly #options: SessionSocketOptions;
  /** Buffers of the last write, which the socket may still be reading. */
  #lent: readonly OutputPiece[] = NOTHING;

  constructor(options: SessionSocketOptions) {
    this.#options = options;
  }

  /** Writes all pending output. If the socket is backpressured, the write is left to `drained`. */
  write(): void {
    if (!this.#options.socket.writableNeedDrain) this.writeLast();
  }

  /** Writes all pending output regardless of backpressure, as is needed before closing. */
  writeLast(): void {
    const { isTls, session, socket } = this.#options;
    const pieces = session.output.take();
    session.wasWritten();
    session.output.bytesMax = isSocketMemoryFull() ? SMALL_READ_BYTES / 2 : OUTPUT_BYTES_MAX;
    if (pieces.length === 0 || socket.destroyed) return;
    const wasIdle = socket.writableLength === 0;
    if (wasIdle) this.#releaseBuffers();
    if (pieces.length > 1) socket.cork();
    for (const { buffer, length } of pieces) socket.write(buffer.subarray(0, length));
    if (pieces.length > 1) socket.uncork();
    this.#lent = pieces;
    // A TLS socket reports completion later, but encrypts immediately if nothing was queued, so the
    // buffers are free.
    if (socket.writableLength === 0 || (isTls && wasIdle)) this.#releaseBuffers();
  }

  /** Handles the socket's drain event: writes pending output and resumes blocked streams. */
  drained(): void {
    this.#releaseBuffers();
    this.write();
    this.#options.session.resume();
  }

  /**
   * Whether the peer has stopped reading, so that more output is buffered than a few streams'
   * headers would explain.
   */
  get isBacklogged(): boolean {
    return this.#options.session.output.length > BACKLOG_BYTES;
  }

  /**
   * Whether the peer keeps triggering reply frames without reading any, so that more output is
   * buffered than open streams could explain.
   */
  get isFlooded(): boolean {
    return this.#options.session.output.length > FLOOD_BYTES;
  }

  #releaseBuffers(): void {
    const { buffers } = this.#options.session;
    for (const { buffer } of this.#lent) buffers.give(buffer);
    this.#lent = NOTHING;
  }
}

const NOTHING: readonly OutputPiece[] = [];
/**
 * Limit on buffered output. Body data never reaches it, because bodies are held back in their
 * streams much earlier.
 */
const BACKLOG_BYTES = 1_048_576;
const FLOOD_BYTES = 16 * BACKLOG_BYTES;
