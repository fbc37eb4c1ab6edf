/**
 * Drives one connection of a QUIC backend and provides its datagrams and streams.
 *
 * The receive callback only passes the packet to the backend. Everything else happens in `pump`,
 * which the transport calls once per event-loop iteration for each active connection. It reads
 * incoming data, writes queued data and sends packets. Each step has a budget, so that one
 * connection cannot block the event loop. When a budget runs out, `pump` asks to be called again.
 *
 *     handshaking ──► open ──► closing (sends CONNECTION_CLOSE, absorbs late packets) ──► closed
 *
 * The backend buffers outgoing data only up to the congestion window. We queue the rest and write
 * urgent streams first, then the others round-robin.
 */
import type { PatinaError } from "#base/errors.ts";
import { STALLED_AFTER_MS } from "../../core/redial.ts";
import { isDirectMessage } from "../../core/wire/direct-message.ts";
import type { ActorId, Address } from "../../types.ts";
import { formatAddress, type HostPort } from "./address.ts";
import { closedError, limitError, QuicBiStream, type StreamHost } from "./streams/bi-stream.ts";
import {
  BAD_CERTIFICATE,
  explainClose,
  idleTimeoutError,
  isAlpnMismatch,
  noAnswerError,
} from "./connection-error.ts";
import { DelayedAck } from "./delayed-ack.ts";
import {
  PROTOCOL_DIRECT,
  PROTOCOL_REMOVALS,
  READING,
  WRITING,
  type EngineConnection,
  type PathStats,
} from "./backends/engine.ts";
import { HandshakeClock } from "./handshake-clock.ts";
import type { TransportSettings } from "./options.ts";
import type { OutboundStream } from "./streams/outbound-stream.ts";
import type { PacketBuffers } from "./packet-buffers.ts";
import { HOST_REMOVED, type PeerLeaf, type PeerVerifier } from "./peer-identity.ts";
import { SilenceClock } from "./silence-clock.ts";
import type { TransportStats } from "./stats.ts";
import type { UdpSocket } from "./udp-socket.ts";
import { UniInbox } from "./streams/uni-inbox.ts";
import { UniOutbox, type UniSend } from "./streams/uni-outbox.ts";
import { WriteQueue } from "./streams/write-queue.ts";

/** Callbacks from a connection to the transport. */
export interface ConnectionOwner {
  wake(connection: QuicConnection): void;
  defer(task: () => void): void;
  established(connection: QuicConnection): void;
  /** Called once, when the connection can no longer send streams or datagrams. */
  ended(connection: QuicConnection, error: PatinaError): void;
  datagram(bytes: Uint8Array, connection: QuicConnection): void;
  uniFrames(frames: readonly Uint8Array[], connection: QuicConnection): void;
  biStream(stream: QuicBiStream): void;
}

interface ConnectionParts {
  readonly native: EngineConnection;
  readonly socket: UdpSocket;
  /** The peer's address in the form that the socket uses. */
  readonly peer: HostPort;
  readonly isOutgoing: boolean;
  readonly verifyPeer: PeerVerifier;
  readonly settings: TransportSettings;
  readonly stats: TransportStats;
  readonly owner: ConnectionOwner;
  readonly buffers: PacketBuffers;
  readonly nowMs: number;
}

