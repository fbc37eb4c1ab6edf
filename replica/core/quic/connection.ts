/**
 * A QUIC connection with streams and datagrams, as a state machine without I/O (RFC 9000, 9002,
 * 9221).
 *
 * The owner passes incoming UDP payloads to `receive`, calls `send` until it returns 0, and calls
 * `onTimeout` when `deadlineMs` is reached. Each call takes the current time. After any of these
 * calls, and after queueing data, the owner must call `send` and read `deadlineMs` again. The
 * application polls for results with `streams.readable()`, `takeDatagram`, `phase` and `end`.
 *
 *     receive ──► PacketReceiver ──► streams, datagrams, IDs, loss detection
 *     send    ◄── PacketSender   ◄── streams, datagrams, IDs, loss detection
 *
 * 0-RTT, Retry, migration, key update and path MTU discovery are not supported.
 * Packets from a new peer address are accepted, but responses still go to the original address.
 *
 * Patina has its own QUIC because Corrosion's plaintext mode uses a hash instead of encryption,
 * which quiche cannot do. A binding to quinn, which Corrosion uses, would need a native build for
 * each platform.
 */
import {
  ConnectionState,
  type ConnectionEnd,
  type ConnectionOptions,
  type ConnectionPhase,
} from "./connection-state.ts";
import { APPLICATION_SPACE, HANDSHAKE_SPACE, INITIAL_SPACE } from "./loss-detection.ts";
import { PacketReceiver, retransmitPacket, settlePackets } from "./packet-receiver.ts";
import { PacketSender } from "./packet-sender.ts";
import type { StreamSet } from "./stream-set.ts";
import { NO_ERROR } from "./transport-error.ts";
import { encodeParameters } from "./transport-parameters.ts";

export class Connection {
  readonly streams: StreamSet;
  readonly #state: ConnectionState;
  readonly #receiver: PacketReceiver;
  readonly #sender: PacketSender;

  constructor(options: ConnectionOptions) {
    this.#state = new ConnectionState(options, encodeParameters);
    this.#receiver = new PacketReceiver(this.#state);
    this.#sender = new PacketSender(this.#state);
    this.streams = this.#state.streams;
    this.#state.pullHandshake();
  }

  get phase(): ConnectionPhase {
    return this.#state.phase;
  }

  /** How the connection ended, or null while it is handshaking or open. */
  get end(): ConnectionEnd | null {
    return this.#state.end;
  }

  /** Number of authenticated packets received. 0 means that the peer has not responded yet. */
  get packetsAccepted(): number {
    return this.#state.packetsAccepted;
  }

  /** Whether the handshake is confirmed, meaning that both sides have completed it. */
  get isConfirmed(): boolean {
    return this.#state.facts.isConfirmed;
  }

  /** The smoothed and minimum round-trip time in ms, or null before the first sample. */
  get rtt(): { readonly smoothedMs: number; readonly minMs: number } | null {
    const { rtt } = this.#state;
    return rtt.hasSample ? { smoothedMs: rtt.smoothedMs, minMs: rtt.minMs } : null;
  }

  /** Processes a received UDP payload. The connection may keep views of it, so do not modify it. */
  receive(datagram: Uint8Array, nowMs: number): void {
    this.#receiver.receive(datagram, nowMs);
  }

  /**
   * Writes the next UDP payload into `out` and returns its length, or 0 if there is none to send.
   */
  send(out: Uint8Array, nowMs: number): number {
    return this.#sender.send(out, nowMs);
  }

