/**
 * A TCP connection that uses the addon's system calls. epoll is edge-triggered and reports
 * readiness only once, so the handle remembers that state until a system call shows that it has
 * changed.
 *
 * A short write may go through the poller's `SendQueue`, and is then reported as accepted before the kernel
 * has seen it. That applies only to the first write since epoll has reported free space, so the kernel
 * accepts it unless the connection has failed or the host is out of socket memory.
 */
import { constants } from "node:os";
import type { Place } from "#routing/types.ts";
import type { PollerCalls } from "./binding.ts";
import type { Polled, Poller } from "./poller.ts";
import type { QueuedSender } from "./send-queue.ts";
import { readBytesOf, waitingCopyOf } from "./socket-memory.ts";
import { type HandleOwner, type SocketHandle, WRITE_PENDING } from "./types.ts";

export class NativeHandle implements SocketHandle, Polled, QueuedSender {
  readonly remoteAddress: string;
  readonly #poller: Poller;
  readonly #calls: PollerCalls;
  /** The file descriptor. Negative after close, or the errno if the socket could not be opened. */
  #fd: number;
  #owner: HandleOwner | null = null;
  #isConnecting: boolean;
  #isPaused = false;
  #isReadable = false;
  /** Whether an end of stream or an error follows the readable bytes. */
  #hasHungUp = false;
  #isAtEnd = false;
  #isCalledLater = false;
  #unsent: Uint8Array[] | null = null;
  /** The last batch of events that reported the socket as writable. */
  #writableBatch = 0;
  /** The batch of events during or after which the last write happened. */
  #writeBatch = 0;
  /** The errno of a queued write until the owner has been notified, otherwise 0. */
  #queuedError = 0;
  /** The callback of a `shutdown` that waits for the rest of a queued write. */
  #whenShutDown: (() => void) | null = null;

  constructor(poller: Poller, fd: number, remoteAddress: string, isConnecting: boolean) {
    this.#poller = poller;
    this.#calls = poller.calls;
    this.#fd = fd;
    this.remoteAddress = remoteAddress;
    this.#isConnecting = isConnecting;
    if (fd >= 0) poller.set(fd, this);
    else poller.callLater(this);
  }

  get fd(): number {
    return this.#fd;
  }

  /** The poller whose addon can bridge this socket now, or null if the socket is not idle and open. */
  get bridgePoller(): Poller | null {
    const isOpen = this.#fd >= 0 && !this.#isConnecting && !this.#hasHungUp && !this.#isAtEnd;
    return isOpen && !this.#isPaused && this.#unsent === null ? this.#poller : null;
  }

  /** Whether epoll has reported bytes that have not been read yet. */
  get hasUnread(): boolean {
    return this.#isReadable;
  }

  /** Routes the socket's events to a bridge. The handle does not read until it gets an event again. */
  lendTo(bridge: Polled): void {
    this.#isReadable = false;
    // The bridge's writes are not tracked, so the handle's next write must not be queued.
    this.#writeBatch = Number.POSITIVE_INFINITY;
    this.#poller.set(this.#fd, bridge);
  }

  start(owner: HandleOwner): void {
    this.#owner = owner;
    this.resume();
  }

