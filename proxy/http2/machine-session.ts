/** An HTTP/2 connection to a machine or gateway, which many requests share. */
import type { Upstream } from "../upstream/types.ts";
import type { UpstreamConnection } from "../upstream/upstream-connection.ts";
import { CLOSE_CAUSE, type UpstreamOwner } from "../upstream/upstream-link.ts";
import { FrameBudget } from "./core/frame-budget.ts";
import { HTTP2_ERROR } from "./core/frames.ts";
import type { SessionLimits, SessionOwner } from "./core/session-types.ts";
import { Session } from "./core/session.ts";
import type { Stream } from "./core/stream.ts";
import { MachineStream, type MachineConnection } from "./machine-stream.ts";
import type { OutputScheduler } from "./output-scheduler.ts";
import { preciseClock, SessionSocket } from "./session-socket.ts";
import type { StreamTools } from "./stream-tools.ts";

/** The state that all sessions of a thread share. */
export interface MachineShare {
  readonly parts: MachineConnection["parts"];
  readonly tools: StreamTools;
  readonly turn: OutputScheduler;
  readonly limits: SessionLimits;
}

interface MachineSessionOptions {
  readonly share: MachineShare;
  readonly connection: UpstreamConnection;
  /** The stream limit to assume until the machine's SETTINGS arrive. Default: the edge's own limit. */
  readonly expectedStreamsMax: number | undefined;
  /** Called once, when the connection is closed. */
  readonly onClosed: (session: MachineSession) => void;
}

export class MachineSession implements MachineConnection, SessionOwner, UpstreamOwner {
  readonly session: Session;
  readonly upstream: Upstream;
  readonly parts: MachineShare["parts"];
  readonly tools: StreamTools;
  readonly appId = "";
  /** Time at which the last stream closed, on the engine's monotonic clock. */
  idleSinceMs = 0;
  isConnected = false;
  closeCause: string | null = null;
  deferred: MachineStream | null = null;

  readonly #connection: UpstreamConnection;
  readonly #turn: OutputScheduler;
  readonly #output: SessionSocket;
  readonly #onClosed: MachineSessionOptions["onClosed"];
  readonly #expectedStreamsMax: number;
  readonly #cancellations: FrameBudget;
  /**
   * A stream limit that is lowered when the machine refuses a stream. At zero, the connection gets
   * no new requests.
   */
  #streamsMax = STREAMS_MAX;
  /** Streams that are waiting for the connection to be established. */
  #waiting: MachineStream[] = [];
  /** Streams with a complete response that the machine has yet to end, and when each is reset. */
  readonly #resetAtByStream = new Map<Stream, number>();
  #receivedAtMs = 0;
  /** Time at which a still unacknowledged liveness probe was sent, or 0 if none is outstanding. */
  #probedAtMs = 0;

