/** Accepts the TLS connections of restricted hosts, and the queries of hosts that have just joined. */
import type { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { createSecureContext, type SecureContext, TLSSocket } from "node:tls";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import { ConnectionGate } from "#proxy/sockets/core/connection-gate.ts";
import { UPLINK_PROTOCOL } from "../messages.ts";
import { QUERY_PROTOCOL } from "../queries.ts";
import type { RelayEntrance } from "./relay-entrance.ts";

export interface ListenerOptions {
  readonly address: { readonly host: string; readonly port: number };
  readonly files: Readonly<Record<"cert_file" | "key_file" | "ca_file", string>>;
  readonly log: Logger;
  /** Replaces `address` if the relay has the port. */
  readonly entrance?: RelayEntrance | undefined;
  /** Returns the name of the restricted host at the other end, or null for any other client. */
  readonly identify: (socket: TLSSocket) => string | null;
  /** Receives each connection after its handshake. Call `keep` to exempt it from the setup timeout. */
  readonly onConnection: (socket: TLSSocket, keep: () => void) => void;
}

export class UplinkListener {
  readonly #options: ListenerOptions;
  readonly #server = createServer({ noDelay: true }, (socket) => {
    const { entrance } = this.#options;
    if (entrance === undefined) this.#accept(socket, socket.remoteAddress);
    else entrance.readHeader(socket, (ip) => this.#accept(socket, ip));
  });
  readonly #gate = new ConnectionGate(GATE_LIMITS);
  readonly #sockets = new Set<Socket>();
  readonly #failures = new Repeats();
  #files: { context: SecureContext; authorities: X509Certificate[]; readMs: number } | null = null;
  #retry: NodeJS.Timeout | undefined;

  /** Starts listening. A port that is in use is retried, because the member's other work does not need it. */
  constructor(options: ListenerOptions) {
    this.#options = options;
    const listen = (): unknown =>
      this.#server.listen(options.entrance ? { path: options.entrance.path } : options.address);
    this.#server.on("error", (error) => {
      this.#logFailure(error);
      if (!this.#server.listening) this.#retry = setTimeout(listen, RETRY_MS);
    });
    listen();
  }

  /** The CAs in this member's `ca_file`. */
  get authorities(): readonly X509Certificate[] {
    return this.#readFiles()?.authorities ?? [];
  }

  close(): void {
    clearTimeout(this.#retry);
    this.#server.close();
    this.#options.entrance?.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #accept(tcp: Socket, ip: string | undefined): void {
    const files = this.#server.listening ? this.#readFiles() : null;
    if (ip === undefined || files === null || !this.#gate.enter(ip, performance.now()))
      return void tcp.destroy();
    const socket = new TLSSocket(tcp, {
      isServer: true,
      secureContext: files.context,
      ALPNProtocols: [UPLINK_PROTOCOL, QUERY_PROTOCOL],
      // A restricted host's certificate chains to no CA. The `Carrier` verifies it.
      requestCert: true,
      rejectUnauthorized: false,
    });
    // A connection from the relay arrives on a Unix socket, which has no address.
    Object.defineProperty(socket, "remoteAddress", { value: ip });
    let timer: NodeJS.Timeout | null = setTimeout(() => socket.destroy(), SETUP_MS);
    const finishSetup = (): void => {
      if (timer === null) return;
      clearTimeout(timer);
      timer = null;
      this.#gate.leave(ip);
    };
    this.#sockets.add(socket);
    socket.on("error", (error) => {
      this.#options.log.debug?.("uplink-connection-failed", `${ip}: ${errorText(error)}`);
      socket.destroy();
    });
    socket.on("close", () => {
      finishSetup();
      this.#sockets.delete(socket);
    });
    socket.once("secure", () => {
      const host = this.#options.identify(socket);
      if (host !== null) this.#gate.credit(ip, host);
      this.#options.onConnection(socket, finishSetup);
    });
  }

  /** Rereads the files at intervals, because renewal replaces them. A failure keeps the previous ones. */
  #readFiles() {
    const readMs = performance.now();
    if (this.#files !== null && readMs - this.#files.readMs < REREAD_MS) return this.#files;
    const { cert_file, key_file, ca_file } = this.#options.files;
    try {
      const pems = { cert: readFileSync(cert_file), key: readFileSync(key_file) };
      const context = createSecureContext({ ...pems, minVersion: "TLSv1.3" });
      this.#files = { context, authorities: certificatesIn(ca_file), readMs };
    } catch (error) {
      this.#logFailure(error);
      this.#files &&= { ...this.#files, readMs };
    }
    return this.#files;
  }

  #logFailure(error: unknown): void {
    const times = this.#failures.count(performance.now());
    const text =
      `restricted hosts may be unable to connect to this member: ${errorText(error)};` +
      " to stop listening for them, set restricted_hosts.accept to false";
    if (times > 0) this.#options.log.warn?.("uplink-not-accepting", text, { times });
  }
}

/** A handshake takes a few milliseconds of CPU, so one address can use about 3% of a core. */
const GATE_LIMITS = { open: { total: 256, perIp: 16 }, perSecond: { total: 100, perIp: 10 } };
/** Time for the handshake and the host's hello. */
const SETUP_MS = 5_000;
const RETRY_MS = 2_000;
const REREAD_MS = 5_000;
