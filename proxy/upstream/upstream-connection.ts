/**
 * One TCP connection to an upstream. It connects, reads and writes, and knows nothing about HTTP.
 * `read-buffers.ts` explains how long received bytes stay valid.
 */
import { PassThrough } from "node:stream";
import { type ConnectAs, sourceIpOf } from "#model/rows/source-address.ts";
import { type ReadBuffers, ReadTarget, SPARE_MAX, STREAM_BYTES } from "../sockets/read-buffers.ts";
import { HandleSocket, type Splicer } from "../sockets/handle-socket.ts";
import { isSocketMemoryFull, waitingCopyOf } from "../sockets/socket-memory.ts";
import type { Sockets, Splice } from "../sockets/types.ts";
import type { AuthSession } from "./auth-sessions.ts";
import type { DelayEmulation, Upstream } from "./types.ts";
import {
  certificateOf,
  type ConnectionEnds,
  descriptorOf,
  dial,
  type DialOptions,
  type UpstreamSocket,
} from "./dial.ts";
import { ConnectionWatch, type MonitoredConnection, type PathMonitor } from "./path-monitor.ts";
import { CLOSE_CAUSE, type UpstreamLink, type UpstreamOwner } from "./upstream-link.ts";
import { matchesFingerprint, type UpstreamTls, withServerName } from "../tls/upstream-tls.ts";
import type { HostDial, HostDialer, SharedPath } from "./host-dialer.ts";

interface UpstreamConnectionOptions {
  readonly sockets: Sockets;
  readonly upstream: Upstream;
  /** The session to which a private connection belongs. */
  readonly authSession?: AuthSession | null;
  readonly buffers: ReadBuffers;
  readonly delay: DelayEmulation | null;
  /** Returns the TLS settings. It is called only for HTTPS upstreams. */
  readonly tls: () => UpstreamTls;
  /** The connection will use HTTP/2. Over TLS, the machine must accept that through ALPN. */
  readonly isHttp2: boolean;
  /** The connection is for a WebSocket or a TCP service. Default false. */
  readonly isTunnel?: boolean;
  /**
   * Returns true if the connection has reached this edge itself. It then fails with `EDGE_ITSELF`.
   */
  readonly isSelf: (ends: ConnectionEnds) => boolean;
  /** Detects an unresponsive host. By default the connection is not monitored. */
  readonly paths?: PathMonitor;
  readonly hosts?: HostDialer | undefined;
  /** The value of `local_services.tcp_connect_as`. */
  readonly tcpConnectAs?: ConnectAs | undefined;
  /** Called after `isRetired` has been set. */
  readonly onRetired?: (poolKey: string) => void;
  /** Called when an idle connection closes or receives unsolicited bytes. */
  readonly onIdleBroken: (connection: UpstreamConnection) => void;
  /** Called once, when the connection is closed or about to close. */
  readonly onGone: (connection: UpstreamConnection) => void;
}

/** A connection to an upstream. The constructor starts connecting. */
export class UpstreamConnection implements UpstreamLink, Splicer, MonitoredConnection {
  readonly upstream: Upstream;
  readonly authSession: AuthSession | null;
  /** The upstream's key or, for a private connection, its session's key for that upstream. */
  readonly poolKey: string;
  /** The request that is using the connection, or null while it is in the pool. */
  owner: UpstreamOwner | null = null;
  isConnected = false;
  keptIdleMs = Infinity;
  idleSinceMs = 0;
  idleUntilMs = 0;
  /** A large body is being received, so reads use a dedicated buffer. */
  isStreaming = false;
  allowsHalfOpen = false;
  /** The connection passes through a relay that is draining, so it must not be reused. */
  isRetired = false;
  /** Set if the connection is a stream of a relay session. */
  sharedPath: SharedPath | undefined = undefined;
  readonly readTarget: ReadTarget;