  /** When to call `onTimeout` and `send` next, or `Infinity` if no timer is pending. */
  get deadlineMs(): number {
    const state = this.#state;
    if (state.phase === "closed") return Number.POSITIVE_INFINITY;
    if (!state.isAlive) return state.closeDeadlineMs;
    let deadlineMs = Math.min(state.loss.deadlineMs, this.#idleMs, state.pacedUntilMs);
    for (const { received, isDiscarded } of state.spaces) {
      if (!isDiscarded) deadlineMs = Math.min(deadlineMs, received.ackDueMs);
    }
    return deadlineMs;
  }

  /** Handles expired timers. Call `send` afterwards to transmit any resulting packets. */
  onTimeout(nowMs: number): void {
    const state = this.#state;
    if (!state.isAlive) {
      if (nowMs >= state.closeDeadlineMs) state.phase = "closed";
      if (state.phase === "closed") state.localIds.retireAll();
      return;
    }
    if (nowMs >= this.#idleMs) {
      const reason = "idle timeout";
      state.abandon({ kind: "idle", isApplication: false, errorCode: NO_ERROR, reason });
      return;
    }
    if (nowMs < state.loss.deadlineMs) return;
    const probe = state.loss.onTimeout(nowMs);
    settlePackets(state);
    if (probe < 0) return;
    const space = state.space(probe);
    space.probes = PROBES;
    for (const packet of state.loss.oldest(probe, PROBES)) retransmitPacket(state, packet);
    // A server that is waiting for the client to finish the handshake also resends its Handshake
    // data.
    const isHandshake = probe === INITIAL_SPACE || probe === HANDSHAKE_SPACE;
    if (!isHandshake || state.isClient) return;
    for (const packet of state.loss.oldest(HANDSHAKE_SPACE, PROBES))
      retransmitPacket(state, packet);
  }

  /** Whether the peer sent `grease_quic_bit` (RFC 9287). False until its parameters arrive. */
  get peerAllowsGreasing(): boolean {
    return this.#state.peer?.greaseQuicBit ?? false;
  }

  get peerAcceptsDirectMessages(): boolean {
    return this.#state.peer?.directMessages ?? false;
  }

  /** Queues a datagram. The caller must not modify `bytes` afterwards. */
  sendDatagram(bytes: Uint8Array): "queued" | "too large" | "full" {
    const { datagramsOut, options, isAlive } = this.#state;
    if (bytes.length > this.datagramBytesMax) return "too large";
    if (!isAlive || datagramsOut.length >= options.datagramQueue) return "full";
    datagramsOut.push(bytes);
    return "queued";
  }

  /** Whether the outgoing datagram queue is full. */
  get isDatagramQueueFull(): boolean {
    return this.#state.datagramsOut.length >= this.#state.options.datagramQueue;
  }

  /**
   * Maximum datagram size, or 0 if the peer does not accept datagrams or its limit is not known
   * yet.
   */
  get datagramBytesMax(): number {
    const { peer, packetBytes, peerIds, handshake } = this.#state;
    if (peer === null || peer.maxDatagramFrameSize === 0) return 0;
    const tagBytes = handshake.protection(APPLICATION_SPACE)?.tagBytes ?? 0;
    const packetRoom = packetBytes - 1 - peerIds.current.length - 4 - tagBytes;
    return Math.max(0, Math.min(peer.maxDatagramFrameSize, packetRoom) - DATAGRAM_OVERHEAD);
  }

  /** Number of received datagrams waiting to be read. */
  get datagramCount(): number {
    return this.#state.datagramsIn.length;
  }

  /** Dequeues the oldest received datagram. */
  takeDatagram(): Uint8Array | null {
    return this.#state.datagramsIn.shift() ?? null;
  }

  /** Calls `StreamSet.write`, limiting unsent data to about one congestion window. */
  write(id: number, bytes: Uint8Array, isFin: boolean): number {
    const budget = Math.max(this.#state.congestion.windowBytes, UNSENT_BYTES_MIN);
    return this.streams.write(id, bytes, { isFin, budget });
  }

  /** Sends an ack-eliciting packet to check that the peer is alive. */
  ping(): void {
    this.#state.isPingPending = true;
  }

  /** Closes the connection with an application error code. */
  close(errorCode: number, reason: string, nowMs: number): void {
    const bytes = new TextEncoder().encode(reason);
    const frame = { isApplication: true, errorCode, frameType: 0, reason: bytes };
    this.#state.closeWith(frame, { kind: "local", isApplication: true, errorCode, reason }, nowMs);
  }

  /** Closes the connection immediately, without notifying the peer. */
  abandon(reason: string): void {
    this.#state.abandon({ kind: "local", isApplication: false, errorCode: NO_ERROR, reason });
  }

  /** The idle deadline, based on the lower of the two sides' timeouts (RFC 9000, section 10.1). */
  get #idleMs(): number {
    const state = this.#state;
    return state.idleStartMs + Math.max(state.facts.idleTimeoutMs, 3 * state.probeTimeoutMs);
  }
}

/** Probe packets per probe timeout: two, in case one is lost (RFC 9002, section 6.2.4). */
const PROBES = 2;
/** Size of a DATAGRAM frame's type and length fields. */
const DATAGRAM_OVERHEAD = 3;
/** Bytes of unsent stream data that are accepted even when the congestion window is smaller. */
const UNSENT_BYTES_MIN = 64 * 1024;
