/**
 * Manages the API's TLS certificate: loads it at startup, reloads it when its files change, and
 * warns before it expires.
 *
 * New files are used only if both are readable and the key matches the certificate. Until then the
 * previous pair stays in use. A reload does not affect established connections.
 */
import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { setCondition } from "#model/conditions/conditions.ts";
import { readStrictPem } from "#base/net/pem.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { type Expiring, ExpiryLog } from "#model/conditions/expiry-log.ts";
import { watchFiles, type FileWatch } from "#base/file-watch.ts";
import type { Logger } from "#base/logger.ts";

/** Paths of the PEM files for the certificate (with its chain) and the private key. */
interface ApiCertificateFiles {
  readonly cert_file: string;
  readonly key_file: string;
}

export class ApiCertificate {
  readonly #files: ApiCertificateFiles;
  readonly #log: Logger;
  #pems: { readonly cert: Buffer; readonly key: Buffer };
  readonly #watch: FileWatch;
  readonly #expiries: ExpiryLog;
  #expiry: Expiring;

  /** Loads the files. Throws `CERTIFICATE_UNREADABLE` with the certificate's path on failure. */
  constructor(files: ApiCertificateFiles, log: Logger) {
    this.#files = files;
    this.#log = log;
    this.#expiries = new ExpiryLog(log, "API clients reject an expired certificate");
    try {
      this.#watch = watchFiles([files.cert_file, files.key_file], () => this.#reload());
      [this.#pems, this.#expiry] = load(files);
    } catch (error) {
      throw new PatinaError(
        "CERTIFICATE_UNREADABLE",
        `api.tls: ${files.cert_file}: ${errorText(error)}`,
        { cause: error },
      );
    }
  }

  /** The certificate and key to use for new TLS handshakes. */
  get pems(): { readonly cert: Buffer; readonly key: Buffer } {
    return this.#pems;
  }

  /** Expiry time of the certificate as a Unix timestamp in milliseconds. */
  get expiresAtMs(): number {
    return this.#expiry.expiresAtMs;
  }

  get expiry(): Expiring {
    return this.#expiry;
  }

  /**
   * Reloads the files if they changed, and checks for expiry at the wall-clock time `nowMs`.
   * Returns whether `pems` changed.
   */
  refresh(nowMs: number): boolean {
    const result = this.#watch.check();
    if (result.kind === "failed" && (result.isMissing || !result.isRepeated)) {
      this.#log.warn?.("api-certificate-refused", result.reason);
    }
    const file = this.#files.cert_file;
    setCondition(
      this.#log,
      "certificate-unreadable",
      result.kind === "failed" ? `${file}: ${result.reason}` : null,
      { file },
    );
    this.#expiries.check(this.#expiry, nowMs);
    return result.kind === "changed";
  }

  #reload(): void {
    [this.#pems, this.#expiry] = load(this.#files);
    this.#expiries.reset();
    this.#log.info?.("api-certificate-reloaded", this.#files.cert_file);
  }
}

function load(files: ApiCertificateFiles): [{ cert: Buffer; key: Buffer }, Expiring] {
  const read = (file: string): Buffer => Buffer.from(readStrictPem(file));
  const [cert, key] = [read(files.cert_file), read(files.key_file)];
  // Throws if the key does not match the certificate.
  createSecureContext({ cert, key });
  const { validFromDate, validToDate } = new X509Certificate(cert);
  const expiresAtMs = +validToDate;
  const lifetimeMs = +validToDate - +validFromDate;
  return [
    { cert, key },
    { file: files.cert_file, expiresAtMs, lifetimeMs },
  ];
}

/** Interval between checks of the certificate files, the same as for the other certificates. */
export const API_CERTIFICATE_PERIOD_MS = 5_000;
