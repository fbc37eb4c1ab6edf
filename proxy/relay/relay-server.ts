/** The host's end of relay connections. It authenticates edges, and connects each connection to one service. */
import { randomBytes } from "node:crypto";
import { setCondition } from "#base/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { Place } from "../../routing/types.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { ConnectionGate } from "../sockets/core/connection-gate.ts";
import { NO_BYTES, readFirstBytes } from "../sockets/first-bytes.ts";
import { HandleSocket } from "../sockets/handle-socket.ts";
import { ReadBuffers } from "../sockets/read-buffers.ts";
import type {
  ReadInto,
  SocketHandle,
  Sockets,
  TlsCertificate,
  TlsServer,
  TlsTrust,
} from "../sockets/types.ts";
import { readClientHello } from "../tls/core/client-hello.ts";
import { HandshakePacer } from "./handshake-pacer.ts";
import {
  type NamedService,
  readRequest,
  RELAY_SERVER_NAME,
  REPLY_BYTES,
  type Status,
  STATUSES,
} from "./protocol.ts";
import { PublishedServices } from "./published-services.ts";
import type { RelayPeers } from "./relay-peers.ts";
import { SocketPipe } from "./socket-pipe.ts";

export interface RelayServerOptions {
  readonly sockets: Sockets;
  readonly peers: RelayPeers;
  /** Returns the place to connect to for a published service, or null if a guard forbids it. */
  readonly resolve: (place: Place) => Place | null;
  /** Maximum number of authenticated connections. */
  readonly connectionsMax: number;
  /** Receives each connection of another protocol, with the bytes that have been read from it. */
  readonly onOther: (socket: HandleSocket, first: Buffer) => void;
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

export class RelayServer {
  readonly services = new PublishedServices();
  readonly #options: RelayServerOptions;
  readonly #instance = randomBytes(REPLY_BYTES - 1);
  readonly #gate = new ConnectionGate(GATE_LIMITS);
  readonly #pacer = new HandshakePacer();
  /** The last address of each edge. It bypasses the gate, so that a flood cannot lock the edges out. */
  readonly #ipByEdge = new Map<string, string>();
  /** The connections that carry no service, which a drain closes immediately. */
  readonly #unused = new Set<HandleSocket>();
  readonly #greeted = new WeakSet<HandleSocket>();
  readonly #serving = new Set<HandleSocket>();
  readonly #countByApp = new Map<string, number>();
  readonly #tlsByTrust = new WeakMap<TlsTrust, [TlsServer, TlsCertificate[]]>();
  readonly #rejections = new Repeats();
  readonly #onread: ReadInto;
  #handshakes = 0;
  #authenticated = 0;

  constructor(options: RelayServerOptions) {
    this.#options = options;
    const { shared } = new ReadBuffers();
    this.#onread = { buffer: () => shared, callback: () => true };
  }

  accept(handle: SocketHandle): void {
    const socket = new HandleSocket(handle, this.#onread);
    const ip = clientAddress(socket.remoteAddress ?? "");
    const finishSetup = this.#beginSetup(socket, ip);
    if (finishSetup === null) return socket.destroy();
    this.#unused.add(socket);
    socket.on("close", () => {
      this.#options.peers.onProgress();
      finishSetup();
      this.#unused.delete(socket);
    });
    readFirstBytes(socket, {
      limitMs: SETUP_MS,
      read: readClientHello,
      first: NO_BYTES,
      refused: () => undefined,
      done: ({ name }, first) => {
        if (name !== RELAY_SERVER_NAME) {
          finishSetup();
          return this.#options.onOther(socket, first);
        }
        this.#scheduleHandshake(socket, { ip, first }, () => {
          if (this.#authenticate(socket, ip)) finishSetup();
        });
      },
    });
  }

