/**
 * Watches the gossip certificates of a running replica. Changed files are used for new handshakes
 * without dropping connections. An approaching expiry is logged with increasing frequency.
 *
 * New files are used only if all of them are readable and consistent. Until then the previous ones
 * stay in use, so a renewal can safely write the files one at a time. To rotate the CA, put both CA
 * certificates in `ca_file`.
 */
import { certificatesAmong, readPemBlocks } from "#base/net/pem.ts";
import { ExpiryLog, type Expiring, listEarlyCertificate } from "#model/conditions/expiry-log.ts";
import { watchFiles, type FileWatch } from "#base/file-watch.ts";
import type { Logger } from "#base/logger.ts";
import { DAY_MS } from "#base/text/duration.ts";
import type { GossipConfig } from "../../config.ts";
import type { ActorId } from "../../types.ts";
import type { PlaintextMode } from "../quic/options.ts";
import type { TransportCertificates } from "./certificate-check.ts";
import { transportCertificates } from "./transport-certificates.ts";

interface CertificateWatchOptions {
  readonly gossip: GossipConfig;
  readonly log: Logger;
  /** Switches to the new certificates. Throws if they are unusable. */
  readonly reload: (certificates: TransportCertificates) => void;
  /** Called after a certificate outside its validity period is renewed, to rejoin the cluster. */
  readonly rejoin: () => unknown;
  /** Returns the wall-clock time in milliseconds. */
  readonly nowMs: () => number;
}

type WatchedFile = Expiring & { readonly notBeforeMs: number };

/** Watches the files in `gossip.tls`. Does nothing with `gossip.plaintext`. */
export class CertificateWatch {
  readonly #options: CertificateWatchOptions;
  readonly #files: readonly string[];
  readonly #actorId: ActorId | null;
  readonly #watch: FileWatch;
  readonly #expiries: ExpiryLog;
  #periods: readonly WatchedFile[];

  /** `current` holds the certificates that the transport was opened with. */
  constructor(options: CertificateWatchOptions, current: TransportCertificates) {
    this.#options = options;
    this.#expiries = new ExpiryLog(options.log, EXPIRED);
    this.#files = filesOf(options.gossip);
    this.#actorId = current.actorId ?? null;
    this.#watch = watchFiles(this.#files, () => this.#reload());
    this.#periods = expiriesOf(options.gossip, current);
  }

  /** The certificate or CA that expires first, or null if none is watched. */
  get first(): Expiring | null {
    return this.#periods[0] ?? null;
  }

  /** The earliest expiry, formatted for status output. Null if no certificate is watched. */
  get view(): { file: string; expiresAt: string; daysLeft: number; isExpired: boolean } | null {
    if (this.first === null) return null;
    const { file, expiresAtMs } = this.first;
    const leftMs = expiresAtMs - this.#options.nowMs();
    const daysLeft = Math.floor(leftMs / DAY_MS);
    return {
      file,
      expiresAt: new Date(expiresAtMs).toISOString(),
      daysLeft,
      isExpired: leftMs <= 0,
    };
  }

  /**
   * Reloads changed files and logs expiry warnings. Never throws, and is cheap if nothing changed.
   */
  check(): void {
    const { log, nowMs } = this.#options;
    const result = this.#watch.check();
    if (result.kind === "failed" && (result.isMissing || !result.isRepeated)) {
      log.warn?.("gossip-certificates-refused", result.reason);
    }
    if (this.first !== null) this.#expiries.check(this.first, nowMs());
    for (const { file, notBeforeMs } of this.#periods)
      listEarlyCertificate(log, file, notBeforeMs, nowMs());
  }

  #reload(): void {
    const { gossip, log, reload } = this.#options;
    const certificates = { ...transportCertificates(gossip), actorId: this.#actorId };
    const nowMs = this.#options.nowMs();
    const wasInvalid = this.#periods.some(
      (one) => nowMs < one.notBeforeMs || nowMs >= one.expiresAtMs,
    );
    reload(certificates);
    this.#expiries.reset();
    this.#periods = expiriesOf(gossip, certificates);
    if (wasInvalid) this.#options.rejoin();
    log.info?.(
      "gossip-certificates-reloaded",
      "reloaded the gossip certificates; existing connections stay open",
      { files: this.#files },
    );
  }
}

/** Creates a watcher for a transport, using the system clock. Returns null in plaintext mode. */
export function watchCertificates(
  parts: {
    readonly gossip: GossipConfig;
    readonly log: Logger;
    readonly rejoin: () => unknown;
    readonly transport: { reloadCertificates(certificates: TransportCertificates): void };
  },
  current: TransportCertificates | PlaintextMode,
): CertificateWatch | null {
  if ("resetSeed" in current) return null;
  const { gossip, log, rejoin, transport } = parts;
  const reload = (certificates: TransportCertificates): void =>
    transport.reloadCertificates(certificates);
  return new CertificateWatch({ gossip, log, reload, rejoin, nowMs: () => Date.now() }, current);
}

function filesOf({ plaintext, tls }: GossipConfig): string[] {
  if (plaintext || tls === undefined) return [];
  const { cert_file, key_file, ca_file, client } = tls;
  const pair = client === undefined ? [] : [client.cert_file, client.key_file];
  return [cert_file, key_file, ...pair, ...(ca_file === undefined ? [] : [ca_file])];
}

/** Returns the validity periods of the certificates and CAs in `gossip.tls`, in the order of their expiry. */
export function expiriesOf(
  { plaintext, tls }: GossipConfig,
  { server, client, authoritiesPem }: TransportCertificates,
): WatchedFile[] {
  if (plaintext || tls === undefined) return [];
  const read = (file: string | undefined, pem: string | null | undefined): WatchedFile[] => {
    if (file === undefined || !pem) return [];
    return certificatesAmong(readPemBlocks(pem)).map(
      ({ validFromDate: from, validToDate: to }) => ({
        file,
        notBeforeMs: +from,
        expiresAtMs: +to,
      }),
    );
  };
  const all = [
    ...read(tls.cert_file, server.certificatePem).slice(0, 1),
    ...read(tls.client?.cert_file, client?.certificatePem).toSorted(byExpiry).slice(0, 1),
    // With several CAs, use the latest expiry, because the others are being rotated out.
    ...read(tls.ca_file, authoritiesPem).toSorted(byExpiry).slice(-1),
  ];
  return all.toSorted(byExpiry);
}

function byExpiry(one: Expiring, other: Expiring): number {
  return one.expiresAtMs - other.expiresAtMs;
}

/**
 * Interval between checks of the certificate files. Renewals happen days before expiry, so it only
 * needs to be short enough for an operator to wait for.
 */
export const CERTIFICATES_PERIOD_MS = 5_000;
const EXPIRED =
  "the gossip certificate has expired: this replica keeps serving its current data, but" +
  " receives no changes until it has a new certificate";