export class QuicConnection implements StreamHost {
  readonly remote: Address;
  readonly isOutgoing: boolean;
  readonly peer: HostPort;
  /** Our connection IDs, by which the transport routes packets to this connection. */
  readonly idKeys = new Set<string>();
  /** When `onTimer` is next due, in monotonic milliseconds. */
  deadlineMs = Number.POSITIVE_INFINITY;
  /** When the handshake completed, or null until then. */
  openedMs: number | null = null;
  peerActorId: ActorId | null = null;
  isForRemovals = false;
  readonly handshake: HandshakeClock;
  readonly #native: EngineConnection;
  readonly #parts: ConnectionParts;
  readonly #silence: SilenceClock;
  readonly #writes: WriteQueue;
  readonly #inbox: UniInbox;
  readonly #outbox: UniOutbox;
  readonly #biStreams = new Map<number, QuicBiStream>();
  /** Streams whose listener is ready again. */
  #resumed = new Set<QuicBiStream>();
  readonly #abandoned = new Set<number>();
  readonly #recvInfo: { from: HostPort; to: HostPort };
  #nextBiId = 0;
  /** ID of the peer's next unidirectional stream, following the highest one read so far. */
  #nextUniId = UNI_BIT;
  #state: "handshaking" | "open" | "closing" | "closed" = "handshaking";
  /**
   * Whether a 1-RTT packet has arrived. A server sends one only after its handshake is complete.
   */
  #isConfirmed = false;
  #peerAcceptsDirect = false;
  #peerLeaf: PeerLeaf | undefined;
  /** A close that is postponed until the handshake is confirmed. */
  #pendingClose: { reason: string; untilMs: number } | null = null;
  /** Number of packets sent since CONNECTION_CLOSE. */
  #lastPackets = 0;
  /** Lowest round-trip time seen, in whole milliseconds as the backend reports it. */
  #rttMs = Number.POSITIVE_INFINITY;
  #isRttInflated = false;
  #lastSendMs: number;
  /** When a closing connection is dropped at the latest. quiche would wait for three probe timeouts. */
  #closingDeadlineMs = Number.POSITIVE_INFINITY;
  /** Whether the backend has received a packet or timeout, so it may have data or have closed. */
  #hasInput = false;
  readonly ack = new DelayedAck();