  constructor({ share, connection, expectedStreamsMax, onClosed }: MachineSessionOptions) {
    const { limits, parts, tools, turn } = share;
    const { isGateway, isTls } = connection.upstream;
    this.parts = parts;
    this.tools = tools;
    this.upstream = connection.upstream;
    this.#connection = connection;
    this.#turn = turn;
    this.#onClosed = onClosed;
    this.#expectedStreamsMax = expectedStreamsMax ?? STREAMS_MAX;
    this.#cancellations = new FrameBudget(CANCELLATIONS[isGateway ? "gateway" : "machine"]);
    this.session = new Session({
      role: "client",
      limits,
      owner: this,
      buffers: tools.buffers,
      fields: tools.fields,
      clock: preciseClock,
      isPeerEdge: isGateway,
    });
    this.#output = new SessionSocket({
      session: this.session,
      // A relayed connection has its socket only once it is established.
      get socket() {
        return connection.socket;
      },
      isTls,
    });
    connection.owner = this;
  }

  /** Number of streams that may be open at the same time. */
  get capacity(): number {
    const { hasSettings, isUsable, settings } = this.session;
    const announced = hasSettings ? settings.streamsMax : this.#expectedStreamsMax;
    return isUsable ? Math.min(announced, this.#streamsMax) : 0;
  }

  /** Whether the connection can accept one more request. */
  get hasRoom(): boolean {
    const count = this.session.streamCount + this.#waiting.length;
    return count < this.capacity && !this.#isUnresponsive() && !this.#output.isBacklogged;
  }

  get isIdle(): boolean {
    return this.session.streamCount + this.#waiting.length === 0;
  }

  get isAwaitingResponse(): boolean {
    return this.session.hasUnansweredStream;
  }

  expectResponse(): void {
    this.#connection.expectResponse();
  }

  suspectPath(): void {
    this.#connection.suspectPath();
  }

  /** Returns a stream for one request. Its owner is notified when the connection is established. */
  open(): MachineStream {
    const stream = new MachineStream(this, this.upstream);
    if (!this.isConnected) this.#waiting.push(stream);
    return stream;
  }

  /** Sends no new requests on this connection, and closes it after the current ones. */
  retire(): void {
    this.#streamsMax = 0;
    if (this.isIdle) this.close();
  }

  tick(nowMs: number): void {
    for (const [stream, resetAtMs] of this.#resetAtByStream) {
      if (nowMs >= resetAtMs) this.session.reset(stream, HTTP2_ERROR.cancel);
    }
    if (this.isIdle && this.#isUnresponsive()) this.close();
  }

  close(cause = ""): void {
    if (this.closeCause !== null) return;
    this.closeCause = cause || "ECONNRESET";
    const waiting = this.#waiting;
    this.#waiting = [];
    this.#connection.destroy();
    this.#onClosed(this);
    this.session.close();
    for (const stream of waiting) stream.owner?.upstreamClosed(cause);
  }

  // ------------------------------------------------------------ connection

  upstreamConnected(connectMs: number): void {
    this.isConnected = true;
    this.session.start();
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      // The stream counts as waiting until it has been opened, so the connection never looks idle.
      next.owner?.upstreamConnected(connectMs);
      if (this.#waiting[0] === next) this.#waiting.shift();
    }
  }

  upstreamBytes(bytes: Buffer, start: number, end: number): void {
    const { nowMs } = this.parts.deadlines;
    this.#probedAtMs = 0;
    this.#receivedAtMs = nowMs;
    this.#connection.isStreaming = end - start >= STREAMING_BYTES;
    this.session.receive(bytes, { start, end }, nowMs);
    this.deferred?.passDeferred();
    this.tools.endRead();
    if (this.session.isClosed) {
      this.#output.writeLast();
      this.close(this.session.fault ?? "");
    } else if (this.#output.isFlooded) this.close("HTTP2_FRAMES");
  }

  claimAlternative(): boolean {
    return this.#waiting.every(({ owner }) => owner?.claimAlternative?.() === true);
  }

  upstreamUnreachable(): void {
    for (const { receiver } of this.session.streams) {
      if (receiver instanceof MachineStream) receiver.owner?.upstreamUnreachable?.();
    }
  }

  upstreamForgotten(): void {
    for (const { receiver } of this.session.streams) {
      if (receiver instanceof MachineStream) receiver.owner?.upstreamForgotten?.();
    }
  }

  abortUnanswered(cause: string): boolean {
    const { streams } = this.session;
    if (!streams.some(({ isAnswered }) => isAnswered)) return false;
    this.retire();
    for (const { isAnswered, receiver } of streams) {
      if (!isAnswered && receiver instanceof MachineStream) receiver.abort(cause);
    }
    return true;
  }

  relayDraining(): void {
    for (const { receiver } of this.session.streams) {
      if (receiver instanceof MachineStream) receiver.owner?.relayDraining?.();
    }
  }

  upstreamEnded(): void {
    this.close();
  }

  upstreamClosed(code: string): void {
    this.close(code);
  }

  upstreamDrained(): void {
    this.#output.drained();
  }

  // ------------------------------------------------------------ streams

  /**
   * Handles a refused stream. That is routine if the machine serves other streams on this
   * connection: the edge exceeded a stream limit that it did not know yet, or the machine closes
   * connections after a number of requests.
   */
  refused(rank: number): string {
    const { goAwayId } = this.session;
    if (goAwayId === Infinity) this.#streamsMax = Math.min(this.#streamsMax, rank - 1);
    const isRoutine = goAwayId > 0 && this.#streamsMax > 0;
    if (this.#streamsMax === 0) this.retire();
    return isRoutine ? CLOSE_CAUSE.connectionFull : CLOSE_CAUSE.refused;
  }

  withdraw(stream: MachineStream): void {
    this.#waiting = this.#waiting.filter((other) => other !== stream);
    if (!this.isConnected && this.#waiting.length === 0) this.close();
  }

  /**
   * Cancels a request. A cancellation may be the only sign that the machine has stopped responding,
   * so the connection is probed if nothing has arrived since the request was sent. While the probe
   * is unanswered, new requests use another connection. Requests in flight continue, because the
   * machine may only be busy.
   */
  cancel(stream: Stream, sinceMs: number): void {
    const { nowMs } = this.parts.deadlines;
    if (!this.#cancellations.spend(nowMs)) this.#streamsMax = 0;
    const isSilent = this.#receivedAtMs <= Math.min(sinceMs, nowMs - PROBE_INTERVAL_MS);
    if (isSilent && this.#probedAtMs === 0) {
      this.#probedAtMs = nowMs;
      this.session.probe();
    }
    this.session.reset(stream, HTTP2_ERROR.cancel);
  }

  /**
   * Waits before resetting a stream whose response is complete. Its END_STREAM is usually in
   * transit, and servers count resets against the connection.
   */
  adopt(stream: Stream): void {
    this.#resetAtByStream.set(stream, this.parts.deadlines.nowMs + END_STREAM_WAIT_MS);
  }

  // ------------------------------------------------------------ session

  closed(stream: Stream): void {
    if (this.#resetAtByStream.size > 0) this.#resetAtByStream.delete(stream);
    if (!this.isIdle) return;
    this.idleSinceMs = this.parts.deadlines.nowMs;
    if (this.capacity === 0) this.#turn.add(this);
  }

  hasOutput(): void {
    this.#turn.add(this);
  }

  writeOutput(): void {
    this.#output.write();
    if (this.isIdle && this.capacity === 0) this.close();
  }

  outputIsFull(): void {
    this.#output.write();
  }

  goAwayReceived(): void {
    this.#turn.add(this);
  }

  #isUnresponsive(): boolean {
    return this.#probedAtMs > 0 && this.parts.deadlines.nowMs - this.#probedAtMs >= PROBE_WAIT_MS;
  }
}

/** Maximum number of requests on one connection. With more, one lost packet would delay too many. */
const STREAMS_MAX = 100;
/**
 * A connection is retired after this many cancelled requests. Servers defend themselves against
 * rapid resets by closing the connection, which would fail other clients' requests. The strictest
 * common limit is Netty's 200 in 30 s, and up to `STREAMS_MAX` more can follow. Gateways of older
 * Patina versions apply the same reset limit as to ordinary clients.
 */
const CANCELLATIONS = {
  machine: { burst: 100, perSecond: 3 },
  gateway: { burst: 800, perSecond: 150 },
} as const;
/** Minimum idle time before a probe, so that clients cannot provoke a flood of probes. */
const PROBE_INTERVAL_MS = 1_000;
/** Time to wait for a probe's acknowledgement. It is longer than any round trip. */
const PROBE_WAIT_MS = 1_000;
const END_STREAM_WAIT_MS = 1_000;
/** Reads of this size indicate a download, which is worth a larger buffer. */
const STREAMING_BYTES = 32_768;
