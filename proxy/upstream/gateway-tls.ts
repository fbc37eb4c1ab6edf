/**
 * How gateways of other regions are dialled: by TLS both ways, with the certificates of the global cluster.
 * Renewed files are used by later connections.
 */
import { statSync } from "node:fs";
import type { GlobalConfig } from "../config-global.ts";
import { readCertificate } from "../listeners/certificate-files.ts";
import { certificatesIn } from "../listeners/pem-files.ts";
import { createUpstreamTls, type UpstreamTls } from "./upstream-tls.ts";

export class GatewayTls {
  readonly #files: readonly string[];
  #stamp = "";
  #current: UpstreamTls | null = null;
  #lookedAtMs = -Infinity;

  constructor({ gossip }: GlobalConfig) {
    const { ca_file, client } = gossip.tls ?? {};
    this.#files = [ca_file, client?.cert_file, client?.key_file].filter(
      (file) => file !== undefined,
    );
  }

  /** For the next connection. Throws what reading a file does, before there was one. */
  get current(): UpstreamTls {
    const nowMs = performance.now();
    if (this.#current !== null && nowMs - this.#lookedAtMs < LOOK_MS) return this.#current;
    this.#lookedAtMs = nowMs;
    try {
      const stamp = this.#files.map((file) => statSync(file).mtimeMs).join();
      if (this.#current !== null && stamp === this.#stamp) return this.#current;
      const [ca_file = "", cert_file = "", key_file = ""] = this.#files;
      this.#current = createUpstreamTls({
        authorities: certificatesIn(ca_file).join(""),
        allowsPartialChain: false,
        certificate: readCertificate({ cert_file, key_file }),
      });
      this.#stamp = stamp;
    } catch (error) {
      // Half of a renewal: the ones before are good for a while.
      if (this.#current === null) throw error;
    }
    return this.#current as UpstreamTls;
  }
}

const LOOK_MS = 10_000;
