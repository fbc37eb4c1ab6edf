/** The edge's end of a relay session, from the TCP connect until its last stream has closed. */
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { KEEPALIVE_SECONDS } from "../../sockets/keepalive.ts";
import { descriptorOf, type DialOptions, type UpstreamSocket } from "../../upstream/dial.ts";
import type { SharedPath } from "../../upstream/host-dialer.ts";
import { HubConnection, type HubRoute } from "../outbound/hub-connection.ts";
import { rejectionOf, requestTextOf, sendRequest, STOPPING_CODE } from "../protocol.ts";
import { RelayConnection, type RelayRoute, type SessionStart } from "./relay-connection.ts";
import { RelaySession, SENDING, type SessionPeer, type SessionShare } from "../relay-session.ts";
import { completeDial, isTunnelLane, patienceMsOf, type ServiceDial } from "./service-dial.ts";
import type { StreamHandle } from "../stream-handle.ts";

export interface EdgeSessionOwner {
  /** Called for each dial with `OK` or the code of its failure, unless it has been cancelled. */
  dialEnded(dial: ServiceDial, code: string): void;
  /** The session accepts no more dials. `isLost` means that the host's other sessions may be dead too. */
  sessionRetired(session: EdgeSession, isLost: boolean): void;
  /** Called when the host has refused the TCP connection, before the session's dials end. */
  connectRefused(): void;
  /** Called after each read that is too large to hold only control frames. */
  dataReceived(): void;
}

export class EdgeSession {
  #isRetired = false;
  /** Whether an aborted request may still be waiting for the host. */
  #hasAbortedRequest = false;
  readonly #owner: EdgeSessionOwner;
  readonly #share: SessionShare;
  readonly #connection: RelayConnection | HubConnection;
  readonly #createdAtMs = performance.now();
  #session: RelaySession | null = null;
  /** The dials without a response. Their handle is null until the handshake has finished. */
  readonly #pending = new Map<ServiceDial, StreamHandle | null>();
  readonly #open = new Map<ServiceDial, StreamHandle>();
  readonly #countByLane = new Map<string, number>();
  #tunnels = 0;
  /** The streams that need frequent keepalive probes. */
  readonly #awaiting = new Set<ServiceDial>();
  /** The code with which the host has rejected the session. */
  #rejection: string | undefined;
  #stopNoticedAtMs = -Infinity;
  /** Whether nothing has been received since a CONNECT request was sent. */
  #isUnanswered = false;
  #silenceTimer: NodeJS.Timeout | undefined;
  /** The time of the PING since which nothing has been received. */
  #pingedAtMs = Infinity;
  #nextPingAtMs = 0;

  constructor(route: RelayRoute | HubRoute, share: SessionShare, owner: EdgeSessionOwner) {
    this.#owner = owner;
    this.#share = share;
    const start: SessionStart = (peer, socket) => this.#start(peer, socket, route);
    const connection =
      "relay" in route ? new RelayConnection(route, start) : new HubConnection(route, start);
    this.#connection = connection;
    connection.onFailure = (code) => {
      if (connection instanceof RelayConnection && connection.isRefused) owner.connectRefused();
      this.#handleLoss(this.isReady ? "RELAY_CLOSED" : code);
    };
    if (connection instanceof HubConnection) connection.onAbsent = () => this.#handleAbsentHost();
  }

  /** Whether the host has accepted the session. */
  get isReady(): boolean {
    return this.#session?.engine.hasSettings === true;
  }

  /** Number of streams, including those that are being opened. */
  get load(): number {
    return this.#pending.size + this.#open.size;
  }

  /** The part of `load` that consists of WebSockets and TCP connections. */
  get tunnels(): number {
    return this.#tunnels;
  }

  get lanes(): ReadonlyMap<string, number> {
    return this.#countByLane;
  }

  /** Retires the session, and returns false, if a new stream should not use it. */
  checkUsable(nowMs: number): boolean {
    // TCP retransmits at growing intervals, so a new connection notices a recovered host sooner.
    const setupMs = this.#connection.isConnecting ? CONNECT_JOIN_MS : HANDSHAKE_JOIN_MS;
    const isLate = !this.isReady && nowMs - this.#createdAtMs > setupMs;
    const session = this.#session;
    if (isLate || session?.engine.isUsable === false || session?.closeIfExpired()) this.retire();
    return !this.#isRetired;
  }