  constructor(parts: ConnectionParts) {
    this.#native = parts.native;
    this.#parts = parts;
    this.peer = parts.peer;
    this.remote = formatAddress(parts.peer.host, parts.peer.port);
    this.isOutgoing = parts.isOutgoing;
    const { connectTimeoutMs: timeoutMs, limits } = parts.settings;
    this.handshake = new HandshakeClock({ startedMs: parts.nowMs, timeoutMs });
    this.#lastSendMs = parts.nowMs;
    this.#silence = new SilenceClock(parts.nowMs, () => this.packetsAccepted);
    this.#recvInfo = { from: parts.peer, to: parts.socket.bound };
    this.#writes = new WriteQueue(parts.native);
    this.#outbox = new UniOutbox({
      native: parts.native,
      writes: this.#writes,
      reset: (id) => {
        this.#shutdown(id, WRITING);
        this.wake();
      },
    });
    this.#inbox = new UniInbox(limits, parts.stats);
  }

  get peerIsCorrosion(): boolean {
    return this.#native.peerIsCorrosion?.() ?? false;
  }

  /** Whether the peer has aborted the handshake because of our ALPN offer. */
  get isAlpnRejected(): boolean {
    return this.openedMs === null && isAlpnMismatch(this.#native.peerError());
  }

  get isOpen(): boolean {
    return this.#state === "open";
  }

  get isHandshaking(): boolean {
    return this.#state === "handshaking";
  }

  /** Whether the closing period has ended, so that the transport can remove the connection. */
  get isClosed(): boolean {
    return this.#state === "closed";
  }

  get streamQueueBytes(): number {
    return this.#parts.settings.limits.streamQueueBytes;
  }

  get frameLimits(): { frameBytesMax: number; streamBytesMax: number } {
    const { frameBytesMax } = this.#parts.settings.limits;
    return { frameBytesMax, streamBytesMax: Number.POSITIVE_INFINITY };
  }

  /** Passes a received packet to the backend, which may decrypt it in place. Never throws. */
  receive(packet: Buffer, host: string, port: number): void {
    const nowMs = performance.now();
    this.#hasInput = true;
    this.#silence.received(nowMs);
    if (this.#native.delaysAcks !== true) this.ack.received(packet.length, nowMs);
    const isKnown = host === this.peer.host && port === this.peer.port;
    const info = isKnown ? this.#recvInfo : { from: { host, port }, to: this.#recvInfo.to };
    try {
      const isShort = ((packet[0] ?? LONG_FORM) & LONG_FORM) === 0;
      this.#native.recv(packet, info);
      this.#isConfirmed ||= isShort;
    } catch (thrown) {
      if (!(thrown instanceof Error)) throw thrown;
      // If the packet was authentic, the backend has set a connection error, which `pump` handles.
      this.#parts.stats.packetsRefused += 1;
    }
    this.wake();
  }

  /**
   * Returns whether a packet with an unknown connection ID is a stateless reset for this connection
   * (RFC 9000, section 10.3). Only the backend knows the peer's token, so the packet is passed to
   * it.
   */
  handleStatelessReset(packet: Buffer): boolean {
    if (this.#state !== "open") return false;
    this.receive(packet, this.peer.host, this.peer.port);
    return this.#native.isClosed();
  }

  /** Number of packets that the backend has authenticated. */
  get packetsAccepted(): number {
    return this.#native.stats().recv;
  }

  /** Reads, writes and sends. Returns true if a budget ran out and work remains. */
  pump(nowMs: number): boolean {
    if (this.#state === "closed") return false;
    if (this.#state === "handshaking" && this.#native.isEstablished()) this.#open(nowMs);
    if (this.#pendingClose !== null && this.#isConfirmed) {
      this.#native.close(true, 0, Buffer.from(this.#pendingClose.reason));
      this.#pendingClose = null;
    }
    const hasInput = this.#hasInput;
    this.#hasInput = false;
    let hasMore = false;
    if (this.#state === "open") {
      // Every query to quiche (the QUIC library) is a native call, so read only when something may
      // have changed.
      if (hasInput || this.#resumed.size > 0) this.#hasInput = hasMore = this.#read();
      this.#outbox.start();
      hasMore = this.#writes.run() || hasMore;
    }
    if (!this.#mayAckLater(nowMs)) hasMore = this.#flush(nowMs) || hasMore;
    if (hasInput || this.#state !== "open") this.#checkEnd();
    const timeoutMs = this.#native.timeout();
    // The backend rounds down. Add 1 ms so that the timer does not fire early.
    const quicheMs = timeoutMs === null ? Number.POSITIVE_INFINITY : nowMs + timeoutMs + 1;
    this.deadlineMs = Math.min(quicheMs, this.ack.dueMs, this.#stateDeadlineMs);
    return hasMore;
  }

  /** Handles expired timeouts and makes any delayed ACK due. */
  onTimer(nowMs: number): void {
    if (this.#state === "handshaking" && nowMs >= this.handshake.deadlineMs) {
      return this.discard(noAnswerError(this.#parts.settings.connectTimeoutMs));
    }
    if (this.#state === "open" && this.#silence.isIdle(nowMs, this.#parts.settings.idleTimeoutMs)) {
      return this.discard(idleTimeoutError());
    }
    this.#hasInput = true;
    this.ack.makeDue(nowMs);
    if (this.#state === "closing" && nowMs >= this.#stateDeadlineMs) this.#state = "closed";
    else this.#native.onTimeout();
    this.wake();
  }

  /**
   * Queues a datagram. Drops a direct message if the peer would mistake it for a bad SWIM packet.
   */
  sendDatagram(bytes: Uint8Array): void {
    if (!this.#peerAcceptsDirect && isDirectMessage(bytes)) return;
    const { stats } = this.#parts;
    const bytesMax = this.#native.dgramMaxWritableLen();
    if (bytesMax !== null && bytes.length > bytesMax) {
      stats.datagramsTooLarge += 1;
    } else if (this.#native.isDgramSendQueueFull()) {
      stats.datagramsDropped += 1;
    } else {
      this.#native.dgramSend(bytes);
      this.#silence.sent(performance.now());
      stats.datagramsSent += 1;
      stats.datagramBytesSent += bytes.length;
      this.wake();
    }
  }

  /** Queues a unidirectional send, or settles it with false if a limit is exceeded. */
  sendUni(send: UniSend): void {
    const { limits } = this.#parts.settings;
    if (this.#outbox.waiting >= limits.waitingMax || this.admit(send.bytes) !== null) {
      send.settle?.(false);
      return;
    }
    this.#outbox.push(send);
    this.#silence.sent(performance.now());
    this.wake();
  }

  /** Opens a bidirectional stream. Throws `TRANSPORT_LIMIT` at the peer's stream limit. */
  openBi(): QuicBiStream {
    if (this.#native.peerStreamsLeftBidi() === 0) throw limitError("peer's bidirectional streams");
    const stream = new QuicBiStream(this.#nextBiId, this);
    this.#nextBiId += STREAM_ID_STEP;
    // This empty write sends nothing, but makes the backend count the stream as open.
    this.#native.streamSend(stream.id, EMPTY, false);
    this.#biStreams.set(stream.id, stream);
    return stream;
  }

  /**
   * Returns the minimum round-trip time in ms if it has fallen since the last call, otherwise null.
   */
  sampleRtt(): number | null {
    if (this.#state !== "open") return null;
    const [path] = this.#native.pathStats();
    if (path === undefined) return null;
    this.#isRttInflated = isRttInflated(path, this.#rttMs, this.#parts.settings.maxUdpPayload);
    if (path.rtt >= this.#rttMs) return null;
    this.#rttMs = path.rtt;
    return path.rtt;
  }

  /** Returns why a new connection would work better than this one, or null if it would not. */
  findDefect(nowMs: number): string | null {
    if (this.#state !== "open") return null;
    if (this.#silence.unansweredMs(nowMs) >= STALLED_AFTER_MS) {
      return `no acknowledgement within ${STALLED_AFTER_MS} ms`;
    }
    // Sync sessions may finish first. If one stalls, it times out.
    const canClose = this.#isRttInflated && this.#biStreams.size === 0;
    return canClose ? "round-trip estimate inflated by packet loss" : null;
  }

  /** Sends a PING if nothing was sent for `quietMs`. */
  keepAlive(nowMs: number, quietMs: number): void {
    if (this.#state !== "open" || nowMs - this.#lastSendMs < quietMs) return;
    this.#native.sendAckEliciting();
    this.#silence.sent(nowMs);
    this.wake();
  }

  /**
   * Closes the connection with application error code 0. Streams fail immediately, and the next
   * `pump` sends CONNECTION_CLOSE.
   *
   * Unless `isFinal` is set, a client first waits up to one second for the handshake to be
   * confirmed. If closed earlier, quiche may retransmit handshake packets forever, because they
   * cannot carry an application close.
   */
  close(request: { reason: string; nowMs: number; isFinal: boolean }): void {
    const { reason, nowMs, isFinal } = request;
    if (this.#state === "handshaking") return this.discard(closedError(reason));
    if (this.#state !== "open") return;
    // Send queued datagrams first, such as SWIM's leave message. quiche drops them once it is
    // closing.
    this.#flush(nowMs);
    this.#end("closing", closedError(reason));
    if (this.isOutgoing && !this.#isConfirmed && !isFinal) {
      this.#pendingClose = { reason, untilMs: nowMs + CLOSE_WAIT_MS };
    } else {
      this.#native.close(true, 0, Buffer.from(reason));
    }
    this.wake();
  }

  /** Closes the connection if the peer's key or certificate has been revoked since the handshake. */
  closeIfRevoked(): void {
    const leaf = this.#state === "open" ? this.#peerLeaf : undefined;
    if (!leaf || !this.#parts.settings.isRevoked(leaf.keyPin, leaf.certificate)) return;
    this.#reject(HOST_REMOVED);
    this.wake();
  }

  /** Drops the connection without notifying the peer. */
  discard(error: PatinaError): void {
    this.#end("closed", error);
    this.wake();
  }

  /** Frees the backend's memory. The transport calls this when it has removed the connection. */
  releaseBackend(): void {
    this.#native.release?.();
  }

  // ------------------------------------------------------------------ StreamHost

  admit(bytes: number): PatinaError | null {
    const queued = this.#writes.queuedBytes() + this.#outbox.waitingBytes;
    return queued + bytes > this.#parts.settings.limits.queuedBytesMax
      ? limitError("queuedBytesMax")
      : null;
  }

  schedule(stream: OutboundStream): void {
    this.#writes.add(stream);
    this.#silence.sent(performance.now());
    this.wake();
  }

  wake(): void {
    this.#parts.owner.wake(this);
  }

  resume(stream: QuicBiStream): void {
    this.#resumed.add(stream);
    this.wake();
  }

  abandon(stream: QuicBiStream): void {
    this.#biStreams.delete(stream.id);
    this.#abandoned.add(stream.id);
    if (this.#abandoned.size > ABANDONED_MAX) {
      for (const oldest of this.#abandoned) {
        this.#abandoned.delete(oldest);
        break;
      }
    }
    this.#writes.remove(stream.outbound);
    this.#parts.stats.streamsBroken += 1;
    this.#shutdown(stream.id, READING);
    this.#shutdown(stream.id, WRITING);
    this.wake();
  }

  release(stream: QuicBiStream): void {
    this.#biStreams.delete(stream.id);
  }

  defer(task: () => void): void {
    this.#parts.owner.defer(task);
  }

  // ------------------------------------------------------------------ steps of pump

  /** Time at which the current state times out. */
  get #stateDeadlineMs(): number {
    if (this.#state === "handshaking") return this.handshake.deadlineMs;
    if (this.#state !== "open") return this.#pendingClose?.untilMs ?? this.#closingDeadlineMs;
    return this.#silence.idleDeadlineMs(this.#parts.settings.idleTimeoutMs);
  }

  /**
   * Returns whether the ACK can be delayed. Only on inbound connections with nothing else to send.
   */
  #mayAckLater(nowMs: number): boolean {
    if (this.isOutgoing || this.#state !== "open" || this.#biStreams.size > 0) return false;
    const isSettled = nowMs - (this.openedMs ?? nowMs) > HANDSHAKE_AFTERMATH_MS;
    return isSettled && this.ack.mayWait(nowMs);
  }

  #open(nowMs: number): void {
    const verdict = this.#parts.verifyPeer(this.#native.peerCertChain()?.[0], this);
    if ("refusal" in verdict) return this.#reject(verdict.refusal);
    this.peerActorId = verdict.actorId;
    this.#peerLeaf = verdict.leaf;
    const protocol = Buffer.from(this.#native.applicationProto()).toString();
    this.#peerAcceptsDirect = protocol === PROTOCOL_DIRECT;
    this.isForRemovals = protocol === PROTOCOL_REMOVALS;
    this.#state = "open";
    this.openedMs = nowMs;
    this.#parts.owner.established(this);
  }

  #reject(reason: string): void {
    this.#native.close(false, BAD_CERTIFICATE, Buffer.from(reason));
    this.#end("closing", explainClose(this.#native, false));
  }

  #read(): boolean {
    const { owner, stats } = this.#parts;
    let datagrams = this.#native.dgramRecvQueueLen();
    for (; datagrams > 0 && this.#state === "open"; datagrams -= 1) {
      const bytes = this.#native.dgramRecvVec();
      if (bytes === null) break;
      // Connections are one-way: the dialling side only reads responses on the streams that it
      // opened.
      if (this.isOutgoing) continue;
      stats.datagramsReceived += 1;
      stats.datagramBytesReceived += bytes.length;
      owner.datagram(bytes, this);
    }
    let budgetBytes = READ_BUDGET_BYTES;
    const resumed = this.#resumed;
    this.#resumed = new Set();
    for (const stream of resumed)
      budgetBytes -= stream.read(this.#native, this.#parts.buffers.scratch, budgetBytes);
    if (!this.#native.isReadable()) return false;
    if (!this.isOutgoing) budgetBytes -= this.#readNextUnis(budgetBytes);
    if (this.#state !== "open" || !this.#native.isReadable()) return false;
    for (const id of this.#native.readable()) {
      if (this.#state !== "open") return false;
      if (budgetBytes <= 0) return true;
      budgetBytes -= this.#readStream(id, budgetBytes);
    }
    return budgetBytes <= 0;
  }

  /**
   * Reads the peer's next unidirectional streams by ID, which usually avoids listing readable
   * streams.
   */
  #readNextUnis(budgetBytes: number): number {
    let bytes = 0;
    while (bytes < budgetBytes && this.#state === "open") {
      const id = this.#nextUniId;
      if (!this.#native.streamReadable(id)) break;
      bytes += this.#readStream(id, budgetBytes - bytes);
    }
    return bytes;
  }

  #readStream(id: number, budgetBytes: number): number {
    if ((id & UNI_BIT) !== 0) {
      this.#nextUniId = Math.max(this.#nextUniId, id + STREAM_ID_STEP);
      return this.#inbox.read(this.#native, id, {
        scratch: this.#parts.buffers.scratch,
        budgetBytes,
        deliver: (frames) => this.#parts.owner.uniFrames(frames, this),
      });
    }
    const stream = this.#biStreams.get(id) ?? this.#acceptBi(id);
    return stream?.read(this.#native, this.#parts.buffers.scratch, budgetBytes) ?? 0;
  }

  #acceptBi(id: number): QuicBiStream | null {
    // The backend discards the remaining data of an abandoned stream by itself.
    if (this.isOutgoing || this.#abandoned.has(id)) return null;
    const stream = new QuicBiStream(id, this);
    this.#biStreams.set(id, stream);
    this.#parts.stats.biStreamsAccepted += 1;
    this.#parts.owner.biStream(stream);
    return stream;
  }

  #flush(nowMs: number): boolean {
    const { socket, settings, buffers } = this.#parts;
    const { host, port } = this.peer;
    if (socket.isCongested) return true;
    this.ack.settled();
    for (let packets = 0; packets < FLUSH_PACKETS_MAX; packets += 1) {
      const sent = this.#native.send(buffers.reserve(settings.maxUdpPayload));
      if (sent === null) return false;
      this.#lastSendMs = nowMs;
      if (this.#state === "closing" && this.#exceedsClosePacketLimit()) return false;
      socket.send(buffers.commit(sent[0]), host, port);
    }
    return true;
  }

  /**
   * Forces the closed state if closing takes too many packets. See `close` for the quiche problem.
   */
  #exceedsClosePacketLimit(): boolean {
    if (this.#pendingClose === null) this.#lastPackets += 1;
    if (this.#lastPackets <= LAST_PACKETS_MAX) return false;
    this.#state = "closed";
    return true;
  }

  #checkEnd(): void {
    if (this.#state === "open" || this.#state === "handshaking") {
      const hasError = this.#native.isDraining() || this.#native.isClosed();
      if (!hasError && this.#native.localError() === null) return;
      this.#end("closing", explainClose(this.#native, this.#state === "open"));
    }
    if (this.#native.isClosed()) this.#state = "closed";
  }

  #end(state: "closing" | "closed", error: PatinaError): void {
    const isFirst = this.#state === "handshaking" || this.#state === "open";
    this.#state = state;
    if (!isFirst) return;
    this.#closingDeadlineMs = performance.now() + CLOSING_MAX_MS;
    for (const stream of this.#biStreams.values()) stream.breakWith(error);
    this.#writes.breakAll();
    this.#outbox.failAll();
    this.#parts.owner.ended(this, error);
  }

  #shutdown(id: number, direction: number): void {
    try {
      this.#native.streamShutdown(id, direction, 0);
    } catch (thrown) {
      // The stream or the connection has already closed, so there is nothing to shut down.
      if (!(thrown instanceof Error)) throw thrown;
    }
  }
}

const EMPTY = Buffer.alloc(0);
const LONG_FORM = 0x80;
/**
 * How long a close waits for handshake confirmation. Afterwards, the peer times out or gets a
 * reset.
 */
const CLOSE_WAIT_MS = 1_000;
/** Three probe timeouts on a slow path. Later packets are answered with a stateless reset. */
const CLOSING_MAX_MS = 3_000;
/**
 * Time after the handshake during which ACKs are not delayed, because packets may be retransmitted.
 */
const HANDSHAKE_AFTERMATH_MS = 1_000;
/** Maximum packets to send while closing. Arbitrary, but far more than a normal close needs. */
const LAST_PACKETS_MAX = 32;
/**
 * Bit 1 of a stream ID marks it as unidirectional. Client bidirectional IDs are 0, 4, 8 and so on.
 */
const UNI_BIT = 2;
const STREAM_ID_STEP = 4;
/** Number of abandoned stream IDs to remember for late data. More than can be open at once. */
const ABANDONED_MAX = 1_024;
/**
 * Work limits per call of `pump`: about 10 ms of reading and 1 ms of sending on the benchmark host.
 */
const READ_BUDGET_BYTES = 1024 * 1024;
const FLUSH_PACKETS_MAX = 64;

/**
 * Returns whether the RTT estimate has diverged from `minRttMs`, the connection's lowest estimate.
 *
 * quiche 0.18 takes a packet's send time from its pacer, even with pacing disabled. The pacer updates that
 * time only once per `10 packets / (1.25 * window)` round trips, so each sample is too long by up to that
 * interval. When loss has shrunk the congestion window below four packets, the average error exceeds the
 * estimate itself, and every sample raises it. Gossip sends too little to grow the window again, so the
 * estimate keeps rising after the loss has ended. Retransmissions are then delayed by minutes.
 *
 * The binding can neither reset the estimate nor configure the pacer, so such a connection is replaced.
 */
function isRttInflated(path: PathStats, minRttMs: number, packetBytes: number): boolean {
  // With a larger window, a high estimate comes from a slow peer, and a new connection would not help.
  const isWindowSmall = path.cwnd !== undefined && path.cwnd < WINDOW_PACKETS * packetBytes;
  return isWindowSmall && path.rtt > 2 * minRttMs + RTT_MARGIN_MS;
}

/**
 * Window size below which the estimate can diverge. At five packets, it settles at five times the
 * RTT.
 */
const WINDOW_PACKETS = 6;
/** Keeps the probe timeout, about three times the estimate, below the time that SWIM waits for a peer. */
const RTT_MARGIN_MS = 1_000;
