/**
 * Handles a client's HTTP/2 connection: the socket, the session and the deadlines of its streams.
 *
 *   open ─► leaving (no new streams, open streams continue) ─► closing ─► closed
 */
import type { ClientSocket } from "../sockets/types.ts";
import { transferSocket, type SocketUser, useSocket } from "../sockets/client-socket.ts";
import { Deadlines } from "../sockets/core/deadlines.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import type { ConnectionRate } from "../exchange/core/connection-rate.ts";
import type { ConnectionOfEngine } from "../exchange/engine-parts.ts";
import type { Exchange } from "../exchange/exchange.ts";
import type { Window } from "../http/types.ts";
import type { ClientFacts, ListenerShare } from "../exchange/listener-share.ts";
import { ReadTarget } from "../sockets/read-buffers.ts";
import { ClientStream, type StreamConnection } from "./client-stream.ts";
import { isFromChromium } from "./core/chromium-request.ts";
import { HTTP2_ERROR } from "./core/frames.ts";
import { BROWSER_LAG_MS_MAX, GoAwaySchedule, QUIET_MS } from "./core/goaway-schedule.ts";
import type { FieldBlock } from "./core/hpack/field-block.ts";
import type { SessionLimits, SessionOwner } from "./core/session-types.ts";
import { Session } from "./core/session.ts";
import type { Stream } from "./core/stream.ts";
import type { OutputScheduler } from "./output-scheduler.ts";
import { preciseClock, SessionSocket } from "./session-socket.ts";
import type { StreamTools } from "./stream-tools.ts";

/** State shared by all HTTP/2 connections of a thread. */
export interface Http2Share {
  readonly tools: StreamTools;
  readonly turn: OutputScheduler;
  readonly limits: SessionLimits;
}