  add(dial: ServiceDial): void {
    const addedAtMs = performance.now();
    this.#countByLane.set(dial.lane, (this.#countByLane.get(dial.lane) ?? 0) + 1);
    if (isTunnelLane(dial.lane)) this.#tunnels += 1;
    this.#pending.set(dial, null);
    dial.events.cancel = () => {
      this.#remove(dial);
      const isLate = performance.now() - addedAtMs >= patienceMsOf(dial);
      if (isLate && !this.isReady) dial.report(this.#connection.timeoutCode);
    };
    if (this.#session !== null) this.#request(dial, this.#session);
  }

  /** Makes the pool close the idle streams, and closes the session after the others. */
  retire(isLost = false): void {
    if (this.#isRetired) return;
    this.#isRetired = true;
    this.#owner.sessionRetired(this, isLost);
    for (const { events } of this.#open.keys()) events.onRetired();
    this.#closeIfDone();
  }

  /** Retires the streams that have a large window, and have been idle since the previous call. */
  sweep(): void {
    for (const [{ events }, handle] of this.#open) {
      if (handle.passedBytes === 0 && handle.hasGrownWindow) events.onWindowIdle();
      handle.passedBytes = 0;
    }
  }

  /** Returns the descriptor of the TCP connection to the host, unless the hub has that connection. */
  #descriptor(): number | undefined {
    const connection = this.#connection;
    return connection instanceof HubConnection ? undefined : descriptorOf(connection.socket);
  }

  /** Fails the dials that can use another machine. The others wait for the host until their timeout. */
  #handleAbsentHost(): void {
    for (const dial of this.#pending.keys())
      if (dial.events.claimAlternative()) this.#fail(dial, "RELAY_NO_SESSION");
    if (this.load === 0) this.retire();
  }

  /** Substitutes for `TcpState.unacknowledgedMs`, by sending the PINGs that a later call evaluates. */
  #unansweredMs(): number {
    const nowMs = performance.now();
    if (this.#pingedAtMs === Infinity && nowMs >= this.#nextPingAtMs) {
      this.#pingedAtMs = nowMs;
      this.#nextPingAtMs = nowMs + PING_INTERVAL_MS;
      this.#session?.engine.wakePeer();
    }
    const ageMs = nowMs - this.#pingedAtMs;
    return ageMs > this.#connection.connectMs ? ageMs : -1;
  }

  #start(
    peer: SessionPeer,
    socket: UpstreamSocket,
    { buffer }: RelayRoute | HubRoute,
  ): DialOptions["onread"] {
    const session = new RelaySession({
      side: "edge",
      layer: this.#connection instanceof HubConnection ? "inner" : undefined,
      socket,
      peer,
      share: this.#share,
      onUnfit: () => this.retire(),
      onGoAway: (code) => this.#handleGoAway(code),
    });
    this.#session = session;
    for (const dial of this.#pending.keys()) this.#request(dial, session);
    const callback = (length: number, bytes: Uint8Array): boolean => {
      this.#isUnanswered = false;
      this.#hasAbortedRequest = false;
      this.#pingedAtMs = Infinity;
      if (length >= SENDING.readBytesMin) this.#owner.dataReceived();
      session.receive(bytes, length);
      return true;
    };
    return { buffer: () => buffer, callback };
  }

  #request(dial: ServiceDial, session: RelaySession): void {
    const handle = session.open();
    const sentAtMs = performance.now();
    handle.appId = dial.upstream.appId;
    handle.onResponse = (status) => {
      // Either time can include a delay that is not distance, such as a lost SYN or a busy host.
      const rttMs = Math.min(this.#connection.connectMs, performance.now() - sentAtMs);
      if (status === "OK") this.#handleOpen(dial, handle, rttMs);
      else this.#fail(dial, this.#rejection ?? status);
    };
    this.#pending.set(dial, handle);
    sendRequest(session.engine, handle.stream, requestTextOf(dial.upstream));
    if (!dial.events.isTunnel) handle.widenWindow();
    if (this.#isUnanswered || !this.isReady) return;
    this.#isUnanswered = true;
    this.#checkSilenceAfter(patienceMsOf(dial) + this.#connection.connectMs, 1);
  }

  #handleOpen(dial: ServiceDial, handle: StreamHandle, rttMs: number): void {
    this.#pending.delete(dial);
    this.#open.set(dial, handle);
    let { onread } = dial.options;
    const socket = new HandleSocket(handle, {
      buffer: () => onread.buffer(),
      callback: (length, bytes) => onread.callback(length, bytes),
    });
    socket.readsAfterReset = true;
    socket.on("close", () => this.#remove(dial));
    onread = completeDial(dial, { socket, rttMs, path: this.#pathOf(dial) });
    if (this.#isRetired) dial.events.onRetired();
    if (this.#stopNoticedAtMs > -Infinity) dial.events.onDraining();
    this.#owner.dialEnded(dial, "OK");
  }

  #pathOf(dial: ServiceDial): SharedPath {
    const hub = this.#connection instanceof HubConnection ? this.#connection : undefined;
    return {
      unansweredMs: hub && (() => this.#unansweredMs()),
      descriptor: () => this.#descriptor(),
      setKeepAlive: (seconds) => this.#setKeepAlive(dial, seconds),
      suspect: () => this.retire(true),
      // The other streams may outlast the outage. The request can then still reach the service, which is
      // safe because the edge retries only idempotent requests after sending them.
      abort: () => {
        this.#hasAbortedRequest = true;
        this.retire(true);
      },
    };
  }

  /** Keeps a short interval for as long as any stream needs it. */
  #setKeepAlive(dial: ServiceDial, seconds: number): void {
    const wasAwaiting = this.#awaiting.size > 0;
    if (seconds < KEEPALIVE_SECONDS) this.#awaiting.add(dial);
    else this.#awaiting.delete(dial);
    if (wasAwaiting === this.#awaiting.size > 0) return;
    const fd = this.#descriptor();
    if (fd !== undefined) this.#share.sockets.tcp?.setKeepAlive(fd, seconds);
  }

  /**
   * Moves the pending dials to another session if this one is unresponsive, as when a NAT has forgotten it.
   * The open streams stay, because the network may recover.
   */
  #checkSilenceAfter(waitMs: number, round: number): void {
    const check = (): void => {
      if (!this.#isUnanswered || this.#silenceTimer !== timer) return;
      const { tcp } = this.#share.sockets;
      const fd = this.#descriptor();
      const ageMs = fd === undefined ? undefined : tcp?.unacknowledgedMs(fd);
      const roundsMax = SILENT_ROUNDS[ageMs === undefined ? "unknown" : "acknowledged"];
      if ((ageMs ?? -1) < waitMs / 2 && round < roundsMax) {
        // The host may only be waiting for its service to accept the connection.
        this.#session?.engine.probe();
        return this.#checkSilenceAfter(waitMs, round + 1);
      }
      this.retire(true);
      for (const dial of this.#pending.keys())
        if (dial.redialsLeft > 0) this.#fail(dial, "RELAY_CLOSED");
    };
    clearTimeout(this.#silenceTimer);
    // Timers run before I/O, and a response may have arrived while this thread was busy.
    const timer = setTimeout(() => setImmediate(check), waitMs).unref();
    this.#silenceTimer = timer;
  }

  #handleGoAway(code: number): void {
    this.#rejection ??= rejectionOf(code);
    this.retire(this.#rejection !== undefined);
    if (code !== STOPPING_CODE || performance.now() - this.#stopNoticedAtMs < STOP_NOTICE_MS)
      return;
    this.#stopNoticedAtMs = performance.now();
    for (const { events } of this.#open.keys()) events.onDraining();
  }

  #handleLoss(code: string): void {
    clearTimeout(this.#silenceTimer);
    this.retire(true);
    for (const dial of this.#pending.keys()) this.#fail(dial, this.#rejection ?? code);
  }

  #fail(dial: ServiceDial, code: string): void {
    this.#remove(dial);
    this.#owner.dialEnded(dial, code);
  }

  #remove(dial: ServiceDial): void {
    this.#pending.get(dial)?.close();
    if (!this.#pending.delete(dial) && !this.#open.delete(dial)) return;
    const count = (this.#countByLane.get(dial.lane) ?? 0) - 1;
    if (count > 0) this.#countByLane.set(dial.lane, count);
    else this.#countByLane.delete(dial.lane);
    if (isTunnelLane(dial.lane)) this.#tunnels -= 1;
    this.#setKeepAlive(dial, KEEPALIVE_SECONDS);
    this.#closeIfDone();
  }

  #closeIfDone(): void {
    if (!this.#isRetired || this.load > 0) return;
    if (this.#session === null) return this.#connection.close();
    if (!this.#hasAbortedRequest) return this.#session.finish();
    const fd = this.#descriptor();
    if (fd !== undefined) this.#share.sockets.tcp?.discardOnClose(fd);
    this.#session.destroy();
  }
}

/** Time after which new dials no longer wait for a TCP connect, and for the handshake after it. */
const CONNECT_JOIN_MS = 900;
const HANDSHAKE_JOIN_MS = 5_000;
/** Minimum interval between two notifications of all streams, which an untrusted host could repeat. */
const STOP_NOTICE_MS = 100;
const PING_INTERVAL_MS = 400;
/** Unanswered waits after which a session is retired, if TCP's state is unknown or shows a live host. */
const SILENT_ROUNDS = { unknown: 2, acknowledged: 5 };
