/**
 * A client's connection that speaks HTTP/2: its socket, its session, and the deadlines of its streams.
 *
 *   open ─► leaving (no new streams, those there go on) ─► closing ─► closed
 */
import type { ClientSocket } from "../types.ts";
import { handOver, type SocketUser, useSocket } from "../http1/client-socket.ts";
import { Deadlines } from "../http1/core/deadlines.ts";
import type { PeerBlock } from "../http1/core/forwarding-lines.ts";
import type { ConnectionOfEngine } from "../http1/engine-parts.ts";
import type { Window } from "../http1/exchange-client.ts";
import type { ClientFacts, ListenerShare } from "../http1/listener-share.ts";
import { ReadTarget } from "../http1/read-buffers.ts";
import { ClientStream, type StreamConnection } from "./client-stream.ts";
import { HTTP2_ERROR } from "./core/frames.ts";
import type { FieldBlock } from "./core/hpack/field-block.ts";
import { Session, type SessionLimits, type SessionOwner } from "./core/session.ts";
import type { Stream } from "./core/stream.ts";
import type { OutputTurn } from "./output-turn.ts";
import { SessionSocket } from "./session-socket.ts";
import type { StreamTools } from "./stream-tools.ts";

/** What all HTTP/2 connections of a thread share. */
export interface Http2Share {
  readonly tools: StreamTools;
  readonly turn: OutputTurn;
  readonly limits: SessionLimits;
}

export class ClientSession
  implements ConnectionOfEngine, SessionOwner, SocketUser, StreamConnection
{
  readonly address: string;
  readonly peer: PeerBlock;
  readonly redirectPort: number | null;
  readonly share: ListenerShare;
  readonly session: Session;
  readonly tools: StreamTools;
  deadlineMs: number;
  slot = -1;

  readonly #socket: ClientSocket;
  readonly #output: SessionSocket;
  readonly #turn: OutputTurn;
  readonly #readTarget: ReadTarget;
  readonly #streams = new Deadlines<ClientStream>();
  /** When an idle connection is closed, or one that is over. */
  #idleUntilMs: number;
  #state: "open" | "leaving" | "closing" = "open";
  /** No new stream is on its way. */
  #hasLeft = false;
  #requestCount = 0;
  #lastReadBytes = 0;
  #reading: Buffer | null = null;

  /** `isNew`: nobody has listened to the socket yet. */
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
    this.redirectPort = client.redirectPort;
    this.tools = http2.tools;
    this.#turn = http2.turn;
    this.#socket = socket;
    this.#readTarget = new ReadTarget(buffers);
    const { limits, tools } = http2;
    this.session = new Session({
      role: "server",
      limits,
      owner: this,
      buffers: tools.buffers,
      fields: tools.fields,
    });
    this.#output = new SessionSocket({ session: this.session, socket, isTls: share.isTls });
    this.deadlineMs = this.#idleUntilMs = share.parts.deadlines.nowMs + times.requestHeadMs;
    if (isNew) useSocket(socket, this);
    else handOver(socket, this);
    this.session.start();
  }

  // ------------------------------------------------------------ for the engine

  drain(): void {
    this.#leave();
    this.#streams.each((stream) => stream.drain());
  }

  destroy(): void {
    this.#socket.destroy();
  }

  onDeadline(nowMs: number): void {
    this.#streams.sweep(nowMs);
    if (nowMs >= this.#idleUntilMs && this.session.streamCount === 0) {
      if (this.#state === "closing") this.#socket.destroy();
      else this.#close();
    }
    this.deadlineMs = this.#idleUntilMs;
    this.#streams.each((stream) => this.deadlineMoved(stream.deadlineMs));
  }

  // ------------------------------------------------------------ socket

  bytesCame(bytes: Buffer, end: number): void {
    const { deadlines, settings } = this.share.parts;
    settings.observer.progressed(end);
    this.#lastReadBytes = end;
    if (this.#state === "closing") return;
    this.#reading = bytes;
    this.session.receive(bytes, { start: 0, end }, deadlines.nowMs);
    this.#reading = null;
    if (this.session.isOver) this.#close();
    else if (this.#output.isFlooded) {
      settings.observer.parseRefused("client", "HTTP2_FRAMES");
      this.#socket.destroy();
    }
  }

  /** The first bytes, which somebody else has read. */
  firstCame({ bytes, start, end }: Window): void {
    const first = bytes.subarray(start, end);
    this.bytesCame(first, first.length);
  }

  nextBuffer(): Buffer | undefined {
    return this.#readTarget.next(this.#lastReadBytes >= STREAMING_BYTES);
  }

  /** Who closes one side of an HTTP/2 connection has nothing more to read either. */
  clientEnded(): void {
    this.#output.writeLast();
    this.session.close();
    this.#socket.end();
  }

  socketDrained(): void {
    this.#output.drained();
  }

  socketClosed(): void {
    this.share.parts.deadlines.remove(this);
    this.session.close();
    this.share.onClosed(this.peer);
  }

  /** All that is read: copied, the frames of a turn reach a machine in one write, not in one each. */
  isLent(bytes: Buffer): boolean {
    return bytes === this.#reading;
  }

  // ------------------------------------------------------------ session

  opened(stream: Stream, fields: FieldBlock, isLast: boolean): void {
    const { isDraining, settings } = this.share.parts;
    const request = this.share.last.keep(new ClientStream(this, stream));
    stream.receiver = request;
    this.#streams.add(request);
    this.#requestCount += 1;
    this.#idleUntilMs = Infinity;
    request.start(fields, isLast);
    if (isDraining || this.#requestCount >= settings.sizes.requestsPerConnectionMax) this.#leave();
  }

  closed(stream: Stream): void {
    this.#streams.remove(stream.receiver as ClientStream);
    if (this.session.streamCount > 0) return;
    if (this.#state === "open") this.#setIdle(this.share.parts.settings.times.clientIdleMs);
    else if (this.#state === "leaving") this.#setIdle(this.#hasLeft ? 0 : LEAVING_MS);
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
    this.#output.write();
  }

  /** The client says that it opens no more streams: it closes when the last one is over. */
  leaves(): void {
    this.#hasLeft = true;
    if (this.#state === "open") this.#state = "leaving";
  }

  hasLeft(): void {
    this.#hasLeft = true;
    if (this.session.streamCount === 0) this.#setIdle(0);
  }

  isAlive(): void {
    return undefined;
  }

  deadlineMoved(deadlineMs: number): void {
    if (deadlineMs < this.deadlineMs) this.deadlineMs = deadlineMs;
  }

  /** Takes no new streams. */
  #leave(): void {
    if (this.#state !== "open") return;
    this.#state = "leaving";
    this.session.leave();
    if (this.session.streamCount === 0) this.#setIdle(LEAVING_MS);
  }

  #setIdle(ms: number): void {
    this.#idleUntilMs = this.share.parts.deadlines.nowMs + ms;
    this.deadlineMoved(this.#idleUntilMs);
  }

  /** Says the last word, and lets the client read it. */
  #close(): void {
    if (this.#state === "closing") return;
    this.#state = "closing";
    const { fault } = this.session;
    const { observer, times } = this.share.parts.settings;
    if (fault !== null) observer.parseRefused("client", fault);
    else this.session.leave();
    this.session.close(HTTP2_ERROR.cancel);
    this.#output.writeLast();
    this.#setIdle(times.lingerMs);
    this.#socket.end();
  }
}

/** How long a client may take to hear that no new streams are served; longer than any round trip. */
const LEAVING_MS = 1000;
/** Reads as large as this are of uploads: worth a larger buffer. */
const STREAMING_BYTES = 32_768;
