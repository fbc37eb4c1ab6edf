/**
 * A connection that uses Node's internal TCP or TLS handle directly, without the two streams of a
 * `net.Socket`.
 *
 * These handles are undocumented, so the Node version is pinned. Run `handle-socket.e2e.test.ts`
 * first when changing it.
 */
/* oxlint-disable typescript/unbound-method -- Node calls them with the `this` that they declare. */
import { Socket, type SocketConstructorOpts } from "node:net";
import type { TLSSocket } from "node:tls";
import type { Place } from "#routing/types.ts";
import type { PeerCertificate } from "./core/client-tls.ts";
import { type HandleOwner, type SocketHandle, WRITE_PENDING } from "./types.ts";
import { waitingCopyOf } from "./socket-memory.ts";

export class NodeHandle implements SocketHandle {
  #handle: StreamHandle;
  /** Set only with TLS. The stream then owns the handle and closes it. */
  #stream: Socket | null = null;
  #owner!: HandleOwner;
  #address: string | undefined;
  #hasPeerEnded = false;

  constructor(handle: StreamHandle) {
    this.#handle = handle;
  }

  /** Takes the handle of a Unix socket that has no buffered bytes. It cannot be reset, and has no address. */
  static takeFrom(socket: Socket): NodeHandle {
    const internal = socket as unknown as { _handle: StreamHandle | null };
    const handle = internal._handle as StreamHandle;
    handle.readStop();
    internal._handle = null;
    socket.destroy();
    return new NodeHandle(handle);
  }

