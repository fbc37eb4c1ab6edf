/** Explains from an edge's config why a hostname will get no certificate, for the status and `patina check`. */
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { isBroadPattern } from "#base/net/hostname-patterns.ts";
import { isPublicName, redirectsToHttps } from "#base/net/public-names.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { PatinaConfig } from "../config/config.ts";
import { namesOf } from "../tls/certificate-files.ts";
import { ServerNames } from "../tls/core/server-names.ts";
import { internalObstacleOf, obstacleOf } from "./certificate-obstacles.ts";

export type AdviceConfig = Pick<PatinaConfig, "acme" | "certificates" | "proxy">;

export class CertificateAdvice {
  readonly #config: AdviceConfig;
  #namesInFiles: ServerNames<boolean> | undefined;

  constructor(config: AdviceConfig) {
    this.#config = config;
  }

  get isAutoByDefault(): boolean {
    return this.#config.acme?.default_tls === "auto";
  }

  /** The value of `acme.app_orders_max`, or 0 if there is no limit. */
  get appOrdersMax(): number {
    return this.#config.acme?.app_orders_max ?? 0;
  }

  /**
   * Returns the cause and the fix, or null if the hostname can get a certificate or is not meant to have one.
   * `tls` is null if the hostname leaves it to the default. The caller must consider existing certificates.
   */
  obstacleOf(hostname: string, tls: string | null): string | null {
    const { acme, certificates, proxy } = this.#config;
    if (tls === "internal") {
      if (certificates.edge_key_file === undefined)
        return "the internal CA needs certificates.edge_key_file";
      if (proxy.tls.addr === undefined) return "the edge has no HTTPS listener; set proxy.tls.addr";
      return internalObstacleOf(hostname, certificates.internal_zones);
    }
    if (acme === undefined || (tls ?? acme.default_tls) !== "auto" || isPortClaim(hostname))
      return null;
    // The catch-all also serves public names.
    const isRedirected = redirectsToHttps(
      proxy.tls.redirect_http,
      hostname === "*" ? "any.org" : hostname,
    );
    if (isBroadPattern(hostname))
      return isRedirected
        ? "no certificate covers several labels; publish each name, or set tls: off"
        : null;
    // By default, a private name stays on HTTP.
    return tls === null && !isRedirected && !isPublicName(hostname)
      ? null
      : obstacleOf(hostname, acme);
  }

  /** Returns whether `proxy.tls.certificates` covers a hostname. It reads the files on first use. */
  isInFiles(hostname: string): boolean {
    const files = this.#config.proxy.tls.certificates.map(({ cert_file }) => cert_file);
    if (isBroadPattern(hostname)) return files.length > 0;
    this.#namesInFiles ??= new ServerNames(
      new Map(files.flatMap(namesIn).map((name) => [name, true])),
    );
    return this.#namesInFiles.find(hostname) !== null;
  }
}

function namesIn(file: string): string[] {
  try {
    return namesOf(new X509Certificate(readFileSync(file)));
  } catch {
    // Startup and `patina check` report an unreadable certificate.
    return [];
  }
}
