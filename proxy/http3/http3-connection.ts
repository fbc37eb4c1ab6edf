/**
 * Handles a client's HTTP/3 connection: its admission, certificate, address and shutdown.
 *
 *   handshake ─► open ─► leaving (GOAWAY begun) ─► left (new streams are rejected) ─► closing ─► closed
 *
 * Chromium stays in `open` until its `GoAwaySchedule` has finished, and then skips `leaving`.
 *
 * Clients discard the unread part of a response when the connection closes, even if they have acknowledged
 * it, and QUIC does not report what they have read. A connection that has left therefore lingers until the
 * client closes it or stops sending (RFC 9114 section 5.2).
 *
 * The connection belongs to the engine from its first packet, because a client may send a request before the
 * edge has seen the end of the handshake, and a drain must wait for that request.
 */
import type { ConnectionRate } from "../exchange/core/connection-rate.ts";
import type { ConnectionOfEngine } from "../exchange/engine-parts.ts";
import type { Exchange } from "../exchange/exchange.ts";
import { clientFacts, type ListenerShare } from "../exchange/listener-share.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import { GoAwaySchedule, QUIET_MS } from "../http2/core/goaway-schedule.ts";
import type { StreamTools } from "../http2/stream-tools.ts";
import type { CaBundle } from "../sockets/core/client-tls.ts";
import type { NativeHandshake, TlsHandshake } from "../sockets/types.ts";
import { isHostname, plainName } from "../tls/core/server-names.ts";
import { CLOSE_CAUSE, EVENT, HTTP3_ERROR, QUIC_ERROR } from "./binding.ts";
import type { ClientSlots } from "./client-slots.ts";
import type { Endpoint } from "./endpoint.ts";
import type { EventReader } from "./event-reader.ts";
import { Http3Session, type SessionOwner } from "./http3-session.ts";

interface Arrival {
  readonly id: number;
  readonly remote: string;
  readonly local: string;
  readonly slots: ClientSlots;
}

interface Handshake {
  readonly localAddress: string;
  serverName: string;
  requestedCas: CaBundle | null;
  /** Keeps the TLS context, and with it the ticket keys, from being garbage-collected. */
  native: NativeHandshake | null;
}

export class Http3Connection implements ConnectionOfEngine, SessionOwner {
  readonly id: number;
  readonly share: ListenerShare;
  readonly tools: StreamTools;
  readonly session: Http3Session;
  /** Limits and upstream bindings use this object as their key, so it is updated and never replaced. */
  readonly peer: { -readonly [Key in keyof PeerBlock]: PeerBlock[Key] };
  uploadRate: ConnectionRate | null = null;
  deadlineMs = Infinity;
  slot = -1;

  readonly #endpoint: Endpoint;
  readonly #slots: ClientSlots;
  #handshake: Handshake | null;
  #state: "handshake" | "open" | "leaving" | "left" | "closing" = "handshake";
  /** Time of the next step towards closing the connection. */
  #stepAtMs = Infinity;
  /** Time at which the latest request began or ended. */
  #activeAtMs = -Infinity;
  #schedule: GoAwaySchedule | null = null;

  constructor(endpoint: Endpoint, { id, remote, local, slots }: Arrival) {
    const { share, tools } = endpoint.sink;
    share.parts.wake();
    this.id = id;
    this.share = share;
    this.tools = tools;
    this.peer = {
      ...clientFacts(share, { remoteAddress: remote }, undefined).peer,
      isHttp3: true,
      shouldLeaveHttp3: false,
      local: { host: local, port: endpoint.port },
    };
    this.session = new Http3Session(endpoint, this);
    this.#endpoint = endpoint;
    this.#slots = slots;
    this.#handshake = { localAddress: local, serverName: "", requestedCas: null, native: null };
    share.parts.settings.observer.connectionOpened();
    share.parts.deadlines.add(this);
    if (share.parts.isClosing) this.drain();
  }

  /** The client's most recently validated address. */
  get address(): string {
    return this.peer.address;
  }

  get isLingering(): boolean {
    return this.#state === "left" && this.session.streamCount === 0;
  }

