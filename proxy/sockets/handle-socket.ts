/**
 * The socket class that the HTTP engine uses, on top of a native or Node handle. It implements
 * write queueing, backpressure and half-close.
 *
 * For the methods in `ClientSocket`, it behaves like a `net.Socket` with `allowHalfOpen` and
 * `onread`. It omits Node's two streams, which cost CPU on every connection and write.
 */
import { constants } from "node:os";
import { getSystemErrorName } from "node:util";
import {
  type ClientSocket,
  type ReadInto,
  type HandleOwner,
  type SocketHandle,
  type Splice,
  type TlsHandshake,
  type TlsServer,
  WRITE_PENDING,
} from "./types.ts";
import type { PeerCertificate } from "./core/client-tls.ts";
import { GrowingBuffer } from "./growing-buffer.ts";
import { poison } from "./poison.ts";
import { STREAM_BYTES } from "./read-buffers.ts";
import {
  isSocketMemoryFull,
  SMALL_READ_BYTES,
  socketMemory,
  waitingCopyOf,
} from "./socket-memory.ts";

/** Redirects a socket's input to another socket without copying it through JavaScript. */
export interface Splicer {
  nextSplice(): Splice | null;
  spliced(length: number): void;
}

export class HandleSocket implements ClientSocket, HandleOwner {
  writableLength = 0;
  writableNeedDrain = false;
  destroyed = false;
  alpnProtocol: "h2" | null = null;
  readBuffer: Buffer;
  /**
   * If set, receives incoming bytes instead of `onread`. The bytes are valid only during the call.
   */
  divertTo: ((bytes: Buffer) => void) | null = null;
  /**
   * If set, write errors from a closed peer are ignored, and a read reports the close instead. See
   * `readAfterReset` in `proxy/upstream/dial.ts`.
   */
  readsAfterReset = false;
  splicer: Splicer | null = null;
  /** The running bridge of this socket. Writing, pausing, ending or closing stops it first. */
  bridge: { stop(): void } | null = null;

  #handle: SocketHandle;
  readonly #onread: ReadInto;
  /** Size of the write in progress. There is at most one. */
  #writingBytes = 0;
  /** Whether `socketMemory` counts the pending writes. Otherwise the first one causes backpressure. */
  #hasReservation = false;
  #queued: (Uint8Array | GrowingBuffer)[] | null = null;
  #whenWritten: (() => void) | null = null;
  #isCorked = false;
  #sending: "open" | "ending" | "ended" = "open";
  #hasPeerEnded = false;
  #onSecure: ((isResumed: boolean) => void) | null = null;
  /**
   * `close` can have several listeners. For the other events, the last listener replaces earlier
   * ones.
   */
  readonly #onClose: Listener[] = [];
  #onConnect: Listener | null = null;
  #onEnd: Listener | null = null;
  #onDrain: Listener | null = null;
  #onError: ErrorListener | null = null;

  constructor(handle: SocketHandle, onread: ReadInto) {
    this.#handle = handle;
    this.#onread = onread;
    this.readBuffer = onread.buffer() as Buffer;
    handle.start(this);
  }

  get remoteAddress(): string | undefined {
    return this.destroyed ? undefined : this.#handle.remoteAddress;
  }

  get fd(): number | undefined {
    return this.#handle.fd;
  }

  /**
   * The handle to use as a splice target. Null if writes are pending or the socket is no longer
   * writable.
   */
  get idleHandle(): SocketHandle | null {
    const isIdle = this.writableLength === 0 && this.#sending === "open" && !this.destroyed;
    return isIdle ? this.#handle : null;
  }

  /** Returns the local or remote address. Each call makes a system call. */
  placeOf(side: "local" | "remote"): ReturnType<SocketHandle["placeOf"]> {
    return this.destroyed ? undefined : this.#handle.placeOf(side);
  }

  /** Returns the peer's certificate after a TLS handshake, or null if it has sent none. */
  peerCertificate(): PeerCertificate | null {
    return this.#handle.peerCertificate?.() ?? null;
  }

  /** See `SocketHandle.requireCloseNotify`. */
  requireCloseNotify(): void {
    this.#handle.requireCloseNotify?.();
  }

  on(event: "connect" | "end" | "drain" | "error" | "close", listener: ErrorListener): void {
    if (event === "close") this.#onClose.push(listener as Listener);
    else if (event === "end") this.#onEnd = listener as Listener;
    else if (event === "drain") this.#onDrain = listener as Listener;
    else if (event === "connect") this.#onConnect = listener as Listener;
    else this.#onError = listener;
  }

