/**
 * A connection directly on Node's handle for it, of TCP or of TLS, without the two streams of a `net.Socket`.
 *
 * Handles are not documented. Node is pinned: run `handle-socket.e2e.test.ts` first when it changes.
 */
/* oxlint-disable typescript/unbound-method -- Node calls them with the `this` that they declare. */
import { Socket, type SocketConstructorOpts } from "node:net";
import type { TLSSocket } from "node:tls";
import type { Place } from "../../routing/types.ts";
import { type HandleOwner, type SocketHandle, WRITE_PENDING } from "./types.ts";

export class NodeHandle implements SocketHandle {
  #handle: StreamHandle;
  /** With TLS it owns the handle, and closes it. */
  #stream: Socket | null = null;
  #owner!: HandleOwner;
  #address: string | undefined;
  #hasPeerEnded = false;

  constructor(handle: StreamHandle) {
    this.#handle = handle;
  }

  start(owner: HandleOwner): void {
    this.#owner = owner;
    if (this.#stream === null) this.#listen();
  }

  /** For Node's TLS, which reads from a stream; `useTls` follows, or it closes. */
  toStream(): Socket {
    const handle = this.#handle;
    this.#address ??= this.remoteAddress;
    handle.readStop();
    // The types know other handles than Node itself gives.
    const options = { handle, allowHalfOpen: true, pauseOnCreate: true };
    const stream = new Socket(options as unknown as SocketConstructorOpts);
    // `close` follows.
    stream.on("error", () => undefined);
    stream.on("close", () => this.#owner.handleClosed());
    return (this.#stream = stream);
  }

  /** Goes on with a socket whose handshake is done, before anything was read from it. */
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

  writeAll(pieces: readonly Uint8Array[]): number {
    if (this.#isGone()) return BROKEN_PIPE;
    return this.#statusOf(this.#handle.writev(null, pieces, true), pieces);
  }

  shutdown(then: () => void): void {
    const request = Object.assign(new ShutdownWrap(), { oncomplete: then });
    // Else it is done already, or the peer is gone, which the next read says.
    if (this.#isGone() || this.#handle.shutdown(request) !== 0) process.nextTick(then);
  }

  close(isReset: boolean): void {
    if (this.#stream !== null) this.#stream.destroy();
    else if (isReset) this.#handle.reset(NodeHandle.#closed);
    else this.#handle.close(NodeHandle.#closed);
  }

  /** Node has closed it after an error of TLS, and is yet to say so. */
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

  /** `result` is a number where the write has ended at once, else its request. */
  #statusOf(result: number | WriteRequest, bytes: unknown): number {
    if (typeof result === "number") return Math.min(result, 0);
    const error = streamBaseState[kLastWriteErr] as number;
    if (error !== 0 || result.writeStatus !== null) return error || (result.writeStatus as number);
    result.handle = this.#handle;
    result.oncomplete = NodeHandle.#written;
    result.buffer = bytes;
    return WRITE_PENDING;
  }

  /** Answers with the buffer of the next read, where that is another one. */
  static #read(this: StreamHandle): Uint8Array | undefined {
    const length = streamBaseState[kReadBytesOrError] as number;
    const { user } = this;
    const owner = user.#owner;
    const before = owner.readBuffer;
    if (length > 0) owner.handleRead(length);
    else if (length === END_OF_STREAM && !user.#hasPeerEnded) {
      user.#hasPeerEnded = true;
      // TLS may say it from within a call of the owner's.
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

/** Node's `TCP` and `TLSWrap`; numbers that they answer with are 0 or an error of libuv. */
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
  /** Not null = it has ended before the call returned. */
  readonly writeStatus: number | null;
  handle: StreamHandle;
  oncomplete: (this: WriteRequest, status: number) => void;
  /** Keeps the bytes from being collected. */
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
/** Reused: Node fills in properties that are there faster than it adds them. */
const ADDRESS = { address: "", family: "", port: 0 };
/** `UV_EOF`. */
const END_OF_STREAM = -4095;
/** `UV_EPIPE`. */
const BROKEN_PIPE = -32;
