/**
 * Handles one client connection to a TCP service. It runs an exchange for the request in
 * `tunnel-request.ts`, which picks a machine and then relays the bytes as a tunnel.
 *
 *   routing ─► (negotiating) ─► open ─► closing
 *
 * Until the tunnel opens, the client's bytes are buffered and the exchange's output is HTTP. Only the edge
 * of another region receives that output. Each direction of an open tunnel can end before the other.
 */
import { assert } from "#base/errors.ts";
import type { Steering } from "#routing/pick/steering.ts";
import { tcpRouteOf } from "#routing/table/tcp-routes.ts";
import type { ConnectionOfEngine } from "../exchange/engine-parts.ts";
import type { ExchangeClient, TcpClient } from "../exchange/exchange-client.ts";
import type { Exchange } from "../exchange/exchange.ts";
import type { ClientFacts, ListenerShare } from "../exchange/listener-share.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import { DONE } from "../http/core/header-lines.ts";
import type { RequestHead } from "../http/core/request-head.ts";
import type { Window } from "../http/types.ts";
import type { SocketUser } from "../sockets/client-socket.ts";
import { NO_BYTES } from "../sockets/first-bytes.ts";
import { GrowingBuffer } from "../sockets/growing-buffer.ts";
import { ReadTarget } from "../sockets/read-buffers.ts";
import type { ClientSocket } from "../sockets/types.ts";
import { PostgresKeyReader } from "./core/postgres-key-reader.ts";
import { type ConnectionEnds, writeProxyHeader } from "./core/proxy-header.ts";
import type { TcpMetrics } from "./tcp-metrics.ts";
import { type TcpTarget, TUNNEL_RESPONSE, writeTunnelRequest } from "./tunnel-request.ts";

/** An exchange that the edge has had with the client, and repeats with the machine before relaying. */
export interface Negotiation {
  readonly request: Uint8Array;
  /** The single byte with which the machine must respond. */
  readonly reply: Uint8Array;
}

/** Receives the cancel key of a PostgreSQL session. The returned function is called when the session ends. */
export type CancelKeyListener = (
  key: Uint8Array,
  upstream: NonNullable<TcpTarget["upstream"]>,
) => () => void;

export interface TcpConnectionOptions {
  readonly socket: ClientSocket;
  readonly client: ClientFacts;
  readonly target: TcpTarget;
  readonly metrics: TcpMetrics;
  readonly negotiation?: Negotiation | undefined;
  readonly onCancelKey?: CancelKeyListener | undefined;
}

export class TcpConnection implements ExchangeClient, TcpClient, ConnectionOfEngine, SocketUser {
  readonly address: string;
  readonly peer: PeerBlock;
  readonly tcp: TcpClient = this;
  readonly name: string;
  readonly route: string;
  readonly pinned: Partial<Steering> | null;
  readonly isHttp2 = false;
  readonly isGrpc = false;
  readonly expiresAtMs = Infinity;
  readonly isLastRequest = true;
  readonly isLeaving = false;
  readonly addedLines = NO_BYTES;
  readonly readTarget: ReadTarget;
  deadlineMs = Infinity;
  slot = -1;
  hasOutputEnded = false;

  readonly #share: ListenerShare;
  readonly #socket: ClientSocket;
  readonly #metrics: TcpMetrics;
  readonly #exchange: Exchange;
  readonly #negotiation: Negotiation | undefined;
  /** Null unless the machine's output is still being searched for a cancel key. */
  #keySearch: { readonly reader: PostgresKeyReader; readonly onKey: CancelKeyListener } | null;
  #endSession: (() => void) | null = null;
  /** The addresses for the PROXY header. Null once the tunnel has opened. */
  #ends: ConnectionEnds | null;
  #state: "routing" | "negotiating" | "open" | "closing" | "closed" = "routing";
  /** Bytes that the client has sent before the tunnel opened. */
  #held: GrowingBuffer | null = null;
  #hasInputEnded = false;
  #isSocketClosed = false;
  #isHeldBack = false;
  #isPaused = false;