  /** Sets the callback for when an outgoing TLS connection has completed its handshake. */
  whenSecure(then: () => void): void {
    this.#onSecure = then;
  }

  /**
   * Starts a server-side TLS handshake. `first` holds bytes that were already read. A failed
   * handshake closes the socket.
   */
  secure(
    server: TlsServer,
    { first, ...handshake }: TlsHandshake & { readonly first: Buffer },
    then: (isResumed: boolean) => void,
  ): void {
    this.#onSecure = then;
    this.#handle = server.secure(this.#handle, first, handshake);
    this.#handle.start(this);
  }

  /** Delivers previously diverted bytes to `onread`, as if they had just been read. */
  unread(bytes: Buffer): void {
    if (bytes.length > 0 && !this.destroyed) this.#pass(bytes, bytes.length);
  }

  write(bytes: Uint8Array, whenWritten?: () => void): boolean {
    this.bridge?.stop();
    if (this.#sending !== "open") this.destroy();
    if (this.destroyed) return false;
    if (bytes.length > 0) {
      this.writableLength += bytes.length;
      if (this.#writingBytes > 0 || this.#isCorked) this.#queue(bytes);
      else this.#started(this.#handle.write(bytes));
    }
    if (whenWritten !== undefined) this.#afterWrites(whenWritten);
    return this.#acceptsMore();
  }

  /**
   * Like `write`, for bytes that are valid only during the call. It allocates only for bytes that have to
   * wait, because V8 lets 32 MiB or more of discarded buffers accumulate.
   */
  writeCopy(bytes: Uint8Array): boolean {
    this.bridge?.stop();
    const handle = this.#isCorked || bytes.length === 0 ? null : this.idleHandle;
    if (handle?.writeCopy === undefined) return this.write(waitingCopyOf(bytes));
    this.writableLength = bytes.length;
    this.#started(handle.writeCopy(bytes, bytes.length));
    return this.#acceptsMore();
  }

  /** Writes the final bytes of the connection. Only `end` or `destroy` may follow. */
  writeLast(bytes: Uint8Array): boolean {
    this.bridge?.stop();
    const handle = this.#isCorked ? null : this.idleHandle;
    if (handle?.writeLast === undefined || bytes.length >= HIGH_WATER_BYTES)
      return this.write(bytes);
    this.writableLength = bytes.length;
    this.#started(handle.writeLast(bytes));
    return true;
  }

  /** Like `write`, for two buffers in one system call. Returns null, and writes nothing, if it cannot. */
  writePair(first: Uint8Array, second: Buffer): boolean | null {
    const handle = this.#isCorked || this.bridge !== null ? null : this.idleHandle;
    if (handle?.writePair === undefined) return null;
    this.writableLength = first.length + second.length;
    this.#started(handle.writePair(first, second));
    return this.#acceptsMore();
  }

  cork(): void {
    this.#isCorked = true;
  }

  uncork(): void {
    this.#isCorked = false;
    if (this.#writingBytes > 0) return;
    this.#writeQueued();
    if (this.writableNeedDrain) process.nextTick(() => this.#notify());
  }

  end(whenEnded?: () => void): void {
    this.bridge?.stop();
    if (this.#sending !== "open" || this.destroyed) return;
    this.#sending = "ending";
    const ended = (): void => {
      this.#sending = "ended";
      if (!this.destroyed) whenEnded?.();
      if (this.#hasPeerEnded) this.destroy();
    };
    this.#afterWrites(() => {
      if (!this.destroyed) this.#handle.shutdown(ended);
    });
  }

  pause(): void {
    this.bridge?.stop();
    if (!this.destroyed) this.#handle.pause();
  }

  resume(): void {
    if (!this.destroyed) this.#handle.resume();
  }

  acknowledge(): void {
    if (!this.destroyed) this.#handle.acknowledge?.();
  }

  destroy(): void {
    this.#close(false);
  }

  resetAndDestroy(): void {
    // libuv cannot reset a connection that it is shutting down.
    this.#close(this.#sending === "open");
  }

  // ------------------------------------------------------------ HandleOwner callbacks

  handleConnected(): void {
    const listener = this.#onConnect;
    this.#onConnect = null;
    listener?.();
  }

  handleSecured({ isHttp2, isResumed }: Parameters<HandleOwner["handleSecured"]>[0]): void {
    const then = this.#onSecure;
    this.#onSecure = null;
    if (isHttp2) this.alpnProtocol = "h2";
    if (!this.destroyed) then?.(isResumed);
  }

  nextSplice(): Splice | null {
    return this.splicer === null ? null : this.splicer.nextSplice();
  }

  handleSpliced(length: number, hasRest: boolean): void {
    this.splicer?.spliced(length);
    if (!hasRest) this.#renewBuffer();
  }

  handleRead(length: number): void {
    if (this.destroyed) return;
    if (this.divertTo === null) return this.#pass(this.readBuffer, length);
    const bytes = this.readBuffer.subarray(0, length);
    this.divertTo(bytes);
    poison(bytes);
  }

  handleEnded(): void {
    this.#hasPeerEnded = true;
    if (!this.destroyed) this.#onEnd?.();
    if (this.#sending === "ended") this.destroy();
  }

  handleWritten(status: number): void {
    this.writableLength -= this.#writingBytes;
    this.#writingBytes = 0;
    this.#reserve(false);
    if (this.#isFailure(status)) return this.handleFailed(status);
    this.#writeQueued();
    this.#notify();
  }

  handleFailed(errno: number, code?: string): void {
    if (this.destroyed) return;
    this.#close(false);
    this.#onError?.({ code: code ?? getSystemErrorName(errno) });
  }

  handleClosed(): void {
    this.destroyed = true;
    this.#reserve(false);
    for (const listener of this.#onClose) listener.call(this);
  }

  #pass(bytes: Buffer, length: number): void {
    this.#onread.callback.call(this, length, bytes);
    this.#renewBuffer();
  }

  #renewBuffer(): void {
    this.readBuffer = (this.#onread.buffer() as Buffer | undefined) ?? this.readBuffer;
  }

  #close(isReset: boolean): void {
    this.bridge?.stop();
    if (this.destroyed) return;
    this.destroyed = true;
    this.#handle.close(isReset);
  }

  /** Records the result of starting a write of all buffered bytes. */
  #started(status: number): void {
    if (status === WRITE_PENDING) {
      this.#writingBytes = this.writableLength;
      this.#reserve(!isSocketMemoryFull() || this.#writingBytes > 2 * SMALL_READ_BYTES);
    } else this.writableLength = 0;
    if (this.#isFailure(status)) this.handleFailed(status);
  }

  #reserve(isReserved: boolean): void {
    if (isReserved === this.#hasReservation) return;
    this.#hasReservation = isReserved;
    socketMemory.usedBytes += isReserved ? PENDING_BYTES_MAX : -PENDING_BYTES_MAX;
  }

  #acceptsMore(): boolean {
    const mayQueue = this.#writingBytes === 0 || this.#hasReservation;
    if (mayQueue && this.writableLength < HIGH_WATER_BYTES) return true;
    this.writableNeedDrain = true;
    return false;
  }

  #isFailure(status: number): boolean {
    return status < 0 && !(this.readsAfterReset && PEER_GONE.includes(-status));
  }

  /**
   * Queues a write. Short writes are copied together, because each could otherwise pin the larger
   * buffer that it is a view of.
   */
  #queue(bytes: Uint8Array): void {
    const queued = (this.#queued ??= []);
    const last = queued.at(-1);
    if (bytes.length >= SHORT_WRITE_BYTES) queued.push(bytes);
    else if (last instanceof GrowingBuffer) last.append(bytes);
    else queued.push(new GrowingBuffer().append(bytes));
  }

  #writeQueued(): void {
    const queued = this.#queued;
    if (queued === null || this.destroyed) return;
    this.#queued = null;
    const pieces = queued.map((piece) => (piece instanceof GrowingBuffer ? piece.bytes : piece));
    this.#started(this.#handle.writeAll(pieces));
  }

  #afterWrites(then: () => void): void {
    if (this.writableLength === 0) process.nextTick(then);
    else this.#whenWritten = then;
  }

  #notify(): void {
    if (this.writableLength > 0 || this.destroyed) return;
    const then = this.#whenWritten;
    this.#whenWritten = null;
    then?.();
    if (!this.writableNeedDrain) return;
    this.writableNeedDrain = false;
    if (this.#sending === "open" && !this.destroyed) this.#onDrain?.();
  }
}

/** An event listener. `close` listeners are called with the socket as `this`. */
type Listener = () => void;
type ErrorListener = (error: { readonly code?: string | undefined }) => void;

const PEER_GONE: readonly number[] = [constants.errno.EPIPE, constants.errno.ECONNRESET];
/**
 * Queued writes below this size are copied. At most 16 larger writes fit below the high-water mark.
 */
const SHORT_WRITE_BYTES = 4_096;
/** The same high-water mark as Node's sockets. */
const HIGH_WATER_BYTES = 65_536;
/** A writer stops after the read that exceeds the high-water mark. */
const PENDING_BYTES_MAX = HIGH_WATER_BYTES + STREAM_BYTES;