export class ClientSession
  implements ConnectionOfEngine, SessionOwner, SocketUser, StreamConnection
{
  readonly address: string;
  readonly peer: PeerBlock;
  readonly share: ListenerShare;
  readonly session: Session;
  readonly tools: StreamTools;
  readonly readTarget: ReadTarget;
  uploadRate: ConnectionRate | null = null;
  deadlineMs: number;
  slot = -1;

  readonly #socket: ClientSocket;
  readonly #output: SessionSocket;
  readonly #turn: OutputScheduler;
  readonly #streamsMax: number;
  readonly #streams = new Deadlines<ClientStream>();
  /**
   * Time at which the connection is closed if it is idle, or destroyed if it is already closing.
   */
  #idleUntilMs: number;
  #state: "open" | "leaving" | "closing" = "open";
  /** The client has sent or acknowledged a GOAWAY, so no new stream is in transit. */
  #hasLeft = false;
  #requestCount = 0;
  #lastReadBytes = 0;
  /** Reading is paused until the client has read what was sent to it. */
  #isPaused = false;
  #tunnelCount = 0;
  /** Time at which a connection that is still at its stream limit gets a GOAWAY. */
  #saturatedUntilMs = Infinity;
  #isChromium = false;
  /** Set while the GOAWAY waits for a safe moment. */
  #schedule: GoAwaySchedule | null = null;
  /** The last stream that is served, while later ones are held. */
  #heldAfterId: number | null = null;
  #wasHeldInDrain = false;
  /** Time at which the connection opened, or its latest request ended. */
  #activeAtMs: number;

  /** `isNew` is true if the socket has no event listeners yet. */
  constructor(
    share: ListenerShare,
    http2: Http2Share,
    {
      socket,
      client,
      isNew,
    }: { readonly socket: ClientSocket; readonly client: ClientFacts; readonly isNew: boolean },
  ) {
    const { buffers, times } = share.parts.settings;
    this.share = share;
    this.address = client.address;
    this.peer = client.peer;
    this.tools = http2.tools;
    this.#turn = http2.turn;
    this.#socket = socket;
    this.readTarget = new ReadTarget(buffers);
    const { limits, tools } = http2;
    this.session = new Session({
      role: "server",
      limits,
      owner: this,
      buffers: tools.buffers,
      fields: tools.fields,
      clock: preciseClock,
      isPeerEdge: share.isGateway,
    });
    this.#streamsMax = limits.streamsMax;
    this.#output = new SessionSocket({ session: this.session, socket, isTls: share.isTls });
    this.deadlineMs = this.#idleUntilMs = share.parts.deadlines.nowMs + times.requestHeadMs;
    this.#activeAtMs = share.parts.deadlines.nowMs;
    if (isNew) useSocket(socket, this);
    else transferSocket(socket, this);
    this.session.start();
  }

  // ------------------------------------------------------------ called by the engine

  drain(): void {
    const { deadlines, keepsIdle } = this.share.parts;
    const isIdle = this.session.streamCount === 0 && deadlines.nowMs >= this.#activeAtMs + QUIET_MS;
    if (isIdle && !keepsIdle && this.#schedule === null) this.leave();
    else this.#retire();
    if (this.#schedule?.isHolding !== false) this.#drainStreams();
  }

  exchanges(): Exchange[] {
    const all: Exchange[] = [];
    this.#streams.each((stream) => all.push(...stream.exchanges()));
    return all;
  }

  destroy(): void {
    this.#socket.destroy();
  }

  onDeadline(nowMs: number): void {
    this.#streams.sweep(nowMs);
    if (nowMs >= this.#saturatedUntilMs) {
      this.#saturatedUntilMs = Infinity;
      this.leave();
    }
    if (this.#schedule !== null) this.#followSchedule(this.#schedule, nowMs);
    if (nowMs >= this.#idleUntilMs && this.session.streamCount === 0) {
      if (this.#state === "closing") this.#socket.destroy();
      else this.#close();
    }
    this.deadlineMs = Math.min(this.#idleUntilMs, this.#saturatedUntilMs);
    this.deadlineMoved(this.#schedule?.deadlineMs ?? Infinity);
    this.#streams.each((stream) => this.deadlineMoved(stream.deadlineMs));
  }

  // ------------------------------------------------------------ socket

  bytesReceived(bytes: Buffer, end: number): void {
    const { deadlines, settings } = this.share.parts;
    settings.observer.progressed(end);
    this.#lastReadBytes = end;
    if (this.#state === "closing") return;
    this.session.receive(bytes, { start: 0, end }, deadlines.nowMs);
    this.tools.endRead();
    if (this.session.isClosed) this.#close();
    else if (this.#output.isBacklogged) this.#setPaused(true);
  }

  /**
   * Processes the first bytes of the connection, which were read before it was handed to this
   * session.
   */
  receiveFirstBytes({ bytes, start, end }: Window): void {
    const first = bytes.subarray(start, end);
    this.bytesReceived(first, first.length);
  }

  nextBuffer(): Buffer | undefined {
    return this.readTarget.next(this.#lastReadBytes >= STREAMING_BYTES);
  }

  /**
   * Closes the connection when the client half-closes it, because HTTP/2 cannot work in one
   * direction.
   */
  clientEnded(): void {
    this.#output.writeLast();
    this.session.close();
    this.#socket.end();
  }

  socketDrained(): void {
    this.#output.drained();
    this.#setPaused(this.#output.isBacklogged);
  }

  socketClosed(): void {
    this.share.parts.deadlines.remove(this);
    this.session.close();
    this.share.onClosed(this.peer);
  }

  // ------------------------------------------------------------ session

  opened(stream: Stream, fields: FieldBlock, isLast: boolean): void {
    const { isClosing, isDraining, keepsIdle, settings } = this.share.parts;
    const request = this.share.last.keep(new ClientStream(this, stream));
    stream.receiver = request;
    this.#streams.add(request);
    this.#requestCount += 1;
    if (this.#requestCount === 1)
      this.#isChromium = !this.share.isGateway && isFromChromium(fields);
    this.#idleUntilMs = Infinity;
    if (this.session.streamCount >= this.session.streamsMax) {
      this.#saturatedUntilMs = this.share.parts.deadlines.nowMs + SATURATED_MS;
      this.deadlineMoved(this.#saturatedUntilMs);
    }
    request.start(fields, isLast);
    // While a stopping edge still accepts connections, a GOAWAY would only make the client return to it.
    const mustLeave = isClosing || (isDraining && keepsIdle);
    if (mustLeave || this.#requestCount >= settings.sizes.requestsPerConnectionMax) this.#retire();
  }

  closed(stream: Stream): void {
    const request = stream.receiver as ClientStream;
    this.#streams.remove(request);
    if (request.isConnect) this.#tunnelCount -= 1;
    this.#saturatedUntilMs = Infinity;
    this.#activeAtMs = this.share.parts.deadlines.nowMs;
    this.#schedule?.recordActivity(this.#activeAtMs);
    if (this.session.streamCount > 0) return;
    if (this.#schedule !== null) this.deadlineMoved(this.share.parts.deadlines.nowMs);
    if (this.#state === "open") this.#setIdle(this.share.parts.settings.times.clientIdleMs);
    else if (this.#state === "leaving") this.#setIdle(this.#hasLeft ? 0 : LEAVING_MS);
  }

  /** Firefox stops counting a stream once its response is complete, and does not reset an unfinished upload. */
  releaseStreams(): void {
    this.#streams.each((stream) => stream.stopLingering());
  }

  refusedStream(): void {
    this.share.parts.settings.observer.parseRefused("client", "HTTP2_STREAMS");
  }

  hasOutput(): void {
    this.#turn.add(this);
  }

  outputIsFull(): void {
    this.#output.write();
  }

  writeOutput(): void {
    // A frame rate limit can also be exceeded outside a read, when the edge resets a stream.
    if (this.session.fault !== null) this.#close();
    else this.#output.write();
  }

  /**
   * Handles the client's GOAWAY. The client closes the connection after its last stream has
   * finished.
   */
  goAwayReceived(): void {
    this.#hasLeft = true;
    if (this.#state === "open") this.#state = "leaving";
  }

  goAwayAcknowledged(): void {
    this.#hasLeft = true;
    if (this.session.streamCount === 0) this.#setIdle(0);
  }

  /**
   * Browsers put all WebSockets to a host on the page's connection, and queue requests once its streams are
   * used up. The stream limit therefore rises with the number of tunnels.
   */
  tunnelOpened(): void {
    this.#tunnelCount += 1;
    const extra = this.session.streamsMax - this.#streamsMax;
    if (this.#tunnelCount <= extra || extra >= TUNNELS_MAX) return;
    this.session.streamsMax += TUNNELS_STEP;
    this.#saturatedUntilMs = Infinity;
  }

  deadlineMoved(deadlineMs: number): void {
    if (deadlineMs < this.deadlineMs) this.deadlineMs = deadlineMs;
  }

  leave(): void {
    const schedule = this.#schedule;
    this.#schedule = null;
    if (this.#state !== "open" && schedule === null) return;
    this.#state = "leaving";
    this.#sendGoAway();
    if (this.session.streamCount === 0) this.#setIdle(LEAVING_MS);
    if (schedule?.isHolding === false) this.#drainStreams();
  }

  /**
   * Chromium retries a request only once after a 421, and may use a spare connection that is as old as the
   * first. If this is the connection's only request, the GOAWAY therefore rejects it, which causes another retry.
   */
  leaveForRetry(): void {
    if (this.#isChromium && this.#requestCount === 1 && this.#state === "open") {
      this.session.holdStreams();
      this.#heldAfterId = 0;
    }
    this.leave();
  }

  /** Like `leave`, but waits for a safe moment if the client may be Chromium. */
  #retire(): void {
    if (this.#state !== "open") return;
    if (this.#requestCount > 0 && !this.#isChromium) return this.leave();
    const { deadlines } = this.share.parts;
    this.#schedule ??= new GoAwaySchedule(deadlines.nowMs);
    this.#schedule.recordActivity(deadlines.nowMs);
    this.deadlineMoved(this.#schedule.deadlineMs);
  }

  /**
   * A GOAWAY that leaves Chromium without streams is safe at any moment, because Chromium then closes the
   * connection, and retries every request that it had assigned to it.
   */
  #followSchedule(schedule: GoAwaySchedule, nowMs: number): void {
    const action = schedule.step(nowMs);
    if (action === "hold" && this.#isChromium) {
      this.#heldAfterId = this.session.holdStreams();
      this.#wasHeldInDrain = this.share.parts.isDraining;
      this.#drainStreams();
    }
    if (action === "goAway" || (schedule.isHolding && this.session.streamCount === 0)) this.leave();
  }

  #sendGoAway(): void {
    if (this.#heldAfterId === null || this.session.isClosed) this.session.goAway();
    else this.session.sendGoAway(this.#heldAfterId);
    this.#heldAfterId = null;
  }

  /** Closes WebSockets during a drain. Before new streams are held, a page would reopen them here. */
  #drainStreams(): void {
    if (this.share.parts.isClosing) this.#streams.each((stream) => stream.drain());
  }

  #setPaused(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return;
    this.#isPaused = isPaused;
    if (isPaused) this.#socket.pause();
    else this.#socket.resume();
  }

  #setIdle(ms: number): void {
    this.#idleUntilMs = this.share.parts.deadlines.nowMs + ms;
    this.deadlineMoved(this.#idleUntilMs);
  }

  /**
   * Sends the final frames and half-closes the socket, then lingers so that the client can read
   * them.
   */
  #close(): void {
    if (this.#state === "closing") return;
    this.#state = "closing";
    this.#schedule = null;
    const { fault } = this.session;
    const { observer, times } = this.share.parts.settings;
    if (fault !== null) observer.parseRefused("client", fault);
    else this.#sendGoAway();
    this.session.close(HTTP2_ERROR.cancel);
    this.#output.writeLast();
    // A write to a destroyed socket makes Chromium repeat the requests whose responses it has yet to read.
    const mayLag = this.#wasHeldInDrain || (this.#isChromium && this.share.parts.keepsIdle);
    this.#setIdle(times.lingerMs + (mayLag ? BROWSER_LAG_MS_MAX : 0));
    this.#socket.end();
  }
}

/** Time allowed for a client to receive a GOAWAY. It is longer than any round trip. */
const LEAVING_MS = 1000;
/**
 * A connection that has been at its stream limit for this long gets a GOAWAY. Its streams continue,
 * and the client opens another connection for the requests that would otherwise be queued.
 */
const SATURATED_MS = 2_000;
/** Number of tunnels that do not count against the stream limit. Chromium opens at most 255 to one host. */
const TUNNELS_MAX = 256;
const TUNNELS_STEP = 16;
/** A read of at least this size indicates an upload, so the next read gets a larger buffer. */
const STREAMING_BYTES = 32_768;
