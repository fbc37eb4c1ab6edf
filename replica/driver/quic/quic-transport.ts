/**
 * Implements `Transport` with QUIC over UDP sockets. The backend is quiche or ngtcp2 with TLS, or our
 * own implementation in Corrosion's plaintext mode.
 *
 * Packets are passed to the backend as they arrive. Everything else happens once per event-loop
 * iteration in `#turn`, where each active connection reads, writes and sends. One timer serves all
 * connections.
 *
 * Connections are one-way (see docs/internals/wire-protocol.md). We send only on connections that
 * we dialled, except for responses on a peer's bidirectional streams.
 *
 * After a restart, packets for the previous process's connections get a stateless reset, so peers
 * detect the restart within one round trip.
 *
 * Path MTU discovery, 0-RTT, Retry and migration are not supported. The backend enforces the
 * amplification limit for unvalidated addresses (RFC 9000, section 8.1).
 */
import { randomBytes } from "node:crypto";
import { evictOldest } from "#base/bounded-map.ts";
import { assert, type PatinaError } from "#base/errors.ts";
import { INITIAL_DATAGRAM_BYTES } from "../../core/quic/packet.ts";
import type { Address, BiStream, Transport, TransportEvents } from "../../types.ts";
import type { TransportCertificates } from "../certificates/certificate-check.ts";
import { formatAddress, hostForSocket, type HostPort } from "./address.ts";
import { loadTlsBackend, mayLackAlpn, type TlsBackend } from "./backends/backend-choice.ts";
import { closedError } from "./streams/bi-stream.ts";
import { QuicConnection, type ConnectionOwner } from "./connection.ts";
import { isTlsAlert, unreadableError } from "./connection-error.ts";
import type { Engine, ExtraIds } from "./backends/engine.ts";
import { TRANSPORT_TLS } from "./errors.ts";
import { resolveSettings, type QuicTransportOptions, type TransportSettings } from "./options.ts";
import { OutgoingConnections } from "./outgoing-connections.ts";
import { PacketBuffers } from "./packet-buffers.ts";
import {
  CONNECTION_ID_BYTES,
  connectionIdKey,
  QUIC_VERSION,
  readPacketHeader,
  type PacketHeader,
} from "./packet-header.ts";
import { createStatelessReset, createVersionNegotiation, ReplyBudget } from "./stateless.ts";
import { createStats, type TransportStats } from "./stats.ts";
import { UdpSocket } from "./udp-socket.ts";
import type { UniSend } from "./streams/uni-outbox.ts";

/** The QUIC transport between replicas. Create it with `open` and stop it with `close`. */
export class QuicTransport implements Transport {
  /** Live counters since the transport was opened. */
  readonly stats: TransportStats;
  /** Receives the streams of `patina hosts remove`, instead of the `biStream` event. */
  onRemovalStream: (stream: BiStream) => void = (stream) => stream.abort();
  readonly #settings: TransportSettings;
  readonly #events: TransportEvents;
  readonly #outgoing: OutgoingConnections;
  readonly #owner: ConnectionOwner;
  readonly #connections = new Set<QuicConnection>();
  readonly #byId = new Map<string, QuicConnection>();
  /** Connection IDs of abandoned dials, oldest first. Packets for them are ignored. */
  readonly #abandonedIds = new Set<string>();
  readonly #replies: ReplyBudget;
  readonly #buffers = new PacketBuffers();
  /** Null in plaintext mode. */
  readonly #tls: TlsBackend | null;
  #engine: Engine;
  #serverSocket: UdpSocket | null = null;
  #inbound = 0;
  #inboundHandshakes = 0;
  /** Connections that read, write and send (`pump`) in the next event-loop iteration. */
  #dirty = new Set<QuicConnection>();
  #deferred: (() => void)[] = [];
  #isTurnDue = false;
  #timer: NodeJS.Timeout | null = null;
  #timerMs = Number.POSITIVE_INFINITY;
  #tickMs: number;
  #inboundCheckMs = 0;
  /** Unidirectional sends in order of their deadline. */
  readonly #expiries: { send: UniSend; deadlineMs: number }[] = [];
  #closing: Promise<void> | null = null;

