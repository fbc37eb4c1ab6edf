/** The host's end of relay connections. It authenticates edges, and connects each of their requests to one service. */
import { setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { FairLimit } from "#base/shared-memory/fair-limit.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { Place } from "#routing/types.ts";
import { WINDOW_UNIT_BYTES } from "../../http2/window-lease.ts";
import { clientAddress } from "../../sockets/core/client-address.ts";
import { ConnectionGate } from "../../sockets/core/connection-gate.ts";
import { NO_BYTES, readFirstBytes } from "../../sockets/first-bytes.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import { ReadBuffers } from "../../sockets/read-buffers.ts";
import type {
  ReadInto,
  SocketHandle,
  Sockets,
  TlsCertificate,
  TlsServer,
  TlsTrust,
} from "../../sockets/types.ts";
import { readClientHello } from "../../tls/core/client-hello.ts";
import type { Host } from "../../tls/host-verifier.ts";
import { HandshakePacer } from "../handshake-pacer.ts";
import { HostSession, type ServiceRequest } from "./host-session.ts";
import {
  encodeRejection,
  type NamedService,
  OUTBOUND_SERVER_NAME,
  readRequest,
  RELAY_SERVER_NAME,
  REPLY_BYTES,
  type Status,
  STATUSES,
} from "../protocol.ts";
import { PublishedServices } from "./published-services.ts";
import type { RelayPeers } from "../relay-peers.ts";
import { type SessionPeer, SessionShare } from "../relay-session.ts";
import { SocketPipe } from "./socket-pipe.ts";

export interface RelayServerOptions {
  readonly sockets: Sockets;
  readonly peers: RelayPeers;
  /** Returns the place to connect to for a published service, or null if a guard forbids it. */
  readonly resolve: (place: Place) => Place | null;
  /** Maximum number of authenticated connections and of their streams, together. */
  readonly connectionsMax: number;
  /** Memory for receive windows beyond their initial size. */
  readonly windowBytesMax?: number;
  /** Receives each connection of another protocol, with the bytes that have been read from it. */
  readonly onOther: (socket: HandleSocket, first: Buffer) => void;
  /** Receives each authenticated connection of an outbound-only host. Only an edge sets it. */
  readonly onOutbound?: ((socket: HandleSocket, peer: Host, ip: string) => void) | undefined;
  readonly metrics: MetricWriter;
  /** Called after a counter in `metrics` has increased. */
  readonly onCount?: () => void;
  readonly log: Logger;
}

/** Starts a connection's drain. */
type Leave = (isStopping: boolean) => void;

export class RelayServer {
  readonly services = new PublishedServices();
  readonly share: SessionShare;
  readonly onread: ReadInto;
  readonly #options: RelayServerOptions;
  readonly #gate = new ConnectionGate(GATE_LIMITS);
  readonly #pacer = new HandshakePacer();
  /** The last address of each edge. It bypasses the gate, so that a flood cannot lock the edges out. */
  readonly #ipByEdge = new Map<string, string>();
  /** Every open connection and stream. */
  readonly #leaveBySocket = new Map<HandleSocket, Leave>();
  readonly #countByApp = new Map<string, number>();
  readonly #appBySocket = new Map<HandleSocket, string>();
  readonly #tlsByTrust = new WeakMap<TlsTrust, [TlsServer, TlsCertificate[]]>();
  readonly #outboundTlsByTrust = new WeakMap<TlsTrust, [TlsServer, TlsCertificate[]]>();
  readonly #rejections = new Repeats();
  #handshakes = 0;
  #authenticated = 0;
  #outboundCount = 0;

  constructor(options: RelayServerOptions) {
    this.#options = options;
    const { shared } = new ReadBuffers();
    this.onread = { buffer: () => shared, callback: () => true };
    const windows = FairLimit.own(
      Math.floor((options.windowBytesMax ?? Infinity) / WINDOW_UNIT_BYTES),
      1 / 2,
    );
    this.share = new SessionShare(options.sockets, windows);
  }

  /** Whether a drain would have nothing to wait for. */
  get isIdle(): boolean {
    return this.#leaveBySocket.size === 0;
  }

  accept(handle: SocketHandle): void {
    const socket = new HandleSocket(handle, this.onread);
    const ip = clientAddress(socket.remoteAddress ?? "");
    const finishSetup = this.#beginSetup(socket, ip);
    if (finishSetup === null) return socket.destroy();
    this.#track(socket, () => socket.destroy());
    socket.on("close", () => {
      this.#options.peers.onProgress();
      finishSetup();
    });
    readFirstBytes(socket, {
      limitMs: SETUP_MS,
      read: readClientHello,
      first: NO_BYTES,
      refused: () => undefined,
      done: ({ name }, first) => {
        const isOutbound = name === OUTBOUND_SERVER_NAME;
        if (name !== RELAY_SERVER_NAME && !isOutbound) {
          finishSetup();
          return this.#options.onOther(socket, first);
        }
        this.#scheduleHandshake(socket, { ip, first, isOutbound }, () => {
          if (isOutbound ? this.#admitOutbound(socket, ip) : this.#authenticate(socket, ip))
            finishSetup();
        });
      },
    });
  }

  /** Serves a stream that an authenticated edge has opened on a session of this outbound-only host. */
  serveInnerSession(stream: HandleSocket, peer: SessionPeer, outer: HostSession): HostSession {
    this.#countAuthenticated(stream);
    return this.#serveSession(stream, peer, outer);
  }

  /**
   * Drains the connections that are open now, and resolves when they have closed. Edges open no more streams on
   * them and close their idle ones. All others continue, and are reset at the deadline. If `isStopping` is
   * set, edges also end their WebSockets. Calls may overlap, and `accept` keeps working.
   */
  async drain(deadlineMs: number, { isStopping = false } = {}): Promise<void> {
    const sockets = [...this.#leaveBySocket.keys()];
    const closes = sockets.map((one) => new Promise<void>((done) => one.on("close", () => done())));
    const timer = setTimeout(() => {
      this.#reportDrainTimeout(sockets);
      for (const socket of sockets) socket.resetAndDestroy();
    }, deadlineMs);
    for (const leave of this.#leaveBySocket.values()) leave(isStopping);
    await Promise.all(closes);
    clearTimeout(timer);
  }

  #reportDrainTimeout(sockets: readonly HandleSocket[]): void {
    const apps = sockets.flatMap((socket) => this.#appBySocket.get(socket) ?? []);
    if (apps.length === 0) return;
    const text =
      "the relay has reset the connections that were still open at the end of its drain; proxy.drain_timeout_ms sets that limit";
    const groups = Map.groupBy(apps, (app) => app).entries();
    const counts = groups.take(LOGGED_APPS_MAX).map(([app, { length }]) => [app, length] as const);
    const connectionsByApp = Object.fromEntries(counts);
    this.#options.log.warn?.("relay-drain-timeout", text, { connectionsByApp });
  }

  /** Sets how a drain treats a socket. */
  #track(socket: HandleSocket, leave: Leave): void {
    if (!this.#leaveBySocket.has(socket))
      socket.on("close", () => this.#leaveBySocket.delete(socket));
    this.#leaveBySocket.set(socket, leave);
  }

  /** Counts an unauthenticated connection until the result is called. Returns null at a limit. */
  #beginSetup(socket: HandleSocket, ip: string): (() => void) | null {
    const isGated = !this.#ipByEdge.values().some((one) => one === ip);
    if (this.#handshakes >= HANDSHAKES_MAX) return null;
    if (isGated && !this.#gate.enter(ip, performance.now())) return null;
    this.#handshakes += 1;
    let timer: NodeJS.Timeout | null = setTimeout(() => socket.destroy(), SETUP_MS);
    return () => {
      if (timer === null) return;
      clearTimeout(timer);
      timer = null;
      this.#handshakes -= 1;
      if (isGated) this.#gate.leave(ip);
    };
  }

  #scheduleHandshake(
    socket: HandleSocket,
    { ip, first, isOutbound }: Readonly<{ ip: string; first: Buffer; isOutbound: boolean }>,
    onSecure: () => void,
  ): void {
    const start = (): void => {
      if (socket.destroyed) return;
      socket.divertTo = null;
      this.#options.peers.onProgress();
      const [server, certificates] = this.#currentTls(isOutbound);
      const handshake = { first, certificates, resumptionName: null, isAcmeChallenge: false };
      // The `close` listener retains this scope, and the bytes would pin a slab of Node's buffer pool.
      first = NO_BYTES;
      socket.secure(server, handshake, onSecure);
    };
    // An edge sends nothing more until it has received the response to its ClientHello.
    socket.divertTo = () => socket.destroy();
    socket.on("end", () => socket.destroy());
    socket.on("close", () => this.#pacer.cancel(ip, start));
    this.#pacer.schedule(ip, start);
  }

  #currentTls(isOutbound: boolean): [TlsServer, TlsCertificate[]] {
    const { peers, sockets } = this.#options;
    const cache = isOutbound ? this.#outboundTlsByTrust : this.#tlsByTrust;
    return cache.getOrInsertComputed(peers.tls.current.trust as TlsTrust, (trust) => [
      sockets.createTlsServer({
        minVersion: "TLSv1.3",
        speaksHttp2: true,
        clientAuthorities: Buffer.from(trust.authorities),
        // A restricted host's certificate chains to nothing, so only `admit` can verify it.
        acceptsAnyClient: isOutbound,
      }),
      [trust.certificate as TlsCertificate],
    ]);
  }

  #admitOutbound(socket: HandleSocket, ip: string): boolean {
    const { peers, onOutbound, connectionsMax } = this.#options;
    const peer = peers.admit(socket, socket.peerCertificate()?.der);
    if (peer?.role !== "restricted" || socket.alpnProtocol !== "h2" || onOutbound === undefined)
      this.#logRejection(ip, "outbound-only host");
    // The other half is reserved for this edge's own services.
    else if (this.#outboundCount >= connectionsMax / 2) this.#reportFull("outbound-only hosts");
    else {
      this.#gate.credit(ip, peer.name);
      this.#outboundCount += 1;
      socket.on("close", () => (this.#outboundCount -= 1));
      this.#countAuthenticated(socket);
      this.#leaveBySocket.delete(socket);
      socket.requireCloseNotify();
      onOutbound(socket, peer, ip);
      return true;
    }
    this.#countFailure();
    socket.destroy();
    return false;
  }

  #logRejection(ip: string, role: string): void {
    const times = this.#rejections.count(performance.now());
    const text = `the relay rejected ${ip}, whose certificate is not that of a current ${role}`;
    if (times > 0) this.#options.log.warn?.("relay-rejected", text, { times });
  }

  #authenticate(socket: HandleSocket, ip: string): boolean {
    const { peers, connectionsMax } = this.#options;
    const peer = peers.admit(socket, socket.peerCertificate()?.der);
    if (peer?.role !== "edge") {
      this.#logRejection(ip, "edge");
      return this.#rejectConnection(socket, "RELAY_REJECTED");
    }
    if (this.#authenticated >= connectionsMax)
      return this.#rejectConnection(socket, this.#reportFull("all apps"));
    if (this.#ipByEdge.size >= EDGES_MAX) this.#ipByEdge.clear();
    this.#ipByEdge.set(peer.name, ip);
    this.#countAuthenticated(socket);
    socket.requireCloseNotify();
    if (socket.alpnProtocol === "h2") this.#serveSession(socket, peer);
    else this.#serveOneRequest(socket);
    return true;
  }

  #serveSession(socket: HandleSocket, peer: SessionPeer, outer?: HostSession): HostSession {
    const { peers, connectionsMax } = this.#options;
    const session = new HostSession({
      layer: outer && "inner",
      scheduler: outer?.scheduler,
      socket,
      peer,
      share: this.share,
      onread: this.onread,
      onRequest: (request) => {
        peers.onProgress();
        if (this.#authenticated >= connectionsMax)
          return this.#reject(request, this.#reportFull("all apps"));
        this.#countAuthenticated(request.socket);
        this.#serve(request);
      },
    });
    this.#track(socket, (isStopping) => session.leave(isStopping));
    socket.divertTo = (bytes) => session.receive(bytes, bytes.length);
    return session;
  }

  /** Serves a probe of `patina relay check` or `patina explain`. */
  #serveOneRequest(socket: HandleSocket): void {
    this.#send(socket, "OK");
    readFirstBytes(socket, {
      limitMs: SETUP_MS,
      read: readRequest,
      first: NO_BYTES,
      refused: () => undefined,
      done: ({ text }) => {
        socket.divertTo = () => socket.destroy();
        socket.on("end", () => socket.destroy());
        this.#serve({
          socket,
          text,
          accept: () => this.#send(socket, "OK"),
          reject: (status) => {
            this.#send(socket, status);
            socket.end();
          },
        });
      },
    });
  }

  #serve(request: ServiceRequest): void {
    this.#track(request.socket, () => undefined);
    this.services.find(request.text, (service) => {
      if (!request.socket.destroyed) this.#open(request, service);
    });
  }

  #open(request: ServiceRequest, service: NamedService | undefined): void {
    const { sockets, resolve, connectionsMax, metrics } = this.#options;
    if (service === undefined) return this.#reject(request, "RELAY_NOT_PUBLISHED");
    const place = resolve(service);
    if (place === null) return this.#reject(request, "RELAY_FORBIDDEN");
    const { appId } = service;
    // An app may have only as many connections as remain free, so it always leaves some for the others.
    if ((this.#countByApp.get(appId) ?? 0) > connectionsMax - this.#authenticated)
      return this.#reject(request, this.#reportFull(`the app ${appId}`, appId));
    this.#count(request.socket, appId);
    void new SocketPipe(request.socket, {
      sockets,
      place,
      onConnect: () => {
        metrics.counter("patina_relay_opened_total").add();
        this.#options.onCount?.();
        request.accept(appId);
      },
      onFailure: (code) =>
        this.#reject(request, STATUSES.find((one) => one === code) ?? "EHOSTUNREACH"),
    });
  }

  #countAuthenticated(socket: HandleSocket): void {
    const gauge = this.#options.metrics.gauge("patina_relay_connections");
    gauge.set((this.#authenticated += 1));
    socket.on("close", () => gauge.set((this.#authenticated -= 1)));
  }

  /** Counts a connection towards its app until it closes. */
  #count(socket: HandleSocket, appId: string): void {
    this.#appBySocket.set(socket, appId);
    this.#countByApp.set(appId, (this.#countByApp.get(appId) ?? 0) + 1);
    socket.on("close", () => {
      this.#appBySocket.delete(socket);
      const count = (this.#countByApp.get(appId) ?? 0) - 1;
      if (count === 0) this.#countByApp.delete(appId);
      else this.#countByApp.set(appId, count);
    });
  }

  #reportFull(subject: string, app?: string): "RELAY_FULL" {
    const { log, connectionsMax } = this.#options;
    const text = `the relay rejects new connections for ${subject}; ${this.#authenticated} of ${connectionsMax} are in use`;
    setCondition(log, app === undefined ? "relay-full" : "relay-share-full", text, { app });
    return "RELAY_FULL";
  }

  #countFailure(): void {
    this.#options.metrics.counter("patina_relay_failures_total").add();
    this.#options.onCount?.();
  }

  #reject(request: ServiceRequest, status: Status): void {
    this.#countFailure();
    request.reject(status);
  }

  /** Discards the peer's bytes until it closes the connection, or until the setup times out. */
  #rejectConnection(socket: HandleSocket, status: "RELAY_REJECTED" | "RELAY_FULL"): false {
    this.#countFailure();
    if (socket.alpnProtocol === "h2") socket.write(encodeRejection(status));
    else this.#send(socket, status);
    socket.end();
    return false;
  }

  #send(socket: HandleSocket, status: Status): void {
    socket.write(Buffer.alloc(REPLY_BYTES).fill(STATUSES.indexOf(status), 0, 1));
  }
}

/** These limits apply to unknown addresses. They still admit the first burst from an edge after a restart. */
const GATE_LIMITS = { open: { total: 2_048, perIp: 512 }, perSecond: { total: 1_024, perIp: 512 } };
const HANDSHAKES_MAX = 8_192;
const EDGES_MAX = 1_024;
const LOGGED_APPS_MAX = 20;
const SETUP_MS = 5_000;
