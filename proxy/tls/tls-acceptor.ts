/**
 * Performs the TLS handshake on accepted sockets. It reads the server name (SNI) from the ClientHello
 * and selects a certificate file that matches it, or else a stored certificate, or else the first file.
 * Every few seconds, it checks the files for changes and derives the current session ticket keys.
 *
 * It does not bind a port. A listener passes it sockets and is called back after each successful
 * handshake.
 */
import { randomBytes, hkdfSync } from "node:crypto";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { Repeats } from "#base/repeats.ts";
import { ExpiryLog, mostUrgent, renewByMs } from "#model/conditions/expiry-log.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { LruCache } from "#base/lru-cache.ts";
import type { CaBundle, ClientTls } from "../sockets/core/client-tls.ts";
import type { HandleSocket } from "../sockets/handle-socket.ts";
import type {
  NativeHandshake,
  Sockets,
  TcpAlpn,
  TlsCertificate,
  TlsHandshake,
  TlsServer,
} from "../sockets/types.ts";
import type { ClientAuthorities } from "./client-authorities.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { readClientHello } from "./core/client-hello.ts";
import { readFirstBytes } from "../sockets/first-bytes.ts";
import { GrowingBuffer } from "../sockets/growing-buffer.ts";
import { andThen, type Pending } from "./pending.ts";
import { plainName } from "./core/server-names.ts";
import type { LoadedCertificate, TlsCertificates } from "./tls-certificates.ts";

/** The certificates for one server name. See `TlsHandshake.certificates`. */
export type Certificates = readonly TlsCertificate[];

/** Supplies the certificates that are not files. Names are normalized, and promises never reject. */
export interface StoredCertificateSource {
  /** Returns the certificates for a server name. A promise suspends only this handshake. */
  find(name: string): Certificates | null | Promise<Certificates | null>;
  /** Returns the certificate for a TLS-ALPN-01 challenge, or null if none is in progress. */
  challengeFor(name: string): Promise<TlsCertificate | null>;
  /**
   * Returns whether a name certainly has no certificate, and `app` has published it with `tls: off`. `hostname`
   * is the published hostname or pattern that matches the name.
   */
  isTlsOff?(name: string, hostname: string, app: string): Pending<boolean>;
}

/** Decides how a connection continues after its ClientHello. */
export type Diversion =
  /** Completes the handshake. Without `alpn`, the protocol is HTTP. */
  | {
      readonly kind: "terminate";
      readonly alpn?: TcpAlpn;
      /** Requests a client certificate from these CAs. `onSecure` must check the result. Only for HTTP. */
      readonly clientCas?: CaBundle | null;
      readonly onSecure: (tls: Omit<ClientTls, "serverName">) => void;
    }
  /** Leaves the socket to the caller, without a handshake. */
  | { readonly kind: "taken"; readonly take: () => void }
  | { readonly kind: "reject" };

/** Receives TLS events for the metrics and the watchdog. */
export interface TlsObserver {
  /** Called after the server has processed a message of an unfinished handshake, which can need a signature. */
  readonly handshakeStep?: () => void;
  handshakeDone(isResumed: boolean): void;
  handshakeFailed(): void;
  reloadFailed(): void;
  /** Reports the earliest expiry and the earliest alert time of any certificate, in Unix milliseconds. */
  expiryKnown(expiresAtMs: number, alertAtMs: number): void;
}

export interface TlsAcceptorOptions {
  readonly certificates: TlsCertificates;
  readonly stored?: StoredCertificateSource | undefined;
  /** Called with a server name that no certificate matches. */
  readonly onUnmatched?: ((name: string) => void) | undefined;
  /** The name of the stored certificate for clients whose server name matches no other. */
  readonly defaultName?: string | undefined;
  /** Returns the address that a client has dialed if NAT has changed it to `localAddress`, where that is known. */
  readonly publicAddressOf?: ((localAddress: string) => string | undefined) | undefined;
  readonly minVersion: "TLSv1.2" | "TLSv1.3";
  /** Whether clients are offered HTTP/2. Default true. */
  readonly speaksHttp2?: boolean;
  /**
   * CAs that must have issued a client's certificate. If absent, no client certificate is
   * requested.
   */
  readonly clientAuthorities?: ClientAuthorities | undefined;
  /** Handshake timeout in milliseconds. */
  readonly handshakeMs: number;
  /**
   * Returns the secrets that ticket keys are derived from. Listeners that share one resume each other's
   * TLS 1.3 sessions. The default is a random secret. Sessions never resume with `clientAuthorities`.
   */
  readonly ticketSecrets?: (() => readonly Uint8Array[]) | undefined;
  /** Reloads the source of `ticketSecrets`. */
  readonly refreshTicketSecrets?: () => Promise<void>;
  readonly observer: TlsObserver;
  readonly log: Logger;
  readonly sockets: Sockets;
}

