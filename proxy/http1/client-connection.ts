/**
 * Handles one HTTP/1.x client connection. It parses request heads and runs one exchange at a time.
 * Input that arrives too early, such as pipelined requests or a body without an upstream yet, is
 * buffered up to a limit.
 *
 *   head ─► busy ─► head ─► ... ─► lingering ─► closed
 */
import { GrowingBuffer } from "../sockets/growing-buffer.ts";
import type { SocketHandle, ClientSocket } from "../sockets/types.ts";
import type { ProxyErrorCode } from "../exchange/errors.ts";
import { type SocketUser, useSocket } from "../sockets/client-socket.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import { DONE, MORE } from "../http/core/header-lines.ts";
import type { RequestHead } from "../http/core/request-head.ts";
import type { ConnectionOfEngine, EngineParts } from "../exchange/engine-parts.ts";
import type { ExchangeClient } from "../exchange/exchange-client.ts";
import type { Window } from "../http/types.ts";
import type { Exchange } from "../exchange/exchange.ts";
import type { ClientFacts, ListenerShare } from "../exchange/listener-share.ts";
import { PREFACE } from "../http2/core/frames.ts";
import { ReadTarget } from "../sockets/read-buffers.ts";
import { isSocketMemoryFull, SMALL_READ_BYTES, socketMemory } from "../sockets/socket-memory.ts";

/**
 * A client connection, which lives until its socket closes. Many connections may be idle, so each
 * uses little memory: per-request objects come from pools, and all sockets share the same listener
 * functions.
 */
export class ClientConnection implements ExchangeClient, ConnectionOfEngine, SocketUser {
  readonly address: string;
  readonly peer: PeerBlock;
  readonly isHttp2 = false;
  readonly isGrpc = false;
  readonly expiresAtMs = Infinity;
  readonly addedLines: Uint8Array;
  deadlineMs: number;
  slot = -1;
  holdsBytes = false;
  readonly readTarget: ReadTarget;

  readonly #share: ListenerShare;
  readonly #parts: EngineParts;
  readonly #socket: ClientSocket;
  #exchange: Exchange | null = null;
  #state: "head" | "busy" | "lingering" = "head";
  /**
   * Buffered input: a partial head, a body that is waiting for its upstream, or pipelined requests.
   */
  #held: GrowingBuffer | null = null;
  /** The size of `#held` that `socketMemory` counts. */
  #countedBytes = 0;
  /** The parser of a partially received head. */
  #head: RequestHead | null = null;
  /** Time at which the partial head or the lingering close began. */
  #startedAtMs = 0;
  /** The `body_timeout_ms` of the last response's app, for the bytes that remain after its exchange. */
  #tailTimeoutMs = 0;
  /** The routes at which the last request has started and ended. They differ after a routing rule. */
  #lastHost = "";
  #lastRoute = "";
  #isParsing = false;
  #requestCount = 0;
  /** The client has marked the current request as its last one on this connection. */
  #isClientClosing = false;
  #hasEnded = false;
  isLeaving = false;
  /** The engine's count of timer ticks when bytes were last received from the client. */
  #lastReadSweep = 0;
  /** The exchange has paused the request body. */
  #isHeldBack = false;
  #isPaused = false;

  constructor(share: ListenerShare, socket: ClientSocket, client: ClientFacts) {
    const { parts } = share;
    const { times } = parts.settings;
    this.#share = share;
    this.#parts = parts;
    this.#socket = socket;
    this.addedLines = share.addedLines;
    this.readTarget = new ReadTarget(parts.settings.buffers);
    this.address = client.address;
    this.peer = client.peer;
    this.deadlineMs = parts.deadlines.nowMs + times.requestHeadMs;
    useSocket(socket, this);
  }

  /** True if no request is in progress or buffered, so the connection can be closed safely. */
  get isIdle(): boolean {
    return this.#state === "head" && this.#held === null;
  }

  // ------------------------------------------------------------ called by the exchange

  get isLastRequest(): boolean {
    return this.#requestCount >= this.#parts.settings.sizes.requestsPerConnectionMax;
  }

