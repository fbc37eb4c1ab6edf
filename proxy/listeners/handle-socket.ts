/**
 * A client's connection directly on Node's handle for it, of TCP or of TLS. The engine has no use
 * for the two streams of a `net.Socket`, which cost CPU at each connection and each write.
 *
 * It keeps the contract of `net.Socket` with `allowHalfOpen` and `onread`, as far as `ClientSocket` goes; an
 * error only closes it. Handles are not documented. Node is pinned, and all end-to-end tests of the engine
 * come in through here.
 */
/* oxlint-disable typescript/unbound-method -- Node calls them with the `this` that they declare. */
import { EventEmitter } from "node:events";
import type { TLSSocket } from "node:tls";
import type { ClientSocket, ReadInto } from "../types.ts";

export class HandleSocket extends EventEmitter implements ClientSocket {
  writableLength = 0;
  writableNeedDrain = false;
  readonly #handle: StreamHandle;
  /** It owns the handle, and closes it. */
  readonly #tls: TLSSocket | null;
  readonly #onread: ReadInto;
  #buffer: Uint8Array;
  #address: string | undefined;
  /** Bytes of the one write that is under way; TLS takes no second one. */
  #writingBytes = 0;
  #queued: Uint8Array[] | null = null;
  #whenWritten: (() => void) | null = null;
  #isCorked = false;
  #sending: "open" | "ending" | "ended" = "open";
  #hasPeerEnded = false;
  #isClosing = false;

  /** Takes over a socket whose handshake is done, before anything was read from it. */
  static ofTls(tls: TLSSocket, onread: ReadInto): HandleSocket {
    const socket = new HandleSocket(
      (tls as unknown as { _handle: StreamHandle })._handle,
      onread,
      tls,
    );
    tls.on("error", () => socket.destroy());
    tls.on("close", () => socket.emit("close"));
    return socket;
  }

  constructor(handle: StreamHandle, onread: ReadInto, tls: TLSSocket | null = null) {
    super();
    this.#handle = handle;
    this.#tls = tls;
    this.#onread = onread;
    this.#buffer = onread.buffer() as Uint8Array;
    handle.socket = this;
    handle.onread = HandleSocket.#read;
    handle.useUserBuffer(this.#buffer);
    this.resume();
  }

  get destroyed(): boolean {
    return this.#isClosing || this.#tls?.destroyed === true;
  }

  get alpnProtocol(): TLSSocket["alpnProtocol"] {
    return this.#tls?.alpnProtocol ?? null;
  }

  get remoteAddress(): string | undefined {
    if (this.#address !== undefined || this.destroyed) return this.#address;
    if (this.#handle.getpeername(PEER) === 0) this.#address = PEER.address;
    return this.#address;
  }

  write(bytes: Uint8Array, whenWritten?: () => void): boolean {
    if (this.#sending !== "open") this.destroy();
    if (this.destroyed) return false;
    if (bytes.length > 0) {
      this.writableLength += bytes.length;
      if (this.#writingBytes > 0 || this.#isCorked) (this.#queued ??= []).push(bytes);
      else this.#started(this.#handle.writeBuffer(null, bytes), bytes);
    }
    if (whenWritten !== undefined) this.#afterWrites(whenWritten);
    if (this.writableLength < HIGH_WATER_BYTES) return true;
    this.writableNeedDrain = true;
    return false;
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
    if (this.#sending !== "open" || this.destroyed) return;
    this.#sending = "ending";
    const ended = (): void => {
      this.#sending = "ended";
      if (!this.destroyed) whenEnded?.();
      if (this.#hasPeerEnded) this.destroy();
    };
    this.#afterWrites(() => {
      if (this.destroyed) return;
      const request = Object.assign(new ShutdownWrap(), { oncomplete: ended });
      // Else it is done already, or the peer is gone, which the next read says.
      if (this.#handle.shutdown(request) !== 0) ended();
    });
  }

  pause(): void {
    if (!this.destroyed) this.#handle.readStop();
  }

  resume(): void {
    if (!this.destroyed && !this.#hasPeerEnded) this.#handle.readStart();
  }

  destroy(): void {
    if (this.destroyed) return;
    this.#isClosing = true;
    if (this.#tls === null) this.#handle.close(HandleSocket.#closed);
    else this.#tls.destroy();
  }

  resetAndDestroy(): void {
    // libuv resets no connection that it is shutting down.
    if (this.destroyed || this.#tls !== null || this.#sending !== "open") return this.destroy();
    this.#isClosing = true;
    this.#handle.reset(HandleSocket.#closed);
  }

  /** A write of all that there is: a number where it has ended at once, else its request. */
  #started(result: number | WriteRequest, bytes: unknown): void {
    let status = typeof result === "number" ? result : (streamBaseState[kLastWriteErr] as number);
    if (typeof result !== "number" && status === 0) {
      if (result.writeStatus === null) {
        this.#writingBytes = this.writableLength;
        result.handle = this.#handle;
        result.oncomplete = HandleSocket.#written;
        result.buffer = bytes;
        return;
      }
      status = result.writeStatus;
    }
    this.writableLength = 0;
    if (status < 0) this.destroy();
  }

  #writeQueued(): void {
    const queued = this.#queued;
    if (queued === null || this.destroyed) return;
    this.#queued = null;
    this.#started(this.#handle.writev(null, queued, true), queued);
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
    if (this.#sending === "open" && !this.destroyed) this.emit("drain");
  }

  #peerEnded(): void {
    if (this.#hasPeerEnded) return;
    this.#hasPeerEnded = true;
    process.nextTick(() => {
      if (!this.destroyed) this.emit("end");
      if (this.#sending === "ended") this.destroy();
    });
  }

  /** Answers with the buffer of the next read, where that is another one. */
  static #read(this: StreamHandle): Uint8Array | undefined {
    const length = streamBaseState[kReadBytesOrError] as number;
    const { socket } = this;
    if (length === END_OF_STREAM) socket.#peerEnded();
    else if (length < 0) socket.destroy();
    if (length <= 0 || socket.destroyed) return undefined;
    socket.#onread.callback.call(socket, length, socket.#buffer);
    const next = socket.#onread.buffer();
    if (next !== undefined) socket.#buffer = next;
    return next;
  }

  static #written(this: WriteRequest, status: number): void {
    const { socket } = this.handle;
    socket.writableLength -= socket.#writingBytes;
    socket.#writingBytes = 0;
    if (status < 0) return socket.destroy();
    socket.#writeQueued();
    socket.#notify();
  }

  static #closed(this: StreamHandle): void {
    this.socket.emit("close");
  }
}

/** Node's `TCP` and `TLSWrap`; numbers that they answer with are 0 or an error of libuv. */
export interface StreamHandle {
  socket: HandleSocket;
  onread: (this: StreamHandle) => Uint8Array | undefined;
  useUserBuffer(bytes: Uint8Array): void;
  readStart(): number;
  readStop(): number;
  writeBuffer(request: null, bytes: Uint8Array): number | WriteRequest;
  writev(request: null, pieces: Uint8Array[], areAllBuffers: true): number | WriteRequest;
  shutdown(request: object): number;
  getpeername(into: object): number;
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
const PEER = { address: "", family: "", port: 0 };
/** `UV_EOF`. */
const END_OF_STREAM = -4095;
/** As Node's sockets have it. */
const HIGH_WATER_BYTES = 65_536;