/** Upgrades sockets to TLS. Call `close` when it is no longer needed. */
export class TlsAcceptor {
  readonly #options: TlsAcceptorOptions;
  readonly #randomSecrets = [randomBytes(SECRET_BYTES)];
  readonly #timer: NodeJS.Timeout;
  readonly #expiries: ExpiryLog;
  readonly #parseFailures = new Repeats();
  #server: TlsServer;
  readonly #tcpServers = new Map<TcpAlpn, TlsServer>();
  readonly #serverByClientCas = new LruCache<string, TlsServer>(CA_BUNDLES_MAX);

  constructor(options: TlsAcceptorOptions) {
    this.#options = options;
    this.#expiries = new ExpiryLog(options.log, "clients reject an expired certificate");
    this.#server = this.#createServer();
    this.#rotateTicketKeys();
    this.#warn(options.certificates.all);
    this.#checkExpiry();
    this.#timer = setInterval(() => {
      // Ticket keys rotate even while a stalled disk delays the check of the files.
      this.#rotateTicketKeys();
      void this.refresh();
    }, REFRESH_MS);
    this.#timer.unref();
  }

  /**
   * Starts the handshake on a socket, given the bytes already read from it. `divert` receives the server
   * name and all bytes so far. The socket is closed if the handshake fails.
   */
  accept(
    socket: HandleSocket,
    first: Buffer,
    divert: (hello: { readonly name: string | null; readonly bytes: Buffer }) => Diversion,
  ): void {
    const { handshakeMs, observer } = this.#options;
    const timer = setTimeout(() => socket.destroy(), handshakeMs);
    let isDone = false;
    let isTls13 = false;
    let termination: Extract<Diversion, { kind: "terminate" }>;
    socket.on("close", () => {
      clearTimeout(timer);
      if (!isDone) observer.handshakeFailed();
    });
    const start = (handshake: TlsHandshake | null, read: Buffer): void => {
      if (handshake === null) return rejectName(socket);
      const { alpn, clientCas = null } = handshake.isAcmeChallenge ? {} : termination;
      // A resumed session proves only that the client held a certificate at some earlier time.
      // A TLS 1.2 ticket travels unencrypted and contains the session's secret, so the ticket key would
      // decrypt recorded traffic. A resumed TLS 1.3 session has a new key exchange, and no early data.
      const resumptionName = clientCas === null && isTls13 ? handshake.resumptionName : null;
      try {
        const server = clientCas === null ? this.#serverFor(alpn) : this.#serverTrusting(clientCas);
        const settings = { ...handshake, resumptionName, onStep: observer.handshakeStep };
        socket.secure(server, { ...settings, first: read }, (isResumed) => {
          isDone = true;
          observer.handshakeDone(isResumed);
          // A challenge carries no data. The timer still closes it if the CA does not.
          if (handshake.isAcmeChallenge) return endChallenge(socket);
          clearTimeout(timer);
          const certificate = clientCas === null ? null : socket.peerCertificate();
          termination.onSecure({ requestedCas: clientCas, certificate });
        });
      } catch (error) {
        socket.destroy();
        this.#reportUnparsable(error);
      }
    };
    readFirstBytes(socket, {
      limitMs: handshakeMs,
      read: readClientHello,
      first,
      done: ({ name, offersAcme, offersTls13 }, read) => {
        const diversion = divert({ name, bytes: read });
        if (diversion.kind === "reject") return rejectName(socket);
        if (diversion.kind === "taken") {
          isDone = true;
          clearTimeout(timer);
          return diversion.take();
        }
        termination = diversion;
        isTls13 = offersTls13;
        const handshake =
          offersAcme && name !== null
            ? this.#challengeFor(plainName(name))
            : this.handshakeFor(name, () => socket.placeOf("local")?.host ?? "");
        if (handshake instanceof Promise) void suspend(socket, { read, handshake }, start);
        else start(handshake, read);
      },
      // The `close` listener counts the failure.
      refused: () => undefined,
    });
  }

  /**
   * Selects the certificates for a server name, or returns null if there are none. Without SNI, only a
   * certificate for the address that the client has dialed can match.
   */
  handshakeFor(name: string | null, localAddress: () => string): Pending<TlsHandshake | null> {
    if (name !== null) return this.#handshakeForName(plainName(name));
    const address = clientAddress(localAddress());
    return andThen(this.#find(address), (own) => {
      const outside = own === null ? this.#options.publicAddressOf?.(address) : undefined;
      return this.#orDefault(outside === undefined ? own : this.#find(outside), "");
    });
  }

  /** Like `handshakeFor` with a server name, but does not report a name that has no certificate. */
  previewHandshake(name: string): Pending<TlsHandshake | null> {
    return this.#orDefault(this.#find(plainName(name)), "");
  }

  /** Prepares a QUIC handshake, as `accept` would for TCP. Returns null if that is not possible. */
  prepareQuic(handshake: TlsHandshake, clientCas: CaBundle | null): NativeHandshake | null {
    try {
      if (clientCas === null) return this.#server.prepare?.(handshake) ?? null;
      const server = this.#serverTrusting(clientCas);
      return server.prepare?.({ ...handshake, resumptionName: null }) ?? null;
    } catch (error) {
      this.#reportUnparsable(error);
      return null;
    }
  }

  get observer(): TlsObserver {
    return this.#options.observer;
  }

  /** Reloads certificate files that have changed. A timer calls this periodically. */
  readonly refresh = serialTask(() => this.#reloadFiles());

  async #reloadFiles(): Promise<void> {
    const { certificates, log, observer, refreshTicketSecrets } = this.#options;
    const result = await certificates.refresh();
    if (result.kind === "changed") {
      const files = result.files.map(({ cert_file }) => cert_file);
      log.info?.("certificates-reloaded", files.join(", "));
      this.#warn(certificates.all.filter((one) => result.files.includes(one.files)));
      this.#expiries.reset();
      for (const file of files) clearCondition(log, "certificate-unreadable", file);
    } else if (result.kind === "failed") {
      raiseCondition(log, "certificate-unreadable", `${result.file}: ${result.reason}`, {
        file: result.file,
      });
      observer.reloadFailed();
      log.warn?.("certificate-unreadable", result.reason, { file: result.file });
    }
    this.#checkExpiry();
    await this.#refreshAuthorities();
    await refreshTicketSecrets?.();
    this.#rotateTicketKeys();
  }

  /** Stops checking the files. Established connections stay open. */
  close(): void {
    clearInterval(this.#timer);
  }

  async #refreshAuthorities(): Promise<void> {
    const { clientAuthorities, log, observer } = this.#options;
    if (clientAuthorities === undefined) return;
    const result = await clientAuthorities.refresh();
    if (result.kind === "changed") {
      this.#server = this.#createServer();
      this.#rotateTicketKeys();
      log.info?.("certificates-reloaded", clientAuthorities.file);
    } else if (result.kind === "failed") {
      observer.reloadFailed();
      log.warn?.("certificate-unreadable", result.reason, { file: result.file });
    }
  }

  /** Returns the server for HTTP, or the one for a TCP service's protocol, which is created on first use. */
  #serverFor(alpn: TcpAlpn | undefined): TlsServer {
    if (alpn === undefined) return this.#server;
    if (!this.#tcpServers.has(alpn)) {
      this.#tcpServers.set(alpn, this.#createServer(alpn));
      this.#rotateTicketKeys();
    }
    return this.#tcpServers.get(alpn) as TlsServer;
  }

  #serverTrusting({ pem }: CaBundle): TlsServer {
    const { sockets, minVersion, speaksHttp2 = true } = this.#options;
    return this.#serverByClientCas.obtain(pem, () => {
      const clientAuthorities = Buffer.from(pem);
      return sockets.createTlsServer({
        minVersion,
        speaksHttp2,
        clientAuthorities,
        acceptsAnyClient: true,
      });
    });
  }

  #createServer(alpn?: TcpAlpn): TlsServer {
    const { sockets, minVersion, clientAuthorities, speaksHttp2 = true } = this.#options;
    const authorities = clientAuthorities?.pem ?? null;
    return sockets.createTlsServer({
      minVersion,
      speaksHttp2,
      alpn,
      clientAuthorities: authorities,
    });
  }

  #rotateTicketKeys(): void {
    const secrets = this.#options.ticketSecrets?.() ?? this.#randomSecrets;
    const keys = deriveTicketKeys(secrets, Date.now());
    for (const server of [this.#server, ...this.#tcpServers.values()]) server.setTicketKeys(keys);
  }

  #handshakeForName(name: string): Pending<TlsHandshake | null> {
    return this.#orDefault(this.#find(name), name);
  }

  #find(name: string): Pending<Certificates | null> {
    const { certificates, stored } = this.#options;
    return certificates.choiceFor(name) ?? stored?.find(name) ?? null;
  }

  #orDefault(match: Pending<Certificates | null>, name: string): Pending<TlsHandshake | null> {
    const { stored, defaultName } = this.#options;
    const found = andThen(
      match,
      (own) => own ?? (defaultName === undefined ? null : stored?.find(defaultName)) ?? null,
    );
    return andThen(found, (loaded) => this.#handshakeWith(loaded, name));
  }

  #handshakeWith(found: Certificates | null, name: string): TlsHandshake | null {
    if (found === null && name !== "") this.#options.onUnmatched?.(name);
    const certificates = found ?? this.#options.certificates.fallback;
    if (certificates === null) return null;
    // A resumed session skips all certificate checks. It would let a ticket for one name stand in for
    // another, and would admit a client whose CA has been removed.
    const canResume = this.#options.clientAuthorities === undefined;
    const resumptionName = canResume ? name : null;
    return { certificates, resumptionName, isAcmeChallenge: false };
  }

  async #challengeFor(name: string): Promise<TlsHandshake | null> {
    const certificate = (await this.#options.stored?.challengeFor(name)) ?? null;
    if (certificate === null) return await this.#handshakeForName(name);
    return { certificates: [certificate], resumptionName: null, isAcmeChallenge: true };
  }

  #reportUnparsable(error: unknown): void {
    const times = this.#parseFailures.count(performance.now());
    const text = `a handshake failed because its certificate cannot be parsed: ${errorText(error)}`;
    if (times > 0) this.#options.log.warn?.("certificate-unusable", text, { times });
  }

  #warn(certificates: readonly LoadedCertificate[]): void {
    for (const { files, warnings } of certificates) {
      for (const warning of warnings) {
        this.#options.log.warn?.("certificate-refused-by-some", warning, { file: files.cert_file });
      }
    }
  }

  #checkExpiry(): void {
    const { certificates, observer } = this.#options;
    const { expiries } = certificates;
    if (expiries.length === 0) return;
    const firstMs = Math.min(...expiries.map(({ expiresAtMs }) => expiresAtMs));
    observer.expiryKnown(firstMs, Math.min(...expiries.map(renewByMs)));
    const urgent = mostUrgent(expiries, Date.now());
    if (urgent !== undefined) this.#expiries.check(urgent, Date.now());
  }
}