  #socket!: UpstreamSocket;
  /** Set while a relay has not connected to the service yet. */
  #hostDial: HostDial | null = null;
  readonly #buffers: ReadBuffers;
  readonly #isSelf: (ends: ConnectionEnds) => boolean;
  readonly #onIdleBroken: (connection: UpstreamConnection) => void;
  readonly #onGone: (connection: UpstreamConnection) => void;
  readonly #paths: PathMonitor | undefined;
  #watch: ConnectionWatch | null = null;
  readonly #dialledAtMs = performance.now();
  readonly #sockets: Sockets;
  /** The head that `writeBeforeBody` has delayed. It precedes `#copies`. */
  #head: Uint8Array | null = null;
  /** Buffer of bytes that `writeCopy` has batched, or null if there are none. */
  #copies: Buffer | null = null;
  #copiedBytes = 0;
  #connectMs = 0;
  #errorCode = "";
  #isGone = false;

  constructor(options: UpstreamConnectionOptions) {
    this.upstream = options.upstream;
    this.authSession = options.authSession ?? null;
    this.poolKey = this.authSession?.poolKeyOf(this.upstream) ?? this.upstream.key;
    this.#sockets = options.sockets;
    this.#buffers = options.buffers;
    this.#isSelf = options.isSelf;
    this.#onIdleBroken = options.onIdleBroken;
    this.#onGone = options.onGone;
    this.#paths = options.paths;
    this.readTarget = new ReadTarget(options.buffers);
    const { sockets, isHttp2 } = options;
    const sourceIp = sourceIpOf(this.upstream.source, options.tcpConnectAs);
    const upstream = sourceIp === undefined ? this.upstream : { ...this.upstream, sourceIp };
    const tls = upstream.isTls ? withServerName(options.tls(), upstream) : null;
    const how: DialOptions = {
      sockets,
      upstream,
      tls,
      offersHttp2: isHttp2,
      oneWayMs: options.delay?.oneWayDelayMs(upstream) ?? 0,
      onread: { buffer: this.#nextBuffer, callback: this.#onBytes },
      splicer: this,
      onConnect: (ends) => this.#onConnect(ends),
      onSecure: (isAgreed) => {
        const socket = this.#socket;
        if (tls?.fingerprints && !matchesFingerprint(tls.fingerprints, certificateOf(socket)))
          this.#fail("CERT_FINGERPRINT_MISMATCH");
        else if (tls?.admitPeer?.(socket, certificateOf(socket)) === false)
          this.#fail("CERT_REVOKED");
        else if (isAgreed || !isHttp2) this.#onReady();
        else this.#fail("HTTP2_NOT_SPOKEN");
      },
    };
    if (upstream.via === undefined) this.#attach(dial(how));
    else this.#dialThroughHost(upstream, how, options);
  }

  #dialThroughHost(
    upstream: Upstream,
    how: DialOptions,
    { hosts, onRetired, isTunnel = false }: UpstreamConnectionOptions,
  ): void {
    // The placeholder carries no bytes. It reports a failure asynchronously, as a socket would.
    this.#attach(new PassThrough());
    if (hosts === undefined) return this.#fail("RELAY_FORBIDDEN");
    const retire = (): void => {
      this.isRetired = true;
      onRetired?.(this.poolKey);
    };
    this.#hostDial = {
      isTunnel,
      claimAlternative: () => this.owner?.claimAlternative?.() === true,
      onSocket: (socket, path) => {
        this.#hostDial = null;
        this.sharedPath = path;
        this.#attach(socket);
      },
      onRelayed: (rttMs) => {
        this.#connectMs = rttMs;
        if (!this.upstream.isTls) this.#onReady();
      },
      onRetired: retire,
      onWindowIdle: () => void (this.owner === null && retire()),
      onDraining: () => this.owner?.relayDraining?.(),
      onFailure: (code) => {
        this.#hostDial = null;
        this.#fail(code);
      },
    };
    hosts.dial(upstream, how, this.#hostDial);
  }

