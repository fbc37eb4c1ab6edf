/**
 * The certificates with which a signer identifies itself. It issues them to itself on demand and
 * keeps them in memory, one for each CA that a client selects through SNI.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext, type SecureContext } from "node:tls";
import { issueLeaf, type CertificatePems } from "#replica/driver/certificates/certificates.ts";
import type { Authority, CaDirectory } from "./ca-directory.ts";
import { signerNameOf } from "#proxy/tls/host-verifier.ts";

export class SignerCertificates {
  readonly #directory: CaDirectory;
  #authorityByName = new Map<string, Authority>();
  readonly #contextByName = new Map<string, { context: SecureContext; issuedAtMs: number }>();
  #loadedAtMs = -Infinity;
  #loading: Promise<void> | null = null;

  constructor(directory: CaDirectory) {
    this.#directory = directory;
  }

  /** Returns the TLS context for a server name, or null if the name does not select a CA. */
  async contextFor(name: string): Promise<SecureContext | null> {
    if (!this.#authorityByName.has(name)) await this.#reload();
    const authority = this.#authorityByName.get(name);
    if (authority === undefined) return null;
    const cached = this.#contextByName.get(name);
    if (cached && Math.abs(Date.now() - cached.issuedAtMs) < REISSUE_MS) return cached.context;
    const { certificatePem, keyPem } = await issueSignerCertificate(authority, "server");
    // The chain includes the CA, because a joining host has only its pin.
    const cert = certificatePem + authority.certificatePem;
    const context = createSecureContext({ cert, key: keyPem, minVersion: "TLSv1.3" });
    this.#contextByName.set(name, { context, issuedAtMs: Date.now() });
    return context;
  }

  /** Reads the CAs again. Any client can trigger this with an unknown name, so it is rate-limited. */
  async #reload(): Promise<void> {
    this.#loading ??= this.#load().finally(() => (this.#loading = null));
    await this.#loading;
  }

  async #load(): Promise<void> {
    await sleep(Math.max(0, this.#loadedAtMs + RELOAD_INTERVAL_MS - performance.now()));
    this.#loadedAtMs = performance.now();
    const authorities = await this.#directory.all();
    this.#authorityByName = new Map(authorities.map((one) => [signerNameOf(one.pin), one]));
  }
}

/** Issues a short-lived certificate that identifies its holder as a signer. */
export async function issueSignerCertificate(
  authority: Authority,
  usage: "server" | "client",
): Promise<CertificatePems> {
  const names = [{ type: "dns", value: signerNameOf(authority.pin) }] as const;
  return await issueLeaf(authority, { usage, names, nowMs: Date.now(), validityDays: 2 });
}

const REISSUE_MS = 3_600_000;
const RELOAD_INTERVAL_MS = 500;