  placeOf(side: "local" | "remote"): Place | undefined {
    return this.#fd < 0 ? undefined : this.#calls.placeOf(this.#fd, side === "local" ? 1 : 0);
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    if (this.#isReadable) this.#callLater();
  }

  acknowledge(): void {
    this.#calls.acknowledge(this.#fd);
  }

  write(bytes: Uint8Array): number {
    return this.#keepRest(bytes, this.#send(bytes, bytes.length));
  }

  writeLast(bytes: Uint8Array): number {
    return this.#keepRest(bytes, this.#sendLast(bytes, bytes.length));
  }

  /**
   * Writes the first `length` bytes of a buffer that the caller reuses immediately, copying any
   * that cannot be sent yet. Unlike `write`, it may be called while a write is pending, unless
   * `isLast` is set, which makes it behave like `writeLast`.
   */
  writeCopy(bytes: Uint8Array, length: number, isLast = false): number {
    const sent = isLast ? this.#sendLast(bytes, length) : this.#send(bytes, length);
    if (sent === length) return 0;
    return sent < 0 ? sent : this.#keep(waitingCopyOf(bytes, sent, length));
  }

  writePair(first: Uint8Array, second: Buffer): number {
    const result = this.#beginWrite() ? this.#calls.sendPair(this.#fd, first, second) : 0;
    const sent = result === AGAIN ? 0 : result;
    if (sent < 0) return sent;
    if (sent === first.length + second.length) return 0;
    if (sent < first.length) this.#keep(first.subarray(sent));
    const start = Math.max(0, sent - first.length);
    const rest = Buffer.allocUnsafeSlow(second.length - start);
    second.copy(rest, 0, start);
    return this.#keep(rest);
  }

  writeAll(pieces: readonly Uint8Array[]): number {
    let status = 0;
    for (const piece of pieces) if (status >= 0) status = this.write(piece);
    return status;
  }

  shutdown(then: () => void): void {
    this.#flushQueued();
    if (this.#unsent !== null) {
      this.#whenShutDown = then;
      return;
    }
    // Errors are ignored here. If the peer has disconnected, the next read reports it.
    this.#calls.shutdown(this.#fd);
    process.nextTick(then);
  }

  close(isReset: boolean): void {
    if (this.#fd >= 0) {
      this.#flushQueued();
      this.#poller.set(this.#fd, null);
      this.#calls.close(this.#fd, isReset ? 1 : 0);
    }
    this.#fd = -1;
    this.#unsent = this.#whenShutDown = null;
    this.#queuedError = 0;
    this.#isConnecting = this.#isReadable = false;
    if (this.#owner !== null) this.#poller.notifyClosed(this.#owner);
  }

  sendFellShort(bytes: Buffer, result: number): void {
    if (result >= 0 || result === AGAIN) {
      this.#keep(waitingCopyOf(bytes, Math.max(result, 0)));
      return;
    }
    this.#queuedError = result;
    this.#callLater();
  }

  ready(flags: number): void {
    if (flags === 0) this.#isCalledLater = false;
    if ((flags & EPOLLOUT) !== 0) this.#writableBatch = this.#poller.batchNumber;
    if (this.#queuedError !== 0) this.#reportQueuedError();
    if (this.#isConnecting) this.#connect(flags);
    if (this.#unsent !== null && (flags & WRITABLE) !== 0) this.#sendUnsent(this.#unsent);
    if (this.#fd < 0 || this.#isAtEnd) return;
    if ((flags & READABLE) !== 0) this.#isReadable = true;
    if ((flags & HUNG_UP) !== 0) this.#hasHungUp = true;
    this.#read(this.#owner as HandleOwner);
  }

  /** The failed `send` has cleared the socket's error, so a read would see an orderly close. */
  #reportQueuedError(): void {
    const errno = this.#queuedError;
    this.#queuedError = 0;
    this.#owner?.handleWritten(errno);
  }

  #connect(flags: number): void {
    const owner = this.#owner as HandleOwner;
    if (this.#fd >= 0 && (flags & WRITABLE) === 0) return;
    this.#isConnecting = false;
    if (this.#fd < 0) return owner.handleFailed(this.#fd);
    const error = (flags & EPOLLERR) === 0 ? 0 : this.#calls.errorOf(this.#fd);
    if (error === 0) owner.handleConnected();
    else owner.handleFailed(error);
  }

  #read(first: HandleOwner): void {
    for (let owner = first, reads = 0; this.#isReadable && !this.#isPaused; reads += 1) {
      if (reads === READS_MAX) return this.#callLater();
      const splice = owner.nextSplice?.() ?? null;
      const length =
        splice?.target instanceof NativeHandle && splice.target.#beginWrite()
          ? this.#splice(owner, splice.target, splice.bytesMax)
          : this.#receive(owner.readBuffer);
      if (length > 0) owner.handleRead(length);
      else if (length !== AGAIN) {
        this.#isAtEnd = true;
        if (length === 0) owner.handleEnded();
        else owner.handleFailed(length);
      }
      // The read may have started TLS, which changes the owner.
      owner = this.#owner as HandleOwner;
    }
  }

  #receive(into: Buffer): number {
    const lengthMax = readBytesOf(into);
    const length = this.#calls.receive(this.#fd, into, lengthMax);
    // A short read has drained the socket, so skip the extra call that would return EAGAIN.
    this.#isReadable = length === lengthMax || (length > 0 && this.#hasHungUp);
    return length;
  }

  /**
   * Splices to `target`. Returns the same values as a read of the bytes that the target did not
   * accept.
   */
  #splice(owner: HandleOwner, target: NativeHandle, bytesMax: number): number {
    const { passed } = this.#poller;
    const into = owner.readBuffer;
    const lengthMax = Math.min(bytesMax, readBytesOf(into));
    const length = this.#calls.splice(this.#fd, target.#fd, into, lengthMax, passed);
    const passedBytes = passed[0] as number;
    // A short splice does not prove that the socket is drained, because the pipe may have filled
    // first.
    this.#isReadable = passedBytes > 0 || length > 0;
    if (passedBytes === 0) return length;
    owner.handleSpliced?.(passedBytes, length > 0);
    return length === 0 ? AGAIN : length;
  }

  /** Returns the number of bytes that the kernel accepted, or a negative errno. */
  #send(bytes: Uint8Array, length: number): number {
    const hasSpace = this.#writableBatch > this.#writeBatch;
    if (!this.#beginWrite()) return 0;
    if (hasSpace && this.#poller.sends.add(this, this.#fd, bytes, length)) return length;
    const sent = this.#calls.send(this.#fd, bytes, length);
    return sent === AGAIN ? 0 : sent;
  }

  #sendLast(bytes: Uint8Array, length: number): number {
    const sent = this.#beginWrite() ? this.#calls.sendLast(this.#fd, bytes, length) : 0;
    return sent === AGAIN ? 0 : sent;
  }

  /** Call this before each write. Returns false if the write has to wait for earlier bytes. */
  #beginWrite(): boolean {
    this.#flushQueued();
    this.#writeBatch = this.#poller.batchNumber;
    return this.#unsent === null && !this.#isConnecting;
  }

  #flushQueued(): void {
    const { sends, batchNumber } = this.#poller;
    if (this.#writeBatch === batchNumber && sends.has(this)) sends.flush();
  }

  #keepRest(bytes: Uint8Array, sent: number): number {
    if (sent === bytes.length) return 0;
    return sent < 0 ? sent : this.#keep(bytes.subarray(sent));
  }

  #keep(bytes: Uint8Array): number {
    (this.#unsent ??= []).push(bytes);
    return WRITE_PENDING;
  }

  #sendUnsent(unsent: readonly Uint8Array[]): void {
    this.#unsent = null;
    // The owner may close the socket as soon as it is notified, so these bytes must not be queued.
    this.#writeBatch = this.#poller.batchNumber;
    const status = this.writeAll(unsent);
    if (status === WRITE_PENDING) return;
    const then = this.#whenShutDown;
    this.#whenShutDown = null;
    if (then !== null) this.shutdown(then);
    this.#owner?.handleWritten(status);
  }

  #callLater(): void {
    if (this.#isCalledLater) return;
    this.#isCalledLater = true;
    this.#poller.callLater(this);
  }
}

/** The result of a socket call that would block. */
export const AGAIN = -constants.errno.EAGAIN;
const EPOLLIN = 0x1;
const EPOLLOUT = 0x4;
const EPOLLERR = 0x8;
const EPOLLHUP = 0x10;
const EPOLLRDHUP = 0x2000;
const HUNG_UP = EPOLLERR | EPOLLHUP | EPOLLRDHUP;
const READABLE = EPOLLIN | HUNG_UP;
const WRITABLE = EPOLLOUT | EPOLLERR | EPOLLHUP;
/** Maximum consecutive reads (at most 2 MiB) from one socket before other sockets are served. */
const READS_MAX = 8;