  get pendingBytes(): number {
    return this.#socket.writableLength;
  }

  get socket(): ClientSocket {
    return this.#socket;
  }

  get idleHandle(): SocketHandle | null {
    return this.#socket.idleHandle ?? null;
  }

  write(bytes: Uint8Array, isLast = false): boolean {
    // A TLS socket reports completion later, but encrypts the bytes immediately if nothing is
    // queued.
    const isTaken = this.#share.isTls && this.pendingBytes === 0;
    const socket = this.#socket;
    const hasRoom = isLast && socket.writeLast ? socket.writeLast(bytes) : socket.write(bytes);
    const keepsUp = hasRoom || this.pendingBytes === 0;
    this.holdsBytes = !isTaken && this.pendingBytes > 0;
    return keepsUp;
  }

  writeCopy(bytes: Uint8Array): boolean | undefined {
    const hasRoom = this.#socket.writeCopy?.(bytes);
    return hasRoom === undefined ? undefined : hasRoom || this.pendingBytes === 0;
  }

  writePair(first: Uint8Array, second: Buffer): boolean | null {
    const hasRoom = this.#socket.writePair?.(first, second) ?? null;
    this.holdsBytes = this.pendingBytes > 0;
    return hasRoom;
  }

  get hasHeld(): boolean {
    return this.#held !== null;
  }

  flushHeld(): void {
    const held = this.#held;
    if (held !== null) {
      this.#held = null;
      const at = this.#passBody(held.bytes, 0, held.length);
      if (at < held.length) this.#held = held.skip(at);
      this.#updateReading();
    }
    if (this.#hasEnded && this.#held === null && this.#state === "busy") {
      this.#exchange?.clientEnded();
    }
  }

  setReading(isReading: boolean): void {
    this.#isHeldBack = !isReading;
    if (isReading) this.flushHeld();
    this.#updateReading();
  }

  setDeadline(ms: number): void {
    this.deadlineMs = this.#parts.deadlines.nowMs + ms;
  }

