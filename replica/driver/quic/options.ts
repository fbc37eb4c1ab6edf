/** Options, defaults and limits of the QUIC transport. */
import type { X509Certificate } from "node:crypto";
import type { Logger } from "#base/logger.ts";
import type { ActorId, Address } from "../../types.ts";
import type { TransportCertificates } from "../certificates/certificate-check.ts";

/**
 * Limits on the resources that peers and callers can make the transport use. Exceeding one causes
 * an error or increments a counter.
 */
export interface TransportLimits {
  /** Maximum incoming connections, including those in their handshake. Default 4096. */
  readonly inboundConnectionsMax: number;
  /** Maximum concurrent incoming handshakes. Default 256. */
  readonly inboundHandshakesMax: number;
  /** Maximum addresses with outgoing connections. Default 4096. */
  readonly outgoingConnectionsMax: number;
  /**
   * Maximum bytes queued on a connection's streams, excluding the backend's buffers. Default 64
   * MiB.
   */
  readonly queuedBytesMax: number;
  /** Maximum stream opens or unidirectional sends waiting for one target. Default 4096. */
  readonly waitingMax: number;
  /** Maximum datagrams queued while a target is being dialled. Default 64. */
  readonly waitingDatagramsMax: number;
  /** Bytes queued on a stream above which `BiStream.send` waits. Default 256 KiB. */
  readonly streamQueueBytes: number;
  /** Maximum payload of one frame. Default 100 MiB, as in Corrosion. */
  readonly frameBytesMax: number;
  /** Maximum payload of one incoming unidirectional stream. Default 128 MiB. */
  readonly uniStreamBytesMax: number;
  /**
   * Maximum total size of a connection's unfinished incoming unidirectional streams. Default 192
   * MiB.
   */
  readonly uniBytesMax: number;
  /**
   * Maximum unidirectional streams that a peer may have open. Default 65,536, but lower if peers
   * are unauthenticated.
   *
   * The default is high because quiche compares this limit with the total opened since the
   * connection started. Once a peer exceeds it, every ACK carries a MAX_STREAMS frame, which needs
   * an ACK itself.
   */
  readonly uniStreamsMax: number;
  /** Maximum partially received unidirectional streams. Further ones are rejected. Default 1024. */
  readonly uniUnfinishedMax: number;
  /** Maximum replies per second to packets that belong to no connection. Default 200. */
  readonly statelessRepliesPerSecond: number;
}

/**
 * Emulates a real network on loopback, for demos and tests only. Delay and loss apply to every
 * outgoing UDP packet.
 */
export interface FaultInjection {
  /**
   * Returns the one-way delay to `remote` in milliseconds, or 0 for none. Called for every packet.
   */
  delayMs?(remote: Address): number;
  /** Fraction of packets to drop, from 0 to 1. Default 0. */
  readonly dropRate?: number;
  /** Makes this endpoint look like a Corrosion node, unless it uses quiche. Default false. */
  readonly isCorrosion?: boolean;
}

/** Selects plaintext mode when it is passed instead of certificates. */
export interface PlaintextMode {
  /**
   * Seed for stateless reset tokens. It must survive a restart for peers to accept the resets, so
   * use a stable value such as the actor ID.
   */
  readonly resetSeed: string;
}

/** Selects the QUIC backend for TLS. */
export interface BackendOptions {
  /** See `gossip.quic_backend`. Default "auto". */
  readonly backend?: "auto" | "quiche" | "ngtcp2" | undefined;
  /** Path of the addon that contains ngtcp2. Without it, only quiche is available. */
  readonly addonPath?: string | undefined;
  readonly log?: Logger;
}

/** Options of a transport. Durations are in milliseconds. */
export interface QuicTransportOptions extends BackendOptions {
  /** Address to listen on. Port 0 picks a free port. `[::]:0` serves both IPv4 and IPv6. */
  readonly local: Address;
  /** Certificates for TLS, or the settings for Corrosion's plaintext mode. */
  readonly certificates: TransportCertificates | PlaintextMode;
  /**
   * Time without packets after which a connection closes. PINGs are sent at half of it. Default
   * 30000.
   */
  readonly idleTimeoutMs?: number;
  /** Timeout for a handshake. Default 5000. */
  readonly connectTimeoutMs?: number;
  /** Timeout for passing all data of a unidirectional send to the backend. Default 5000. */
  readonly uniTimeoutMs?: number;
  /**
   * Maximum UDP payload to send, from 1200 to 16383. There is no path MTU discovery. The default of
   * 1350 works on almost every path. On loopback, 8000 makes bulk transfers five times faster.
   */
  readonly maxUdpPayload?: number;
  readonly limits?: Partial<TransportLimits>;
  readonly faults?: FaultInjection;
  /**
   * Returns whether `actorId` is acceptable for the replica at `target`. By default, any actor is.
   */
  readonly mayBe?: (target: Address, actorId: ActorId) => boolean;
  /**
   * Returns whether the key with this pin belongs to a removed host. By default, none does.
   * The certificate is available only during a handshake.
   */
  readonly isRevoked?: (keyPin: string, certificate?: X509Certificate) => boolean;
  /** Makes outgoing connections prefer `PROTOCOL_REMOVALS`. Default false. */
  readonly deliversRemovals?: boolean;
  /** Random source for backoff jitter and injected loss. Default `Math.random`. */
  readonly random?: () => number;
}

/** Options with every default filled in. */
export interface TransportSettings {
  readonly idleTimeoutMs: number;
  readonly connectTimeoutMs: number;
  readonly uniTimeoutMs: number;
  readonly maxUdpPayload: number;
  readonly limits: TransportLimits;
  readonly mayBe: (target: Address, actorId: ActorId) => boolean;
  readonly isRevoked: (keyPin: string, certificate?: X509Certificate) => boolean;
  readonly deliversRemovals: boolean;
  readonly random: () => number;
  /** See `FaultInjection`. */
  readonly isCorrosion: boolean;
}

export function resolveSettings(options: QuicTransportOptions): TransportSettings {
  return {
    idleTimeoutMs: options.idleTimeoutMs ?? 30_000,
    connectTimeoutMs: options.connectTimeoutMs ?? 5_000,
    uniTimeoutMs: options.uniTimeoutMs ?? 5_000,
    maxUdpPayload: options.maxUdpPayload ?? 1_350,
    limits: { ...DEFAULT_LIMITS, ...options.limits },
    mayBe: options.mayBe ?? (() => true),
    isRevoked: options.isRevoked ?? (() => false),
    deliversRemovals: options.deliversRemovals ?? false,
    random: options.random ?? Math.random,
    isCorrosion: options.faults?.isCorrosion ?? false,
  };
}

const MIB = 1024 * 1024;

/**
 * Arbitrary, unless `TransportLimits` gives a reason. A replica has a connection to and from every
 * member, and the connections of crashed members remain until their idle timeout.
 */
const DEFAULT_LIMITS: TransportLimits = {
  inboundConnectionsMax: 4_096,
  inboundHandshakesMax: 256,
  outgoingConnectionsMax: 4_096,
  queuedBytesMax: 64 * MIB,
  waitingMax: 4_096,
  waitingDatagramsMax: 64,
  streamQueueBytes: 256 * 1024,
  frameBytesMax: 100 * MIB,
  uniStreamBytesMax: 128 * MIB,
  uniBytesMax: 192 * MIB,
  uniStreamsMax: 65_536,
  uniUnfinishedMax: 1_024,
  statelessRepliesPerSecond: 200,
};
