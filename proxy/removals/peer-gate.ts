/**
 * Applies a host policy to the gateway or relay connections of one thread, and closes the open connections of
 * a host that is removed or superseded. After its construction, it never blocks on a file.
 *
 * Only a replica's thread can recognize a superseded host. After a move, it checks every certificate that this
 * thread has seen, which usually includes the old disk's. A handshake does not wait for that thread, so the first
 * connection with any other superseded certificate is accepted and then closed.
 */
import { X509Certificate } from "node:crypto";
import { LruCache } from "#base/lru-cache.ts";
import { ThreadBus } from "../threads/thread-bus.ts";
import {
  checkHost,
  type Host,
  type HostPolicy,
  type IdentifiedHost,
  identifyHost,
  type Revocations,
} from "../tls/host-verifier.ts";
import type { PeerCheck, PeerConnection } from "../tls/peer-check.ts";
import { PEER_SEEN, PEER_SUPERSEDED, PEERS_WANTED } from "./peer-topics.ts";
import { RemovalStore } from "./removal-store.ts";

interface KnownCertificate {
  readonly der: Uint8Array;
  readonly identified: ReturnType<typeof identifyHost>;
  reportedAtMs: number;
}

export class PeerGate {
  readonly #policy: HostPolicy;
  readonly #removals: RemovalStore;
  readonly #bus: ThreadBus;
  readonly #peerByConnection = new Map<PeerConnection, { host: IdentifiedHost; der: Uint8Array }>();
  readonly #superseded = new LruCache<string, true>(PEERS_MAX);
  readonly #revocations: Revocations = {
    isRemoved: (pin) => this.#removals.wasRemoved(pin),
    isSuperseded: ({ fingerprint256 }) => this.#superseded.get(fingerprint256) === true,
  };
  #authorities: readonly X509Certificate[] = [];
  #known = new LruCache<string, KnownCertificate>(PEERS_MAX);

  constructor(
    policy: HostPolicy,
    stateFolder: string,
    config: ConstructorParameters<typeof ThreadBus>[0],
  ) {
    this.#policy = policy;
    this.#removals = new RemovalStore(stateFolder);
    this.#removals.watch(
      config,
      () => this.#closeIf(({ pin }) => this.#removals.wasRemoved(pin)),
      () => this.#peerByConnection.size === 0,
    );
    this.#bus = new ThreadBus(config);
    this.#bus.subscribe(PEER_SUPERSEDED, (superseded) => {
      this.#superseded.set(superseded, true);
      this.#closeIf(({ certificate }) => certificate.fingerprint256 === superseded);
    });
    this.#bus.subscribe(PEERS_WANTED, () => {
      const seen = new Set(this.#peerByConnection.values().map(({ der }) => der));
      for (const { der, identified } of this.#known.values()) if (identified.ok) seen.add(der);
      for (const der of seen) this.#bus.publish(PEER_SEEN, der);
    });
  }

  /** Sets the trusted CAs, for a policy that does not leave the issuer to the TLS library. */
  setAuthorities(authorities: readonly X509Certificate[]): void {
    this.#authorities = authorities;
    this.#known = new LruCache(PEERS_MAX);
  }

  /** Returns the host with this DER certificate, or null if the caller must close the connection. */
  admit(connection: PeerConnection, der: Uint8Array | undefined): Host | null {
    if (der === undefined) return null;
    const known = this.#known.obtain(Buffer.from(der).toString("latin1"), () => ({
      der: Uint8Array.from(der),
      identified: identifyHost(new X509Certificate(der), this.#policy, this.#authorities),
      reportedAtMs: -Infinity,
    }));
    if (!known.identified.ok) return null;
    const host = known.identified.value;
    if (!checkHost(host, this.#policy, this.#revocations, Date.now()).ok) return null;
    const nowMs = performance.now();
    if (nowMs - known.reportedAtMs > REPORT_MS) {
      known.reportedAtMs = nowMs;
      this.#bus.publish(PEER_SEEN, der);
    }
    this.#peerByConnection.set(connection, { host, der: known.der });
    connection.on("close", () => this.#peerByConnection.delete(connection));
    return host;
  }

  /** Like `admit`, for a caller that does not need the host. */
  readonly check: PeerCheck = (connection, der) => this.admit(connection, der) !== null;

  /** Closes the connections whose peer presented a certificate that has expired since. */
  closeExpired(): void {
    const nowMs = Date.now();
    this.#closeIf(({ expiresAtMs }) => nowMs > expiresAtMs);
  }

  close(): void {
    this.#removals.close();
    this.#bus.close();
  }

  #closeIf(isRejected: (host: IdentifiedHost) => boolean): void {
    for (const [connection, { host }] of this.#peerByConnection)
      if (isRejected(host)) connection.destroy();
  }
}

const PEERS_MAX = 4_096;
/** Minimum interval between checks of whether a peer has a successor. */
const REPORT_MS = 10_000;