  /**
   * Closes the spare connections, upon which each edge closes its other connections as soon as they are
   * idle, and with `isStopping` also its WebSockets. Resolves when the current connections have closed.
   */
  async drain(deadlineMs: number, { isStopping = true } = {}): Promise<void> {
    for (const socket of this.#unused) {
      if (isStopping && this.#greeted.has(socket))
        this.#send(socket, "RELAY_CLOSED", () => socket.destroy());
      else socket.destroy();
    }
    const serving = [...this.#serving];
    const timer = setTimeout(() => {
      const text =
        "the relay has reset the connections that were still open at the end of its drain; proxy.drain_timeout_ms sets that limit";
      const connectionsByApp = Object.fromEntries(this.#countByApp.entries().take(LOGGED_APPS_MAX));
      this.#options.log.warn?.("relay-drain-timeout", text, { connectionsByApp });
      for (const socket of serving) if (!socket.destroyed) socket.resetAndDestroy();
    }, deadlineMs);
    await Promise.all(
      serving.map((socket) => new Promise<void>((resolve) => socket.on("close", () => resolve()))),
    );
    clearTimeout(timer);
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
    { ip, first }: { readonly ip: string; readonly first: Buffer },
    onSecure: () => void,
  ): void {
    const start = (): void => {
      if (socket.destroyed) return;
      socket.divertTo = null;
      this.#options.peers.onProgress();
      const [server, certificates] = this.#currentTls();
      const handshake = { first, certificates, resumptionScope: "", isAcmeChallenge: false };
      socket.secure(server, handshake, onSecure);
    };
    // An edge sends nothing more until it has received the response to its ClientHello.
    socket.divertTo = () => socket.destroy();
    socket.on("end", () => socket.destroy());
    socket.on("close", () => this.#pacer.cancel(ip, start));
    this.#pacer.schedule(ip, start);
  }

  #currentTls(): [TlsServer, TlsCertificate[]] {
    const { peers, sockets } = this.#options;
    return this.#tlsByTrust.getOrInsertComputed(peers.tls.current.trust as TlsTrust, (trust) => [
      sockets.createTlsServer({
        minVersion: "TLSv1.3",
        speaksHttp2: false,
        alpn: "none",
        clientAuthorities: Buffer.from(trust.authorities),
      }),
      [trust.certificate as TlsCertificate],
    ]);
  }

  #authenticate(socket: HandleSocket, ip: string): boolean {
    const { peers, log, metrics, connectionsMax } = this.#options;
    const peer = peers.admit(socket, socket.peerCertificate()?.der);
    if (peer?.role !== "edge") {
      const times = this.#rejections.count(performance.now());
      const text = `the relay rejected ${ip}, whose certificate is not that of a current edge`;
      if (times > 0) log.warn?.("relay-rejected", text, { times });
      return this.#reject(socket, "RELAY_REJECTED");
    }
    if (this.#authenticated >= connectionsMax) return this.#rejectAsFull(socket, "all apps");
    if (this.#ipByEdge.size >= EDGES_MAX) this.#ipByEdge.clear();
    this.#ipByEdge.set(peer.name, ip);
    const gauge = metrics.gauge("patina_relay_connections");
    gauge.set((this.#authenticated += 1));
    socket.on("close", () => gauge.set((this.#authenticated -= 1)));
    socket.requireCloseNotify();
    this.#greeted.add(socket);
    this.#send(socket, "OK");
    readFirstBytes(socket, {
      limitMs: Math.min(SPARE_MS, peer.expiresAtMs - Date.now()),
      read: readRequest,
      first: NO_BYTES,
      refused: () => undefined,
      done: ({ text }) => {
        socket.divertTo = () => socket.destroy();
        socket.on("end", () => socket.destroy());
        this.services.find(text, (service) => socket.destroyed || this.#open(socket, service));
      },
    });
    return true;
  }

  #open(socket: HandleSocket, service: NamedService | undefined): boolean {
    const { sockets, resolve, connectionsMax, metrics } = this.#options;
    if (service === undefined) return this.#reject(socket, "RELAY_NOT_PUBLISHED");
    const place = resolve(service);
    if (place === null) return this.#reject(socket, "RELAY_FORBIDDEN");
    const { appId } = service;
    // An app may have only as many connections as remain free, so it always leaves some for the others.
    if ((this.#countByApp.get(appId) ?? 0) > connectionsMax - this.#authenticated)
      return this.#rejectAsFull(socket, `the app ${appId}`);
    this.#unused.delete(socket);
    this.#serving.add(socket);
    this.#count(appId, 1);
    socket.on("close", () => {
      this.#count(appId, -1);
      this.#serving.delete(socket);
    });
    void new SocketPipe(socket, {
      sockets,
      place,
      onConnect: () => {
        metrics.counter("patina_relay_opened_total").add();
        this.#send(socket, "OK");
      },
      onFailure: (code) =>
        this.#reject(socket, STATUSES.find((one) => one === code) ?? "EHOSTUNREACH"),
    });
    return true;
  }

  #count(appId: string, change: number): void {
    const count = (this.#countByApp.get(appId) ?? 0) + change;
    if (count === 0) this.#countByApp.delete(appId);
    else this.#countByApp.set(appId, count);
  }

  #rejectAsFull(socket: HandleSocket, subject: string): false {
    const { log, connectionsMax } = this.#options;
    const text = `the relay rejects new connections for ${subject}; ${this.#authenticated} of ${connectionsMax} are in use`;
    setCondition(log, "relay-full", text);
    return this.#reject(socket, "RELAY_FULL");
  }

  #reject(socket: HandleSocket, status: Status): false {
    this.#options.metrics.counter("patina_relay_failures_total").add();
    this.#send(socket, status);
    socket.end();
    return false;
  }

  #send(socket: HandleSocket, status: Status, whenWritten?: () => void): void {
    socket.write(Buffer.of(STATUSES.indexOf(status), ...this.#instance), whenWritten);
  }
}

/** These limits apply to unknown addresses. They still admit the first burst from an edge after a restart. */
const GATE_LIMITS = { open: { total: 2_048, perIp: 512 }, perSecond: { total: 1_024, perIp: 512 } };
const HANDSHAKES_MAX = 8_192;
const EDGES_MAX = 1_024;
const LOGGED_APPS_MAX = 20;
const SETUP_MS = 5_000;
/** Lifetime of an unused connection. Its end makes the edge replace its pool, which verifies both ends again. */
const SPARE_MS = 3_600_000;