  start(owner: HandleOwner): void {
    this.#owner = owner;
    if (this.#stream === null) this.#listen();
  }

  /**
   * Wraps the handle in a stream, which Node's TLS requires. Either `useTls` is called next, or the
   * stream closes.
   */
  toStream(): Socket {
    const handle = this.#handle;
    this.#address ??= this.remoteAddress;
    handle.readStop();
    // Node's type declarations do not cover its internal handles.
    const options = { handle, allowHalfOpen: true, pauseOnCreate: true };
    const stream = new Socket(options as unknown as SocketConstructorOpts);
    // A `close` event always follows an error.
    stream.on("error", () => undefined);
    stream.on("close", () => this.#owner.handleClosed());
    return (this.#stream = stream);
  }

  /**
   * Switches to a TLS socket that has completed its handshake. Nothing may have been read from it
   * yet.
   */
  useTls(tls: TLSSocket): void {
    this.#stream = tls;
    this.#handle = (tls as unknown as { _handle: StreamHandle })._handle;
    tls.on("error", () => tls.destroy());
    this.#listen();
    const isHttp2 = tls.alpnProtocol === "h2";
    this.#owner.handleSecured({ isHttp2, isResumed: tls.isSessionReused() });
  }

  get remoteAddress(): string | undefined {
    return (this.#address ??= this.placeOf("remote")?.host);
  }

  placeOf(side: "local" | "remote"): Place | undefined {
    if (this.#isGone()) return undefined;
    const status = this.#handle[side === "local" ? "getsockname" : "getpeername"](ADDRESS);
    return status === 0 ? { host: ADDRESS.address, port: ADDRESS.port } : undefined;
  }

  peerCertificate(): PeerCertificate | null {
    const tls = this.#stream as Partial<TLSSocket> | null;
    const der = tls?.getPeerX509Certificate?.()?.raw;
    if (der === undefined) return null;
    // Despite its declared type, `authorizationError` is OpenSSL's name for the error.
    return { der, error: tls?.authorized === true ? null : String(tls?.authorizationError) };
  }

  pause(): void {
    if (!this.#isGone()) this.#handle.readStop();
  }

  resume(): void {
    if (!this.#isGone() && !this.#hasPeerEnded) this.#handle.readStart();
  }

  write(bytes: Uint8Array): number {
    return this.#isGone()
      ? BROKEN_PIPE
      : this.#statusOf(this.#handle.writeBuffer(null, bytes), bytes);
  }

  /** Node's TLS reports every write as pending, so only a plain socket can reuse the scratch buffer. */
  writeCopy(bytes: Uint8Array, length: number): number {
    const isSuitable = this.#stream === null && length >= SCRATCH_BYTES.min;
    if (!isSuitable || length > SCRATCH_BYTES.max)
      return this.write(waitingCopyOf(bytes, 0, length));
    scratch ??= Buffer.allocUnsafeSlow(SCRATCH_BYTES.max);
    scratch.set(bytes.subarray(0, length));
    const status = this.write(scratch.subarray(0, length));
    if (status === WRITE_PENDING) scratch = null;
    return status;
  }

  writeAll(pieces: readonly Uint8Array[]): number {
    if (this.#isGone()) return BROKEN_PIPE;
    return this.#statusOf(this.#handle.writev(null, pieces, true), pieces);
  }

  shutdown(then: () => void): void {
    const request = Object.assign(new ShutdownWrap(), { oncomplete: then });
    // A nonzero status means that the shutdown has already finished, or that the peer has
    // disconnected, which the next read reports.
    if (this.#isGone() || this.#handle.shutdown(request) !== 0) process.nextTick(then);
  }

  close(isReset: boolean): void {
    if (this.#stream !== null) this.#stream.destroy();
    else if (isReset) this.#handle.reset(NodeHandle.#closed);
    else this.#handle.close(NodeHandle.#closed);
  }

  /**
   * Returns whether the TLS stream is destroyed. After a TLS error, Node does this before it emits
   * `close`.
   */
  #isGone(): boolean {
    return this.#stream?.destroyed === true;
  }

  #listen(): void {
    const handle = this.#handle;
    handle.user = this;
    handle.onread = NodeHandle.#read;
    handle.useUserBuffer(this.#owner.readBuffer);
    this.resume();
  }

  /**
   * Converts a write result to a status. `result` is a number if the write finished synchronously,
   * and otherwise a request object.
   */
  #statusOf(result: number | WriteRequest, bytes: unknown): number {
    if (typeof result === "number") return Math.min(result, 0);
    const error = streamBaseState[kLastWriteErr] as number;
    if (error !== 0 || result.writeStatus !== null) return error || (result.writeStatus as number);
    result.handle = this.#handle;
    result.oncomplete = NodeHandle.#written;
    result.buffer = bytes;
    return WRITE_PENDING;
  }

  /** Node's `onread` callback. Returns the buffer for the next read if it has changed. */
  static #read(this: StreamHandle): Uint8Array | undefined {
    const length = streamBaseState[kReadBytesOrError] as number;
    const { user } = this;
    const owner = user.#owner;
    const before = owner.readBuffer;
    if (length > 0) owner.handleRead(length);
    else if (length === END_OF_STREAM && !user.#hasPeerEnded) {
      user.#hasPeerEnded = true;
      // Deferred, because TLS can report the end of stream during a call made by the owner.
      process.nextTick(() => owner.handleEnded());
    } else if (length < 0 && length !== END_OF_STREAM) owner.handleFailed(length);
    return owner.readBuffer === before ? undefined : owner.readBuffer;
  }

  static #written(this: WriteRequest, status: number): void {
    this.handle.user.#owner.handleWritten(status);
  }

  static #closed(this: StreamHandle): void {
    this.user.#owner.handleClosed();
  }
}

/** Node's `TCP` and `TLSWrap` handles. Their numeric results are 0 or a libuv error code. */
export interface StreamHandle {
  user: NodeHandle;
  onread: (this: StreamHandle) => Uint8Array | undefined;
  useUserBuffer(bytes: Uint8Array): void;
  readStart(): number;
  readStop(): number;
  writeBuffer(request: null, bytes: Uint8Array): number | WriteRequest;
  writev(request: null, pieces: readonly Uint8Array[], areAllBuffers: true): number | WriteRequest;
  shutdown(request: object): number;
  getpeername(into: object): number;
  getsockname(into: object): number;
  close(then: (this: StreamHandle) => void): void;
  reset(then: (this: StreamHandle) => void): number;
}

interface WriteRequest {
  /** Non-null if the write finished before the call returned. */
  readonly writeStatus: number | null;
  handle: StreamHandle;
  oncomplete: (this: WriteRequest, status: number) => void;
  /** Keeps the bytes from being garbage-collected during the write. */
  buffer: unknown;
}

interface StreamBinding {
  readonly ShutdownWrap: new () => object;
  readonly streamBaseState: Int32Array;
  readonly kReadBytesOrError: number;
  readonly kLastWriteErr: number;
}

const { ShutdownWrap, streamBaseState, kReadBytesOrError, kLastWriteErr } = (
  process as unknown as { binding(name: string): StreamBinding }
).binding("stream_wrap");
/** Reused for every lookup, because Node sets existing properties faster than it adds new ones. */
const ADDRESS = { address: "", family: "", port: 0 };
/** `UV_EOF`. */
const END_OF_STREAM = -4095;
/** `UV_EPIPE`. */
const BROKEN_PIPE = -32;

const SCRATCH_BYTES = { min: 4_096, max: 65_536 } as const;
/** The buffer for `writeCopy`, until a pending write keeps it. */
let scratch: Buffer | null = null;