  private constructor(
    { settings, engine, tls }: Backend & { readonly settings: TransportSettings },
    events: TransportEvents,
    stats: TransportStats,
  ) {
    this.stats = stats;
    this.#events = events;
    this.#settings = settings;
    this.#engine = engine;
    this.#tls = tls;
    this.#replies = new ReplyBudget(this.#settings.limits.statelessRepliesPerSecond);
    this.#owner = this.#createOwner();
    this.#outgoing = new OutgoingConnections({
      settings: this.#settings,
      stats,
      dial: (peer, offersAlpn) => this.#dial(peer, offersAlpn),
      canOmitAlpn: () => this.#engine.withoutAlpn() !== null,
      nowMs: () => performance.now(),
      report: (target, state, reason, cause) => {
        this.#defer(() => this.#events.connection(target, state, reason, cause));
      },
      reportRtt: (target, rttMs) => this.#defer(() => this.#events.rtt(target, rttMs)),
    });
    this.#tickMs = performance.now() + this.#tickPeriodMs;
  }

  /**
   * Binds the sockets and starts. Rejects with `TRANSPORT_BIND`, `TRANSPORT_TLS` or
   * `TRANSPORT_BACKEND`, leaving nothing open.
   */
  static async open(
    options: QuicTransportOptions,
    events: TransportEvents,
  ): Promise<QuicTransport> {
    const stats = createStats();
    const settings = resolveSettings(options);
    const backend = await createBackend(options, settings);
    const transport = new QuicTransport({ settings, ...backend }, events, stats);
    transport.#serverSocket = await UdpSocket.bind(
      {
        local: options.local,
        stats,
        faults: options.faults ?? null,
        awaitsAddress: true,
        random: transport.#settings.random,
      },
      (packet, host, port) => transport.#onPacket(packet, host, port),
    );
    transport.#arm(transport.#tickMs);
    return transport;
  }

  get local(): Address {
    return this.#server.local;
  }

  /** The backend for connections with other Patina hosts. */
  get backend(): Engine["name"] {
    return this.#engine.name;
  }

  /** Number of incoming and outgoing connections, including those that are closing. */
  get connectionCount(): number {
    return this.#connections.size;
  }

  /** Number of addresses with an outgoing connection that is open or in its handshake. */
  get dialledCount(): number {
    return this.#outgoing.size;
  }

  sendDatagram(target: Address, bytes: Uint8Array): void {
    if (this.#closing !== null) this.stats.datagramsDropped += 1;
    else this.#outgoing.sendDatagram(target, bytes);
  }

  sendUni(
    target: Address,
    frames: readonly Uint8Array[],
    options: Parameters<Transport["sendUni"]>[2] = {},
  ): Promise<boolean> {
    if (this.#closing !== null) return Promise.resolve(false);
    return new Promise((resolve) => {
      const send: UniSend = {
        frames,
        bytes: frames.reduce((bytes, frame) => bytes + frame.length + 4, 0),
        isUrgent: options.urgent === true,
        forCorrosion: options.forCorrosion,
        abort: null,
        settle: (isHandedOver) => {
          send.settle = null;
          send.abort = null;
          this.stats[isHandedOver ? "uniStreamsSent" : "uniStreamsFailed"] += 1;
          if (isHandedOver) this.stats.uniBytesSent += send.bytes;
          resolve(isHandedOver);
        },
      };
      const { frameBytesMax } = this.#settings.limits;
      // Fail early. The peer would only reset the stream after megabytes had been sent.
      if (frames.some((frame) => frame.length > frameBytesMax)) send.settle?.(false);
      else this.#outgoing.sendUni(target, send);
      if (send.settle === null) return;
      const deadlineMs = performance.now() + this.#settings.uniTimeoutMs;
      this.#expiries.push({ send, deadlineMs });
      this.#arm(deadlineMs);
    });
  }

  openBi(target: Address): Promise<BiStream> {
    if (this.#closing !== null) return Promise.reject(closedError("shutting down"));
    return new Promise((resolve, reject) => {
      this.#outgoing.openBi(target, { resolve, reject });
    });
  }

  forget(target: Address, reason: string): void {
    this.#outgoing.forget(target, reason);
  }

  /**
   * Switches to new certificates for future handshakes and clears all dial backoffs. Existing
   * connections are not affected. Throws `TRANSPORT_TLS` and keeps the old certificates if the new
   * ones are unusable.
   */
  reloadCertificates(certificates: TransportCertificates): void {
    assert(this.#tls !== null, "plaintext mode has no certificates");
    this.#engine = this.#tls(certificates, this.#settings);
    this.#outgoing.release();
  }

  /** Closes the connections, in both directions, whose peer `isRevoked` has started to reject. */
  closeRevoked(): void {
    for (const connection of this.#connections) connection.closeIfRevoked();
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  get #server(): UdpSocket {
    if (this.#serverSocket === null) throw new Error("the transport is not bound");
    return this.#serverSocket;
  }

  /** Interval between ticks. A short idle timeout needs more frequent ticks for its keep-alives. */
  get #tickPeriodMs(): number {
    const longestMs = this.#outgoing.isMeasuring ? MEASURING_TICK_MS : 1_000;
    return Math.min(longestMs, this.#settings.idleTimeoutMs / 8);
  }

  async #close(): Promise<void> {
    this.#outgoing.close(closedError(SHUTTING_DOWN));
    const goodbye = { reason: SHUTTING_DOWN, nowMs: performance.now(), isFinal: true };
    for (const connection of this.#connections) connection.close(goodbye);
    this.#expiries.length = 0;
    // The first iteration sends CONNECTION_CLOSE, and the second delivers the resulting events.
    for (let turns = 0; turns < 2; turns += 1) {
      await new Promise((resolve) => setImmediate(resolve));
      this.#turn();
    }
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    for (const connection of this.#connections) connection.releaseBackend();
    this.#connections.clear();
    this.#byId.clear();
    await this.#server.close();
  }

  #createOwner(): ConnectionOwner {
    return {
      wake: (connection) => {
        this.#dirty.add(connection);
        this.#requestTurn();
      },
      defer: (task) => this.#defer(task),
      established: (connection) => {
        if (connection.isOutgoing) return this.#outgoing.established(connection);
        this.#inboundHandshakes -= 1;
        this.stats.handshakesAccepted += 1;
        // The first sample is the baseline against which an inflated estimate is detected.
        connection.sampleRtt();
        this.#outgoing.onInboundHandshake(connection.remote);
      },
      ended: (connection, error) => this.#onEnded(connection, error),
      datagram: (bytes, { remote, peerActorId }) =>
        this.#events.datagram(bytes, remote, peerActorId),
      uniFrames: (frames, { remote, peerIsCorrosion }) =>
        this.#events.uniFrames(frames, remote, peerIsCorrosion),
      biStream: (stream) =>
        stream.isForRemovals ? this.onRemovalStream(stream) : this.#events.biStream(stream),
    };
  }

  #onEnded(connection: QuicConnection, error: PatinaError): void {
    if (connection.isOutgoing) return this.#outgoing.ended(connection, error);
    if (error.code === TRANSPORT_TLS) {
      this.#defer(() => this.#events.refused?.(connection.remote, error.message));
    }
    if (connection.openedMs !== null) return;
    this.#inboundHandshakes -= 1;
    this.stats.handshakesFailed += 1;
  }

  #dial(peer: HostPort, offersAlpn: boolean): QuicConnection {
    const engine = (offersAlpn ? null : this.#engine.withoutAlpn()) ?? this.#engine;
    const socket = this.#server;
    const isIpv6 = peer.host.includes(":");
    if (isIpv6 && !socket.isDualStack)
      throw new Error("cannot dial an IPv6 address from an IPv4 socket");
    const id = randomBytes(CONNECTION_ID_BYTES);
    const remote = { host: hostForSocket(peer.host, socket.isDualStack), port: peer.port };
    const ids = this.#extraIds();
    const connection = new QuicConnection({
      native: engine.connect({ id, local: socket.bound, remote, ids }),
      socket,
      peer: remote,
      isOutgoing: true,
      verifyPeer: this.#engine.verifyPeer,
      settings: this.#settings,
      stats: this.stats,
      owner: this.#owner,
      buffers: this.#buffers,
      nowMs: performance.now(),
    });
    ids.connection = connection;
    this.#adopt(connection, [id]);
    connection.wake();
    return connection;
  }

  // ------------------------------------------------------------------ packets

  /** Handles an untrusted UDP payload. Never throws. */
  #onPacket(packet: Buffer, host: string, port: number): void {
    if (this.#serverSocket === null) return;
    this.stats.packetsReceived += 1;
    this.stats.bytesReceived += packet.length;
    const header = readPacketHeader(packet);
    if (header === null || port === 0 || host.includes("%")) {
      this.stats.packetsMalformed += 1;
      return;
    }
    const key = connectionIdKey(header.dcid);
    const connection = this.#byId.get(key);
    if (connection !== undefined) connection.receive(packet, host, port);
    else if (this.#abandonedIds.has(key)) this.stats.packetsUnknown += 1;
    else if (header.kind === "initial") this.#accept(packet, header, { host, port }, this.#engine);
    else this.#replyStateless(packet, header, { host, port });
  }

  #accept(packet: Buffer, header: PacketHeader, peer: HostPort, engine: Engine): void {
    const { limits } = this.#settings;
    // A client's first packet must meet these minimum sizes (RFC 9000, sections 7.2 and 14.1).
    const isFirst = packet.length >= INITIAL_DATAGRAM_BYTES && header.dcid.length >= 8;
    if (!isFirst || this.#closing !== null) {
      this.stats.packetsUnknown += 1;
      return;
    }
    const isFull = this.#inbound >= limits.inboundConnectionsMax;
    if (isFull || this.#inboundHandshakes >= limits.inboundHandshakesMax) {
      this.stats.connectionsRefused += 1;
      return;
    }
    const id = randomBytes(CONNECTION_ID_BYTES);
    const { dcid: originalId, scid: peerId } = header;
    const socket = this.#server;
    const ids = this.#extraIds();
    const request = { id, local: socket.bound, remote: peer, ids, originalId, peerId };
    const native = engine.accept(request);
    const connection = new QuicConnection({
      native,
      socket,
      peer,
      isOutgoing: false,
      verifyPeer: this.#engine.verifyPeer,
      settings: this.#settings,
      stats: this.stats,
      owner: this.#owner,
      buffers: this.#buffers,
      nowMs: performance.now(),
    });
    // The client keeps using the destination ID that it chose until it receives ours.
    ids.connection = connection;
    this.#adopt(connection, [id, header.dcid]);
    this.#inbound += 1;
    this.#inboundHandshakes += 1;
    // quiche decrypts in place, and ngtcp2 may need the packet too.
    connection.receive(Buffer.from(packet), peer.host, peer.port);
    const fallback = engine.name === "quiche" && mayLackAlpn(native) ? engine.withoutAlpn() : null;
    if (fallback !== null) {
      connection.discard(closedError("the client does not use ALPN"));
      this.#drop(connection);
      // The handshake continues on the other backend, so it has not failed.
      this.stats.handshakesFailed -= 1;
      return this.#accept(packet, header, peer, fallback);
    }
    if (connection.packetsAccepted > 0) return;
    // An invalid first packet must not occupy a handshake slot for seconds.
    // If TLS has rejected it, `pump` first sends and reports the alert.
    if (isTlsAlert(native.localError())) connection.pump(performance.now());
    const hasGivenUp = native.peerError() !== null;
    connection.discard(hasGivenUp ? closedError("the client has closed") : unreadableError());
  }

  #replyStateless(packet: Buffer, header: PacketHeader, peer: HostPort): void {
    this.stats.packetsUnknown += 1;
    let reply: Buffer | null = null;
    if (header.kind === "short") {
      const outgoing = this.#outgoing.connectionTo(formatAddress(peer.host, peer.port));
      if (outgoing?.handleStatelessReset(packet) === true) return;
      reply = createStatelessReset(this.#engine.resetSecret, packet);
    } else if (header.version !== QUIC_VERSION && header.version !== 0) {
      // Reply only to a datagram that is large enough to start a connection (RFC 9000, section
      // 6.1).
      const isLarge = packet.length >= INITIAL_DATAGRAM_BYTES;
      reply = isLarge ? createVersionNegotiation(header) : null;
    }
    if (reply === null) return;
    if (!this.#replies.take(performance.now())) {
      this.stats.statelessRepliesHeldBack += 1;
      return;
    }
    const isReset = header.kind === "short";
    this.stats[isReset ? "statelessResetsSent" : "versionNegotiationsSent"] += 1;
    this.#server.send(reply, peer.host, peer.port);
  }

  /** Returns callbacks that register and remove the additional IDs that a connection issues. */
  #extraIds(): ExtraIds & { connection: QuicConnection | null } {
    const extra: ExtraIds & { connection: QuicConnection | null } = {
      connection: null,
      issued: (id) => {
        if (extra.connection !== null) this.#adopt(extra.connection, [Buffer.from(id)]);
      },
      retired: (id) => {
        const key = connectionIdKey(Buffer.from(id));
        if (extra.connection?.idKeys.delete(key) === true) this.#byId.delete(key);
      },
    };
    return extra;
  }

  #adopt(connection: QuicConnection, ids: readonly Buffer[]): void {
    this.#connections.add(connection);
    for (const id of ids) {
      const key = connectionIdKey(id);
      connection.idKeys.add(key);
      this.#byId.set(key, connection);
    }
  }

  #drop(connection: QuicConnection): void {
    if (!this.#connections.delete(connection)) return;
    for (const key of connection.idKeys) this.#byId.delete(key);
    connection.releaseBackend();
    if (!connection.isOutgoing) this.#inbound -= 1;
    else if (connection.openedMs === null) this.#rememberAbandoned(connection.idKeys);
  }

  /**
   * Remembers an abandoned dial's IDs. The server's late Initial packets would look like a new
   * client.
   */
  #rememberAbandoned(keys: Iterable<string>): void {
    for (const key of keys) this.#abandonedIds.add(key);
    evictOldest(this.#abandonedIds, ABANDONED_IDS_MAX);
  }

  // ------------------------------------------------------------------ scheduling and timers

  #defer(task: () => void): void {
    this.#deferred.push(task);
    this.#requestTurn();
  }

  #requestTurn(): void {
    if (this.#isTurnDue) return;
    this.#isTurnDue = true;
    // `setImmediate` runs after the poll phase, so all packets from one poll are handled together.
    setImmediate(() => {
      if (this.#isTurnDue) this.#turn();
    });
  }

  #turn(): void {
    this.#isTurnDue = false;
    const dirty = this.#dirty;
    const deferred = this.#deferred;
    this.#dirty = new Set();
    this.#deferred = [];
    for (const task of deferred) task();
    const nowMs = performance.now();
    for (const connection of dirty) {
      const hasMore = connection.pump(nowMs);
      if (connection.isClosed) this.#drop(connection);
      else if (hasMore) this.#owner.wake(connection);
      else this.#arm(connection.deadlineMs);
    }
  }

  #arm(deadlineMs: number): void {
    if (deadlineMs >= this.#timerMs) return;
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timerMs = deadlineMs;
    const waitMs = Math.max(1, Math.ceil(deadlineMs - performance.now()));
    this.#timer = setTimeout(() => this.#onTimer(), waitMs);
  }

  #onTimer(): void {
    const nowMs = performance.now();
    const lateMs = nowMs - this.#timerMs;
    this.#timer = null;
    this.#timerMs = Number.POSITIVE_INFINITY;
    if (this.#closing !== null) return;
    for (const connection of this.#connections) connection.handshake.excludeLag(lateMs, nowMs);
    this.#expireUnis(nowMs);
    if (nowMs >= this.#tickMs) {
      this.#tickMs = nowMs + this.#tickPeriodMs;
      this.#outgoing.tick(nowMs);
      this.#closeDefectiveInbound(nowMs);
    }
    let nextMs = Math.min(this.#tickMs, this.#expiries[0]?.deadlineMs ?? this.#tickMs);
    for (const connection of this.#connections) {
      // `onTimer` schedules a call of the connection's `pump`, after which the connection sets its
      // own next deadline.
      if (connection.deadlineMs <= nowMs || connection.ack.isPending) connection.onTimer(nowMs);
      else nextMs = Math.min(nextMs, connection.deadlineMs);
    }
    this.#arm(nextMs);
  }

  /**
   * Closes defective inbound connections, which the peer cannot detect. The peer then dials again.
   */
  #closeDefectiveInbound(nowMs: number): void {
    if (nowMs < this.#inboundCheckMs) return;
    this.#inboundCheckMs = nowMs + INBOUND_CHECK_MS;
    for (const connection of this.#connections) {
      if (connection.isOutgoing) continue;
      connection.sampleRtt();
      const reason = connection.findDefect(nowMs);
      if (reason !== null) connection.close({ reason, nowMs, isFinal: false });
    }
  }

  #expireUnis(nowMs: number): void {
    let done = 0;
    for (const { send, deadlineMs } of this.#expiries) {
      if (deadlineMs > nowMs && send.settle !== null) break;
      done += 1;
      send.abort?.();
      send.settle?.(false);
    }
    this.#expiries.splice(0, done);
  }
}

interface Backend {
  readonly engine: Engine;
  readonly tls: TlsBackend | null;
}

/** Creates the QUIC backend. The plaintext one is loaded lazily, because it uses 0.5 MB of heap. */
async function createBackend(
  options: QuicTransportOptions,
  settings: TransportSettings,
): Promise<Backend> {
  const { certificates } = options;
  if ("resetSeed" in certificates) {
    const { createPlaintextEngine } = await import("./backends/plaintext-engine.ts");
    return { engine: createPlaintextEngine(certificates, settings), tls: null };
  }
  const tls = await loadTlsBackend(options);
  return { engine: tls(certificates, settings), tls };
}

/** Interval between ticks while the RTT of a new connection is being measured. */
const MEASURING_TICK_MS = 200;
/**
 * Inbound connections are checked for defects only rarely. They send little, so their RTT estimate
 * degrades slowly, and each check is a native call.
 */
const INBOUND_CHECK_MS = 5_000;
/** The close reason at shutdown, the same as Corrosion's. */
const SHUTTING_DOWN = "shutting down";
/** Maximum remembered IDs of abandoned dials. Arbitrary: covers a large cluster in about 100 KB. */
const ABANDONED_IDS_MAX = 1_024;