  handle(event: EventReader): void {
    if (this.#state === "closing") return;
    if (event.kind === EVENT.hello) this.#selectCertificate(event.readServerName());
    else if (event.kind === EVENT.established) this.#establish(event);
    else if (event.kind === EVENT.moved) this.#move(event.readAddresses().remote);
    else if (event.kind === EVENT.pingAcknowledged) this.#pingAcknowledged();
    else this.session.handle(event);
  }

  /** Releases everything, after the addon has closed the connection. `cause` indexes `CLOSE_CAUSE`. */
  closed(cause: number): void {
    const { deadlines, settings } = this.share.parts;
    const code = CLOSE_CAUSE[cause] ?? null;
    if (this.#handshake !== null) this.#endpoint.acceptor.observer.handshakeFailed();
    else if (code !== null) settings.observer.parseRefused("client", code);
    this.#state = "closing";
    this.#handshake = null;
    deadlines.remove(this);
    this.session.close();
    this.#slots.release();
    this.share.onClosed(this.peer);
  }

  // ------------------------------------------------------------ called by the engine

  drain(): void {
    if (this.#state === "handshake") this.#stepAfter(DRAINED_HANDSHAKE_MS);
    else if (this.isLingering) this.#stepAfter(0);
    const { deadlines, keepsIdle } = this.share.parts;
    const isIdle = this.session.streamCount === 0 && deadlines.nowMs >= this.#activeAtMs + QUIET_MS;
    // The schedule would make a stop wait for the PINGs to every browser that has left the network.
    if (isIdle && !keepsIdle && this.#schedule === null && this.session.isChromium) this.leave();
    else this.#retire();
    this.session.drain();
  }

  exchanges(): Exchange[] {
    return this.session.exchanges();
  }

  destroy(): void {
    this.#close(HTTP3_ERROR.none);
  }

  onDeadline(nowMs: number): void {
    this.deadlineMs = Infinity;
    if (this.#state === "closing") return;
    this.deadlineMoved(this.session.sweep(nowMs));
    if (nowMs >= this.#stepAtMs) this.#step();
    this.deadlineMoved(this.#stepAtMs);
  }

  // ------------------------------------------------------------ called by the streams

  streamsChanged(): void {
    const { deadlines, isDraining, settings } = this.share.parts;
    const { requestCount, streamCount } = this.session;
    this.#activeAtMs = deadlines.nowMs;
    if (this.#state === "left" && streamCount === 0) this.#stepAfter(LEAVING_MS);
    if (this.#state !== "open") return;
    if (isDraining || requestCount >= settings.sizes.requestsPerConnectionMax) this.#retire();
    else if (streamCount === 0) this.#stepAfter(settings.times.clientIdleMs);
    else if (streamCount >= streamsMaxOf(this.share)) this.#stepAfter(SATURATED_MS);
    else this.#stepAtMs = Infinity;
  }

  leave(): void {
    if (this.#state !== "open") return;
    this.#state = "leaving";
    this.#endpoint.calls.goAway(this.id, 0);
    this.#endpoint.flushSoon();
    this.#stepAfter(LEAVING_MS);
  }

  fail(code: "HTTP3_RESETS" | "HTTP3_LOAD"): void {
    if (this.#state !== "closing") this.share.parts.settings.observer.parseRefused("client", code);
    this.#close(HTTP3_ERROR.excessiveLoad);
  }

  deadlineMoved(deadlineMs: number): void {
    if (deadlineMs < this.deadlineMs) this.deadlineMs = deadlineMs;
  }

  tunnelOpened(): void {
    throw new Error("an HTTP/3 request opened a tunnel although extended CONNECT is off");
  }

  // ------------------------------------------------------------ steps

  #selectCertificate(name: string | null): void {
    const handshake = this.#handshake as Handshake;
    const { acceptor, sink } = this.#endpoint;
    const serverName = (handshake.serverName = plainName(name ?? ""));
    handshake.requestedCas = isHostname(serverName) ? sink.clientCasFor(serverName) : null;
    const found = acceptor.handshakeFor(name, () => handshake.localAddress);
    if (found instanceof Promise) void found.then((loaded) => this.#startTls(handshake, loaded));
    else this.#startTls(handshake, found);
  }

  #startTls(handshake: Handshake, found: TlsHandshake | null): void {
    // The connection's number may belong to another client by the time a certificate has been loaded.
    if (this.#state !== "handshake") return;
    if (found === null) return this.#close(QUIC_ERROR.unrecognizedName, 1);
    const { acceptor, calls, flushSoon } = this.#endpoint;
    const native = (handshake.native = acceptor.prepareQuic(found, handshake.requestedCas));
    if (native === null) return this.#close(QUIC_ERROR.internal, 1);
    calls.startTls(this.id, native.context, native.scope, native.credentials);
    acceptor.observer.handshakeStep?.();
    flushSoon();
  }

  #establish(event: EventReader): void {
    const { serverName, requestedCas } = this.#handshake as Handshake;
    const { isDraining, settings } = this.share.parts;
    this.#handshake = null;
    this.#state = "open";
    this.peer.tls = { serverName, requestedCas, certificate: event.readCertificate() };
    this.#endpoint.acceptor.observer.handshakeDone(event.value === 1);
    if (!this.#slots.assign(this.address)) this.#close(QUIC_ERROR.refused, 1);
    else if (isDraining) this.#retire();
    else this.#stepAfter(settings.times.requestHeadMs);
  }

  /** A change of trust closes the connection, because its requests were admitted with the old trust. */
  #move(address: string): void {
    const isTrusted = this.share.parts.settings.forwarding.isTrusted(address);
    if (isTrusted !== this.peer.isTrusted || !this.#slots.assign(address)) {
      return this.#close(QUIC_ERROR.refused, 1);
    }
    this.peer.address = address;
    this.#endpoint.migrations.add();
  }

  /** Like `leave`, but waits for a safe moment if the client may be Chromium. */
  #retire(): void {
    if (this.#state !== "open") return;
    const { deadlines, isDraining } = this.share.parts;
    const { isChromium, requestCount } = this.session;
    if (requestCount > 0 && !isChromium) return this.leave();
    const schedule = (this.#schedule ??= new GoAwaySchedule(deadlines.nowMs, { canPing: true }));
    schedule.recordActivity(deadlines.nowMs);
    // Holding does not silence a page that starts its requests from a timer, but `Alt-Svc: clear` does.
    this.peer.shouldLeaveHttp3 = isDraining && schedule.isBusy(deadlines.nowMs);
    this.#stepAfter(schedule.deadlineMs - deadlines.nowMs);
  }

  /** Returns true if the final GOAWAY is due. */
  #followSchedule(schedule: GoAwaySchedule): boolean {
    const { nowMs } = this.share.parts.deadlines;
    const action = schedule.step(nowMs);
    if (action === "goAway") return true;
    if (action === "ping") this.#endpoint.calls.ping(this.id);
    if (action === "hold") this.#endpoint.calls.holdRequests(this.id);
    this.#endpoint.flushSoon();
    this.#stepAfter(schedule.deadlineMs - nowMs);
    return false;
  }

  /** Takes the next step immediately, while the client is known to keep up. */
  #pingAcknowledged(): void {
    if (this.#state !== "open") return;
    this.#schedule?.recordPingAck(this.share.parts.deadlines.nowMs);
    this.#step();
  }

  #stepAfter(ms: number): void {
    this.#stepAtMs = this.share.parts.deadlines.nowMs + ms;
    this.deadlineMoved(this.#stepAtMs);
  }

  #step(): void {
    this.#stepAtMs = Infinity;
    if (this.#state === "handshake") return this.#close(QUIC_ERROR.refused, 1);
    if (this.#state === "open") {
      if (this.#schedule === null || !this.session.isChromium) return this.leave();
      if (!this.#followSchedule(this.#schedule)) return;
    }
    if (this.#state === "closing") return;
    this.#state = "left";
    const mayGetRequests = this.#endpoint.calls.goAway(this.id, 1) === 1;
    if (mayGetRequests) this.#activeAtMs = this.share.parts.deadlines.nowMs;
    this.#endpoint.flushSoon();
    if (this.session.streamCount > 0) return;
    const leftMs = this.#activeAtMs + this.#lingerMs() - this.share.parts.deadlines.nowMs;
    if (leftMs > 0) this.#stepAfter(leftMs);
    else this.#close(HTTP3_ERROR.none);
  }

  /** Returns how long after its last request the connection stays open for the client to read. */
  #lingerMs(): number {
    const { isClosing, keepsIdle, settings } = this.share.parts;
    if (this.session.hasSentLargeBody) return settings.times.clientIdleMs + LINGER_MS.largeBody;
    // Chromium does not close an idle connection after a GOAWAY, so it would delay every stop.
    if (isClosing && !keepsIdle) return LEAVING_MS;
    return (isClosing ? 0 : settings.times.clientIdleMs) + LINGER_MS.smallBodies;
  }

  /** The requests end with the `closed` event, so that this may be called from within one of them. */
  #close(code: number, isQuicCode: 0 | 1 = 0): void {
    if (this.#state === "closing") return;
    this.#state = "closing";
    this.#endpoint.calls.closeConnection(this.id, code, isQuicCode);
    this.#endpoint.flushSoon();
  }
}

/** Returns the limit on concurrent requests, which is HTTP/2's unless that protocol is off. */
export function streamsMaxOf({ parts }: ListenerShare): number {
  return parts.settings.sizes.http2StreamsMax || STREAMS_WITHOUT_HTTP2;
}

/** The minimum that RFC 9114 section 6.1 recommends. */
const STREAMS_WITHOUT_HTTP2 = 100;
/** Time allowed for a GOAWAY to arrive, and for the requests that were sent before it. */
const LEAVING_MS = 1_000;
/** Limits for a client that keeps a connection alive after its GOAWAY. */
const LINGER_MS = { smallBodies: 30_000, largeBody: 3_600_000 } as const;
/** Time that a drain waits for a handshake, which is enough for one retransmission. */
const DRAINED_HANDSHAKE_MS = 2_000;
/** Time at the stream limit after which a GOAWAY makes the client open another connection. */
const SATURATED_MS = 2_000;