  #attach(socket: UpstreamSocket): void {
    this.#socket = socket;
    this.#socket.on("end", () => this.#onEnd());
    this.#socket.on("drain", () => this.owner?.upstreamDrained());
    this.#socket.on("error", (error) => {
      this.#errorCode ||= error.code ?? "EUNKNOWN";
    });
    this.#socket.on("close", () => this.#onClose());
  }

  /**
   * Writes bytes. Returns false on backpressure, after which the caller must wait for
   * `upstreamDrained`.
   */
  write(bytes: Uint8Array): boolean {
    this.#flush();
    return this.#socket.write(bytes) || this.#socket.writableLength === 0;
  }

  writeBeforeBody(head: Uint8Array): void {
    this.#flush();
    this.#head = head;
    this.#sockets.afterTurn(this.#flush);
  }

  writeCopy(bytes: Buffer, isLast: boolean): boolean {
    const socket = this.#socket;
    const isFull = this.#copiedBytes + bytes.length > STREAM_BYTES || isSocketMemoryFull();
    if (this.#copies !== null && isFull) this.#flush();
    const copies = this.#copies ?? this.#startBatch(bytes, isLast);
    if (copies === null) this.#writeBorrowed(bytes);
    else {
      this.#copiedBytes += bytes.copy(copies, this.#copiedBytes);
      if (isLast) this.#flush();
    }
    return !socket.writableNeedDrain || socket.writableLength === 0;
  }

  mayBeLate(): boolean {
    return this.#hostDial?.mayBeLate?.() === true;
  }

  get fd(): number | undefined {
    return this.sharedPath === undefined
      ? descriptorOf(this.#socket)
      : this.sharedPath.descriptor();
  }

  get isAwaitingResponse(): boolean {
    return this.owner?.isAwaitingResponse === true;
  }

  expectResponse(): void {
    this.#watch?.expectResponse();
  }

  suspectPath(): void {
    if (this.#watch?.isUnacknowledged !== false) this.#paths?.suspect(this.upstream);
  }

  reportUnreachable(): void {
    this.sharedPath?.suspect();
    this.owner?.upstreamUnreachable?.();
  }

  reportForgotten(): void {
    this.sharedPath?.suspect();
    this.owner?.upstreamForgotten?.();
  }

  abort(isHostReachable: boolean): void {
    const cause = isHostReachable ? CLOSE_CAUSE.forgotten : CLOSE_CAUSE.silent;
    if (isHostReachable || this.owner?.abortUnanswered?.(cause) !== true) this.#fail(cause);
    this.sharedPath?.abort();
  }

  /** The underlying socket, for callers that batch their own writes. */
  get socket(): UpstreamSocket {
    return this.#socket;
  }

  /** True if earlier writes are still queued. */
  get isCongested(): boolean {
    return this.#head !== null || this.#copies !== null || this.#socket.writableLength > 0;
  }

  /** TLS encrypts a write immediately, and a relay's stream has its own queue. */
  get copiesWrites(): boolean {
    return this.upstream.isTls || this.sharedPath !== undefined;
  }

  pause(): void {
    this.#socket.pause();
  }

  resume(): void {
    this.#socket.resume();
  }

  /** Half-closes the connection after the pending writes. */
  end(): void {
    this.#flush();
    this.#socket.end();
  }

  /** Closes the connection immediately, without notifying its owner. Idempotent. */
  destroy(): void {
    this.owner = null;
    this.#leave();
    this.#socket.destroy();
  }

  nextSplice(): Splice | null {
    return this.isStreaming ? (this.owner?.nextSplice?.() ?? null) : null;
  }

  spliced(length: number): void {
    this.readTarget.noteLength(length);
    this.owner?.upstreamSpliced?.(length);
  }

  /** Returns the buffer for a batch that starts with these bytes, or null if they should be written now. */
  #startBatch({ length }: Buffer, isLast: boolean): Buffer | null {
    if (isLast && this.#socket.writeCopy !== undefined) return null;
    if (length > STREAM_BYTES || batchCount >= SPARE_MAX || isSocketMemoryFull()) return null;
    if (!isLast) this.#sockets.afterTurn(this.#flush);
    batchCount += 1;
    return (this.#copies = this.#buffers.take());
  }

  /** Writes the delayed head and the batched bytes. */
  readonly #flush = (): void => {
    const copies = this.#copies;
    if (copies === null) return this.#writeHead();
    const socket = this.#socket;
    const bytes = copies.subarray(0, this.#copiedBytes);
    this.#copies = null;
    this.#copiedBytes = 0;
    batchCount -= 1;
    // A write that has to queue gets an exact-size copy, or each short write would pin a large buffer.
    if (this.#head !== null || socket.writableLength > 0) this.#writeBorrowed(bytes);
    else if (!socket.destroyed) {
      socket.write(bytes);
      if (socket.writableLength > 0 && !this.copiesWrites) return;
    }
    this.#buffers.give(copies);
  };

  /** Writes the delayed head, followed by bytes that are valid only during the call. */
  #writeBorrowed(bytes: Buffer): void {
    const socket = this.#socket;
    const head = this.#head;
    if (head !== null && (socket.writePair?.(head, bytes) ?? null) !== null) {
      this.#head = null;
      return;
    }
    this.#writeHead();
    if (socket.writeCopy !== undefined) socket.writeCopy(bytes);
    else if (!socket.destroyed) socket.write(waitingCopyOf(bytes));
  }

  #writeHead(): void {
    const head = this.#head;
    this.#head = null;
    if (head !== null && !this.#socket.destroyed) this.#socket.write(head);
  }

  /** Returns the buffer for the next read. Called before the first read and after each one. */
  readonly #nextBuffer = (): Uint8Array | undefined => {
    const next = this.readTarget.next(this.isStreaming);
    return this.isConnected ? next : this.#buffers.shared;
  };

  /**
   * Handles the TCP connect. Only this step is timed, because it measures the distance to the
   * machine.
   */
  #onConnect(ends: ConnectionEnds): void {
    if (this.#socket.destroyed) return;
    if (this.#isSelf(ends)) return this.#fail("EDGE_ITSELF");
    this.#connectMs = performance.now() - this.#dialledAtMs;
    if (!this.upstream.isTls) this.#onReady();
  }

  #fail(code: string): void {
    this.#errorCode = code;
    this.#socket.destroy();
  }

  #onReady(): void {
    this.isConnected = true;
    if (this.#paths !== undefined && !this.#isGone)
      this.#watch = new ConnectionWatch(this.#paths, this);
    this.expectResponse();
    this.owner?.upstreamConnected(this.#connectMs);
  }

  readonly #onBytes = (length: number, bytes: Uint8Array): boolean => {
    if (this.owner === null) this.#breakIdle();
    else if (!this.#isGone) this.owner.upstreamBytes(bytes as Buffer, 0, length);
    this.readTarget.endRead(bytes as Buffer, length);
    return true;
  };

  #onEnd(): void {
    if (this.owner !== null) this.owner.upstreamEnded();
    else this.#breakIdle();
    if (!this.allowsHalfOpen) this.#socket.end();
    // No read is left to report that the machine has closed completely, so a write has to.
    else if (this.#socket instanceof HandleSocket) this.#socket.readsAfterReset = false;
  }

  #onClose(): void {
    if (this.#isGone) return;
    this.#leave();
    const owner = this.owner;
    this.owner = null;
    if (owner !== null) owner.upstreamClosed(this.#errorCode);
    else this.#onIdleBroken(this);
  }

  #leave(): void {
    if (this.#isGone) return;
    this.#isGone = true;
    this.readTarget.close();
    this.#watch?.stop();
    this.#hostDial?.cancel?.();
    this.#onGone(this);
  }

  #breakIdle(): void {
    if (this.#isGone) return;
    this.destroy();
    this.#onIdleBroken(this);
  }
}

/**
 * Number of batches that this thread has not written yet. It stays within the size of the buffer pool, or many
 * concurrent uploads would allocate a large buffer for each of their frames.
 */
let batchCount = 0;