/** Buffers what the client sends until its certificate is known, and then calls `start`. */
async function suspend(
  socket: HandleSocket,
  { read, handshake }: { readonly read: Buffer; readonly handshake: Promise<TlsHandshake | null> },
  start: (handshake: TlsHandshake | null, read: Buffer) => void,
): Promise<void> {
  let held: GrowingBuffer | null = null;
  const all = (): Buffer => held?.bytes ?? read;
  socket.divertTo = (bytes) => {
    held = (held ?? new GrowingBuffer().append(read)).append(bytes);
    if (held.bytes.length > SUSPENDED_BYTES_MAX) socket.destroy();
  };
  socket.on("end", () => socket.destroy());
  const chosen = await handshake;
  socket.divertTo = null;
  socket.on("end", () => undefined);
  if (!socket.destroyed) start(chosen, all());
}

/** Sends the alert `unrecognized_name`, so that the client reports the cause (RFC 6066 section 3). */
function rejectName(socket: HandleSocket): void {
  socket.divertTo = () => undefined;
  socket.write(UNRECOGNIZED_NAME, () => socket.destroy());
}

function endChallenge(socket: HandleSocket): void {
  socket.divertTo = () => undefined;
  socket.end();
}

const UNRECOGNIZED_NAME = Uint8Array.of(21, 3, 3, 0, 2, 2, 112);
const SUSPENDED_BYTES_MAX = 32_768;
/** Maximum number of apps' CA bundles that stay parsed on each thread. */
const CA_BUNDLES_MAX = 256;
const SECRET_BYTES = 32;
/**
 * Interval between checks of the certificate files. Renewals happen days ahead, so a few seconds'
 * delay is harmless.
 */
const REFRESH_MS = 5_000;

/**
 * Derives the keys of TLS session tickets from secrets and the time, in the format of
 * `TlsServer.setTicketKeys`. Edges that share a secret therefore change to the same new key every
 * hour, without exchanging any message. New tickets use the first secret's key for the current
 * hour. Other secrets exist while the edge key is rotated.
 */
function deriveTicketKeys(secrets: readonly Uint8Array[], nowMs: number): Buffer {
  const period = Math.floor(nowMs / TICKET_PERIOD_MS);
  const keys = secrets.slice(0, TICKET_SECRETS_MAX).flatMap((secret) =>
    ACCEPTED_PERIODS.map((offset) => {
      const label = `patina session tickets ${period + offset}`;
      return Buffer.from(hkdfSync("sha256", secret, "", label, TICKET_KEY_BYTES));
    }),
  );
  return Buffer.concat(keys);
}

const TICKET_PERIOD_MS = 3_600_000;
/** Tickets are valid for two hours. The next period allows for an edge whose clock is ahead. */
const ACCEPTED_PERIODS = [0, -1, -2, 1];
const TICKET_SECRETS_MAX = 4;
const TICKET_KEY_BYTES = 48;