  /** The caller makes the connection the socket's owner, and then calls `start`. */
  constructor(share: ListenerShare, options: TcpConnectionOptions) {
    const { client, target, onCancelKey: onKey } = options;
    this.#share = share;
    this.#socket = options.socket;
    this.#metrics = options.metrics;
    this.#negotiation = options.negotiation;
    this.#keySearch = onKey === undefined ? null : { reader: new PostgresKeyReader(), onKey };
    this.#ends = target;
    this.address = client.address;
    this.peer = client.peer;
    this.name = target.name;
    this.route = tcpRouteOf(target.appId, target.service);
    this.pinned = steeringOf(target);
    this.readTarget = new ReadTarget(share.parts.settings.buffers);
    this.#exchange = share.exchanges.take();
  }

  /** Starts routing the connection of a client. */
  start(target: TcpTarget): void {
    const { ownRequestHeads } = this.#share.parts;
    const bytes = writeTunnelRequest(target);
    const head = ownRequestHeads.take();
    assert(head.parse(bytes, 0, bytes.length) === DONE, "a tunnel request is valid HTTP");
    this.startWith(head, { bytes, start: 0, end: bytes.length });
    ownRequestHeads.give(head);
  }

  /** Starts routing with the tunnel request that the edge of another region has sent. */
  startWith(head: RequestHead, { bytes, start }: Window): void {
    this.#metrics.opened();
    this.#exchange.serve(this);
    Object.assign(this.#exchange.window, { bytes, start, end: start + head.length });
    this.#exchange.start(head);
  }

  // ------------------------------------------------------------ called by the exchange

  get pendingBytes(): number {
    return this.#socket.writableLength;
  }

  get holdsBytes(): boolean {
    return this.pendingBytes > 0;
  }

  /** Also true while the edge reads the machine's output, which the addon must then not relay. */
  get hasHeld(): boolean {
    return this.#held !== null || this.#state !== "open" || this.#keySearch !== null;
  }

  get socket(): ClientSocket {
    return this.#socket;
  }

  tunnelOpening(): void {
    const { connection, record } = this.#exchange;
    const ends = this.#ends;
    assert(connection !== null && ends !== null, "a tunnel opens once, on a connection");
    this.#ends = null;
    const version = record.policy.settings["proxy_protocol"];
    // A gateway sends the header to the machine itself.
    if ((version === "v1" || version === "v2") && !connection.upstream.isGateway)
      connection.write(writeProxyHeader(version, ends));
    if (this.peer.isEdge === true) this.#socket.write(TUNNEL_RESPONSE);
    if (this.#negotiation !== undefined) connection.write(this.#negotiation.request);
    this.#state = this.#negotiation === undefined ? "open" : "negotiating";
  }

  write(bytes: Uint8Array): boolean {
    if (this.#keySearch !== null && this.#state === "open") this.#searchKey(bytes);
    if (this.#state === "negotiating") this.#finishNegotiation(bytes);
    else if (this.#state === "open" || this.peer.isEdge === true)
      return this.#socket.write(bytes) || this.pendingBytes === 0;
    return true;
  }

  flushHeld(): void {
    if (this.#state !== "open") return;
    const held = this.#held;
    this.#held = null;
    if (held !== null) this.#exchange.requestBytes(held.bytes, 0, held.length);
    if (this.#hasInputEnded) this.#exchange.clientEnded();
    this.#updateReading();
  }

  setReading(isReading: boolean): void {
    this.#isHeldBack = !isReading;
    this.#updateReading();
  }

  setDeadline(ms: number): void {
    this.deadlineMs = this.#share.parts.deadlines.nowMs + ms;
  }

  /** Called if no tunnel could be opened. A client gets a reset, because there is no way to report why. */
  exchangeDone(): void {
    if (this.peer.isEdge === true) this.#closeGracefully();
    else this.abort();
  }

  abort(): void {
    if (this.#state === "closed") return;
    this.#state = "closing";
    if (this.#isSocketClosed) this.#finishSoon();
    else this.#socket.resetAndDestroy();
  }

  end(): void {
    if (this.#state === "negotiating") return this.abort();
    this.hasOutputEnded = true;
    this.#socket.end();
  }

  upstreamClosed(): void {
    if (this.#state === "negotiating") return this.abort();
    this.#closeGracefully();
  }

  // ------------------------------------------------------------ called by the engine

  drain(): void {
    // The protocol is unknown, so the connection continues until the drain times out.
  }

  exchanges(): Exchange[] {
    return [this.#exchange];
  }

  destroy(): void {
    this.#state = "closing";
    if (this.#isSocketClosed) this.#finishSoon();
    else this.#socket.destroy();
  }

  onDeadline(): void {
    this.deadlineMs = Infinity;
    if (this.#state === "closing") return this.destroy();
    if (this.#state !== "routing") this.#exchange.record.cause = "IDLE_TIMEOUT";
    this.#exchange.onDeadline();
  }

  // ------------------------------------------------------------ socket

  bytesReceived(bytes: Buffer, end: number): void {
    this.#share.parts.settings.observer.progressed(end);
    if (this.#state === "open") this.#exchange.requestBytes(bytes, 0, end);
    else if (this.#state === "routing" || this.#state === "negotiating") {
      (this.#held ??= new GrowingBuffer()).append(bytes, 0, end);
      this.#updateReading();
    }
  }

  nextBuffer(): Buffer | undefined {
    return this.readTarget.next(false);
  }

  clientEnded(): void {
    this.#hasInputEnded = true;
    if (this.#state === "open") this.#exchange.clientEnded();
  }

  socketDrained(): void {
    this.#exchange.clientDrained();
  }

  socketClosed(): void {
    this.#isSocketClosed = true;
    // If both directions have ended normally, the machine may not have read the client's last bytes yet.
    const isFlushing = this.#state === "open" && this.#hasInputEnded && this.hasOutputEnded;
    if (!isFlushing) this.#finish();
  }

  #searchKey(bytes: Uint8Array): void {
    const { reader, onKey } = this.#keySearch ?? {};
    const key = reader?.read(bytes);
    if (key === "more") return;
    this.#keySearch = null;
    const upstream = this.#exchange.connection?.upstream;
    if (typeof key !== "object" || upstream === undefined) return;
    const { machineId, region, isGateway } = upstream;
    this.#endSession = onKey?.(key, { machineId, region, isGateway }) ?? null;
  }

  #finishNegotiation(bytes: Uint8Array): void {
    if (bytes.length !== 1 || bytes[0] !== this.#negotiation?.reply[0]) {
      this.#exchange.record.cause = "TLS_DECLINED";
      return this.abort();
    }
    this.#state = "open";
    this.flushHeld();
  }

  /**
   * Sends the remaining output, and discards input for a while. Closing with unread input would send a
   * reset, which could destroy output that the client has not read.
   */
  #closeGracefully(): void {
    this.#state = "closing";
    if (this.#isSocketClosed) return this.#finishSoon();
    const { policy } = this.#exchange.record;
    const { lingerMs } = this.#share.parts.settings.times;
    this.#held = null;
    this.setReading(true);
    this.setDeadline(this.pendingBytes > 0 ? policy.tunnelIdleMs : lingerMs);
    this.#socket.end();
  }

  #updateReading(): void {
    const shouldPause = this.#isHeldBack || (this.#held?.length ?? 0) >= HELD_BYTES_MAX;
    if (shouldPause === this.#isPaused) return;
    this.#isPaused = shouldPause;
    if (shouldPause) this.#socket.pause();
    else this.#socket.resume();
  }

  /** Finishes after the caller has returned, because the exchange may be the caller. */
  #finishSoon(): void {
    queueMicrotask(() => this.#finish());
  }

  #finish(): void {
    if (this.#state === "closed") return;
    this.#state = "closed";
    this.#endSession?.();
    const exchange = this.#exchange;
    this.#share.parts.deadlines.remove(this);
    exchange.clientClosed();
    this.#metrics.closed(exchange.record);
    exchange.reset();
    this.#share.exchanges.give(exchange);
    this.#share.onClosed(this.peer);
  }
}

function steeringOf({ upstream }: TcpTarget): Partial<Steering> | null {
  if (upstream === undefined) return null;
  if (upstream.isGateway) return { forcedRegions: [upstream.region.toLowerCase()] };
  return { forcedMachine: upstream.machineId };
}

/** Reading continues up to this size while a machine is picked, in order to notice a reset. */
const HELD_BYTES_MAX = 16_384;
