/** An outbound-only host's end of one session to an edge, from the TCP connect until it closes. */
import { errorText } from "#base/errors.ts";
import type { Host } from "../../tls/host-verifier.ts";
import type { UpstreamSocket } from "../../upstream/dial.ts";
import { HostSession, type ServiceRequest } from "../host/host-session.ts";
import { STOPPING_CODE } from "../protocol.ts";
import type { RelayPeers } from "../relay-peers.ts";
import type { RelayServer } from "../host/relay-server.ts";
import type { StreamHandle } from "../stream-handle.ts";
import type { EdgeAddress } from "../topics.ts";
import { runEdgeConnection } from "./edge-dial.ts";
import { type HostStatus, SILENCE_MAX_MS, STREAM_KINDS } from "./messages.ts";

export interface DialParts {
  readonly peers: RelayPeers;
  readonly server: Pick<RelayServer, "share" | "onread" | "serveInnerSession">;
  /** The value of `uplink.proxy`. */
  readonly proxy?: string | undefined;
  readonly status: () => HostStatus;
}

export class DialledSession {
  /** Resolves with the reason when the connection has closed. */
  readonly closed: Promise<string>;
  /** The time of the edge's first request. */
  acceptedAtMs = Infinity;
  /** Whether the edge has requested a successor. */
  isDismissed = false;
  isCongested = false;
  readonly #parts: DialParts;
  readonly #onAccepted: () => void;
  readonly #credentials: object;
  readonly #closing = new AbortController();
  readonly #inner = new Map<StreamHandle, HostSession>();
  readonly #startedAtMs = performance.now();
  #session: HostSession | null = null;
  #receivedAtMs = this.#startedAtMs;
  #pingedAtMs = Infinity;
  #sweptAtMs = this.#startedAtMs;
  #connectedAtMs = Infinity;
  #isOld = false;
  #isLeaving = false;

  constructor(edge: EdgeAddress, parts: DialParts, onAccepted: () => void) {
    const { peers, server } = (this.#parts = parts);
    this.#onAccepted = onAccepted;
    this.#credentials = peers.tls.current;
    const callback = (length: number, bytes: Uint8Array): boolean => {
      this.#receivedAtMs = performance.now();
      this.#pingedAtMs = Infinity;
      this.#session?.receive(bytes, length);
      return true;
    };
    this.closed = runEdgeConnection({
      edge,
      peers,
      proxy: parts.proxy,
      sockets: server.share.sockets,
      signal: this.#closing.signal,
      onread: { buffer: server.onread.buffer, callback },
      onConnect: () => (this.#connectedAtMs = performance.now()),
      onVerified: (socket, peer) => this.#start(socket, peer),
    }).then(() => "the edge has closed the connection", errorText);
  }

  /** Whether a ping is overdue. The session stays open, because the network may recover. */
  get isSilent(): boolean {
    return performance.now() - this.#pingedAtMs > PING_TIMEOUT_MS;
  }

  /** Whether the setup has lasted long after the TCP connect. The edge may be the first to time out. */
  get hasStalled(): boolean {
    return performance.now() - this.#connectedAtMs > SETUP_MS / 2;
  }

  /** Whether either end's certificate has been renewed, or has used half of its remaining time. */
  get isOutdated(): boolean {
    return this.#isOld || this.#credentials !== this.#parts.peers.tls.current;
  }

  ping(): void {
    if (this.#pingedAtMs < Infinity) return;
    this.#pingedAtMs = performance.now();
    this.#session?.ping();
  }

  tick(nowMs: number): void {
    const isLate = this.acceptedAtMs === Infinity && nowMs - this.#startedAtMs > SETUP_MS;
    if (isLate || nowMs - this.#receivedAtMs > SILENCE_MAX_MS) return this.destroy();
    if (nowMs - this.#receivedAtMs > PING_MS) this.ping();
    if (nowMs - this.#sweptAtMs < SWEEP.intervalMs) return;
    this.#sweptAtMs = nowMs;
    for (const [handle, session] of this.#inner) {
      // Only closing a stream releases the memory that is reserved for its window.
      if (handle.hasGrownWindow && handle.passedBytes < SWEEP.busyBytes) session.leave(false);
      handle.passedBytes = 0;
    }
  }

  /** Closes the session after the connections that it carries. See `HostSession.leave`. */
  leave(isStopping = false): void {
    if (this.#session === null) return this.destroy();
    if (this.#isLeaving && !isStopping) return;
    this.#isLeaving = true;
    this.#session.leave(false);
    for (const session of this.#inner.values()) session.leave(isStopping);
  }

  destroy(): void {
    this.#closing.abort(new Error("no response"));
  }

  #start(socket: UpstreamSocket, peer: Host): void {
    const { share, onread } = this.#parts.server;
    this.#session = new HostSession({
      layer: "outer",
      socket,
      peer,
      share,
      onread,
      onRequest: (request, handle) => this.#serve(request, handle, peer),
      onUnfit: (cause) => {
        if (cause === "age") this.#isOld = true;
        else this.isCongested = true;
      },
      onGoAway: (code) => {
        this.isDismissed = true;
        if (code === STOPPING_CODE) this.leave(true);
      },
    });
  }

  #serve(request: ServiceRequest, handle: StreamHandle, peer: Host): void {
    const { socket, text } = request;
    if (text === STREAM_KINDS.status) return this.#sendStatus(request);
    if (text !== STREAM_KINDS.session) return request.reject("RELAY_NOT_PUBLISHED");
    request.accept(peer.name);
    const session = this.#parts.server.serveInnerSession(
      socket,
      peer,
      this.#session as HostSession,
    );
    this.#inner.set(handle, session);
    socket.on("close", () => this.#inner.delete(handle));
    socket.resume();
    if (this.#isLeaving) session.leave(false);
  }

  #sendStatus({ socket, accept }: ServiceRequest): void {
    accept("");
    socket.write(Buffer.from(JSON.stringify(this.#parts.status())));
    socket.end();
    socket.resume();
    if (this.acceptedAtMs < Infinity) return;
    this.acceptedAtMs = performance.now();
    this.#onAccepted();
  }
}

/** A ping keeps a NAT's mapping alive, and reveals a changed address. */
const PING_MS = 4_000;
const PING_TIMEOUT_MS = 2_000;
/** TCP retransmits at growing intervals, so a new attempt notices a recovered network sooner. */
const SETUP_MS = 5_000;
const SWEEP = { intervalMs: 10_000, busyBytes: 2 ** 20 };