  exchangeDone(isPersistent: boolean): void {
    this.#isHeldBack = false;
    // The connection was aborted in the meantime, and a late response must not revive it.
    if (this.#state === "lingering") return;
    const record = this.#exchange?.record;
    this.#tailTimeoutMs = record?.policy.stalledBodyMs ?? 0;
    this.#lastHost = record?.hostRoute ?? "";
    this.#lastRoute = record?.route ?? "";
    const canSkipLinger = !isPersistent && this.#canSkipLinger();
    this.#giveExchange();
    if (canSkipLinger) return this.#close();
    if (!isPersistent) return this.#linger();
    this.#state = "head";
    this.setDeadline(this.#parts.settings.times.clientIdleMs);
    if (this.#isParsing) return;
    if (this.#held !== null) this.#parseHeld(this.#held);
    else if (this.#hasEnded) this.#linger();
    this.#updateReading();
  }

  /**
   * Aborts the connection with a reset, so that a truncated close-delimited body does not look
   * complete.
   */
  abort(): void {
    if (this.#socket.destroyed) return;
    if (this.#share.isTls) this.#abortTls();
    else this.#socket.resetAndDestroy();
  }

  end(): void {
    this.#linger();
  }

  // ------------------------------------------------------------ called by the engine

  /**
   * Closes the connection if it is idle. A request in flight gets a response with `Connection:
   * close`. A new connection gets a short grace period, because its first request is probably in
   * transit.
   */
  drain(): void {
    if (!this.isIdle) return this.#exchange?.drain();
    if (this.#parts.keepsIdle) return;
    if (this.#requestCount > 0 && this.#head === null) this.#linger();
    else {
      this.deadlineMs = Math.min(this.deadlineMs, this.#parts.deadlines.nowMs + FIRST_REQUEST_MS);
    }
  }

  exchanges(): Exchange[] {
    return this.#exchange === null ? [] : [this.#exchange];
  }

  closeIfUsedFor(matches: (route: string) => boolean): void {
    if (this.#requestCount > 0 && [this.#lastHost, this.#lastRoute].some(matches)) this.#linger();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  onDeadline(): void {
    this.deadlineMs = Infinity;
    if (this.#state === "busy") this.#exchange?.onDeadline();
    else if (this.#state === "lingering") this.#socket.destroy();
    // Old clients send an empty line after a body. That is not a request, so it gets no timeout
    // response.
    else if (this.#head?.isBlank === false) this.#refuse("CLIENT_HEAD_TIMEOUT");
    else this.#linger();
  }

  // ------------------------------------------------------------ socket

  bytesReceived(bytes: Buffer, end: number): void {
    this.#parts.settings.observer.progressed(end);
    this.#lastReadSweep = this.#parts.deadlines.sweeps;
    if (this.#state === "lingering") return this.#extendLinger();
    if (this.#state === "busy") {
      const at = this.#isHeldBack || this.#held !== null ? 0 : this.#passBody(bytes, 0, end);
      // The end of a buffered body may have triggered a response from the edge, which finishes the
      // exchange.
      if (at < end && this.isIdle) this.#parse(bytes, at, end);
      else if (at < end) this.#hold(bytes, at, end);
      this.#updateReading();
    } else if (this.#isBackpressured()) {
      this.#hold(bytes, 0, end);
      this.#updateReading();
    } else if (this.#held === null) this.#parse(bytes, 0, end);
    else this.#parseHeld(this.#held.append(bytes, 0, end));
  }

  nextBuffer(): Buffer | undefined {
    const isStreaming = this.#state === "busy" && this.#exchange?.isRequestStreaming === true;
    return this.readTarget.next(isStreaming);
  }

  socketDrained(): void {
    this.#exchange?.clientDrained();
    if (this.#state === "head" && this.#held !== null) this.#parseHeld(this.#held);
  }

  /**
   * Returns true if the client is not reading its responses. No new request starts then, or a
   * client that pipelines without reading could exhaust memory.
   */
  #isBackpressured(): boolean {
    return this.#socket.writableNeedDrain;
  }

  /** Passes body bytes to the exchange and returns the offset up to which they were consumed. */
  #passBody(bytes: Buffer, start: number, end: number): number {
    return this.#exchange?.requestBytes(bytes, start, end) ?? start;
  }

  #parseHeld(held: GrowingBuffer): void {
    this.#dropHeld();
    this.#parse(held.bytes, 0, held.length, held);
  }

  /**
   * Parses requests until an exchange has to wait. `source` is the buffer that `bytes` is a view of, which
   * keeps the unparsed rest without another copy.
   */
  #parse(bytes: Buffer, start: number, end: number, source?: GrowingBuffer): void {
    let at = start;
    this.#isParsing = true;
    while (this.#state === "head" && at < end && !this.#isBackpressured()) {
      const isNew = this.#head === null;
      const head = (this.#head ??= this.#share.requestHeads.take());
      const verdict = head.parse(bytes, at, end);
      if (verdict === MORE) {
        if (isNew) {
          this.#startedAtMs = performance.now();
          this.setDeadline(this.#parts.settings.times.requestHeadMs);
        }
        break;
      }
      if (verdict !== DONE) {
        if (this.#switchToHttp2(head, { bytes, start: at, end })) return;
        this.#parts.settings.observer.parseRefused("client", head.refusal);
        this.#refuse(head.refusal, bytes, at);
        at = end;
        break;
      }
      if (this.#share.forwardTcp !== null && this.#switchToTcp(head, { bytes, start: at, end }))
        return;
      at = this.#startExchange(head, { bytes, start: at, end });
    }
    this.#isParsing = false;
    if (this.#state === "lingering") return;
    if (at < end) this.#held = source?.skip(at) ?? new GrowingBuffer().append(bytes, at, end);
    if (this.#isFirstRequestPartial()) this.#socket.acknowledge?.();
    if (this.#hasEnded) this.#afterEnd();
    this.#updateReading();
  }

  #isFirstRequestPartial(): boolean {
    if (this.#requestCount > 1) return false;
    return this.#requestCount === 0 || this.#exchange?.isRequestComplete === false;
  }

  /**
   * Detects the HTTP/2 preface on a plain connection (RFC 9113 section 3.3). Returns true if the
   * socket has been handed to an HTTP/2 session.
   */
  #switchToHttp2(head: RequestHead, first: Window): boolean {
    const { speakHttp2 } = this.#share;
    const isFirst = this.#requestCount === 0 && head.refusal === "REQUEST_VERSION";
    if (speakHttp2 === null || !isFirst || !startsPreface(first)) return false;
    this.#isParsing = false;
    this.#giveHead();
    this.#parts.deadlines.remove(this);
    const { address, peer } = this;
    speakHttp2(this.#socket, { address, peer }, first);
    return true;
  }

  /** Returns true if the request stands for a TCP connection, which has then taken over the socket. */
  #switchToTcp(head: RequestHead, window: Window): boolean {
    const { address, peer } = this;
    if (this.#share.forwardTcp?.(this.#socket, { address, peer }, head, window) !== true)
      return false;
    this.#giveHead();
    this.#parts.deadlines.remove(this);
    return true;
  }

  #startExchange(head: RequestHead, { bytes, start, end }: Window): number {
    const exchange = this.#takeExchange();
    const { window } = exchange;
    window.bytes = bytes;
    window.start = start;
    window.end = end;
    this.#state = "busy";
    this.#head = null;
    this.#startedAtMs = 0;
    this.#requestCount += 1;
    this.#isClientClosing = !head.isPersistent;
    const at = exchange.start(head);
    this.#share.requestHeads.give(head);
    return at < end && !this.#isHeldBack ? this.#passBody(bytes, at, end) : at;
  }

  #takeExchange(): Exchange {
    const exchange = this.#share.exchanges.take();
    exchange.serve(this);
    this.#exchange = exchange;
    return exchange;
  }

  #giveExchange(): void {
    const exchange = this.#exchange;
    if (exchange === null) return;
    this.#exchange = null;
    exchange.reset();
    this.#share.exchanges.give(exchange);
  }

  #refuse(code: ProxyErrorCode, bytes = this.#held?.bytes ?? null, base = 0): void {
    const startedAtMs = this.#startedAtMs || performance.now();
    const quote = bytes === null ? undefined : this.#head?.quote(bytes, base);
    this.#state = "busy";
    this.#isClientClosing = false;
    this.#takeExchange().refuse(code, startedAtMs, quote);
  }

  clientEnded(): void {
    this.#hasEnded = true;
    this.isLeaving = this.#parts.deadlines.sweeps - this.#lastReadSweep >= LEAVING_SWEEPS;
    if (this.#state !== "lingering") this.#afterEnd();
  }

  socketClosed(): void {
    this.#parts.deadlines.remove(this);
    this.#giveHead();
    this.#dropHeld();
    this.#exchange?.clientClosed();
    this.#giveExchange();
    this.#share.onClosed(this.peer);
  }

  /** Handles the client's half-close. Buffered requests are still served. */
  #afterEnd(): void {
    if (this.#state === "busy") this.#exchange?.clientEnded();
    else if (this.#held === null || !this.#isBackpressured()) this.#linger();
  }

  #hold(bytes: Buffer, start: number, end: number): void {
    (this.#held ??= new GrowingBuffer()).append(bytes, start, end);
  }

  #dropHeld(): void {
    this.#held = null;
    this.#countHeld(0);
  }

  #countHeld(bytes: number): void {
    socketMemory.usedBytes += bytes - this.#countedBytes;
    this.#countedBytes = bytes;
  }

  /**
   * Pauses or resumes reading according to backpressure. The socket is called only when the state
   * changes.
   */
  #updateReading(): void {
    const isWaiting = this.#state === "busy" || (this.#state === "head" && this.#isBackpressured());
    const heldBytes = this.#held === null ? 0 : this.#held.length;
    if (heldBytes !== this.#countedBytes) this.#countHeld(heldBytes);
    const isFull =
      heldBytes >= this.#parts.settings.sizes.pipelinedBytesMax ||
      (heldBytes >= SMALL_READ_BYTES / 2 && isSocketMemoryFull());
    const shouldPause = isWaiting && (this.#isHeldBack || isFull);
    if (shouldPause === this.#isPaused) return;
    this.#isPaused = shouldPause;
    // A FIN may have waited unread while the socket was paused. It must not count as a late
    // half-close, which would suggest that the client has left.
    this.#lastReadSweep = this.#parts.deadlines.sweeps;
    if (shouldPause) this.#socket.pause();
    else this.#socket.resume();
  }

  /**
   * Starts a lingering close, as nginx does: half-closes the socket and discards input for a while.
   * Closing with unread input would send a reset, which could destroy the response before the
   * client reads it.
   */
  #linger(): void {
    if (this.#state === "lingering") return;
    this.#state = "lingering";
    this.#startedAtMs = this.#parts.deadlines.nowMs;
    this.#held = null;
    this.#giveHead();
    this.#updateReading();
    this.#endWriting();
  }

  /**
   * Extends the lingering period, because many clients send their entire body before reading the
   * response.
   */
  #extendLinger(): void {
    const { deadlines, isClosing, settings } = this.#parts;
    const { lingerMs, lingerTotalMs } = settings.times;
    const lastMs = isClosing ? 0 : this.#startedAtMs + lingerTotalMs;
    this.deadlineMs = Math.max(this.deadlineMs, Math.min(deadlines.nowMs + lingerMs, lastMs));
  }

  /** Half-closes the socket. Queued output is still delivered if the client reads it in time. */
  #endWriting(): void {
    const { times } = this.#parts.settings;
    const linger = (): void => this.setDeadline(times.lingerMs);
    if (this.pendingBytes === 0) {
      linger();
      this.#socket.end();
      return;
    }
    this.setDeadline(this.#tailTimeoutMs || times.stalledBodyMs);
    this.#socket.end(linger);
  }

  /**
   * Returns true if the connection can close without lingering: the client has announced and
   * completed its last request (RFC 9112 section 9.6), and the response is fully written. TLS is
   * excluded, because close_notify still has to be sent.
   */
  #canSkipLinger(): boolean {
    return (
      this.#isClientClosing &&
      !this.#share.isTls &&
      this.#held === null &&
      this.#exchange?.isRequestComplete === true &&
      this.#socket.writableLength === 0
    );
  }

  #close(): void {
    this.#state = "lingering";
    this.#socket.destroy();
  }

  /**
   * Aborts a TLS connection after pending writes have been encrypted and sent. Node can reset only
   * plain sockets, but a missing close_notify also signals truncation.
   */
  #abortTls(): void {
    this.#state = "lingering";
    this.#held = null;
    this.#giveHead();
    this.setDeadline(this.#parts.settings.times.lingerMs);
    this.#socket.write(NO_BYTES, () => this.#socket.destroy());
  }

  #giveHead(): void {
    if (this.#head === null) return;
    this.#share.requestHeads.give(this.#head);
    this.#head = null;
  }
}

/**
 * Returns true if the bytes are a prefix of the HTTP/2 connection preface, or start with all of it.
 */
function startsPreface({ bytes, start, end }: Window): boolean {
  return PREFACE.startsWith(bytes.toString("latin1", start, Math.min(end, start + PREFACE.length)));
}

const NO_BYTES = Buffer.alloc(0);
/**
 * A half-close this many timer ticks (at least 0.2 s) after the client's last bytes suggests that
 * the client has left, rather than just finished sending. That exceeds the delay of a lost packet.
 * Ticks are counted instead of time, because a stalled event loop sees the bytes and the FIN
 * together.
 */
const LEAVING_SWEEPS = 3;
/**
 * Grace period for the first request of a connection that is new when a drain begins. It exceeds
 * any round trip.
 */
const FIRST_REQUEST_MS = 1000;
