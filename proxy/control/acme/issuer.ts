/** Obtains certificates from the configured CAs and stores them. */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { CertificateStore } from "../../certificates/certificate-store.ts";
import type { AcmeConfig } from "../../config/acme-section.ts";
import { AcmeClient } from "./acme-client.ts";
import { AcmeError, unavailable } from "./acme-error.ts";
import type { Challenges } from "./challenges.ts";
import type { OrderResult, OrderTask, RenewalInfo } from "./core/types.ts";
import { obstacleOf } from "./hostname-facts.ts";
import { type ChallengeType, orderCertificate } from "./order.ts";
import { type KeyedChain, renewalIdOf } from "./x509.ts";

export interface IssuerOptions {
  readonly config: AcmeConfig;
  readonly store: CertificateStore;
  readonly challenges: Pick<Challenges, "present">;
  readonly signal: AbortSignal;
  readonly log: Logger;
}

export class Issuer {
  readonly #options: IssuerOptions;
  readonly #clients: readonly AcmeClient[];

  /** Throws `CERTIFICATE_UNREADABLE` if a `ca_file` cannot be read. */
  constructor(options: IssuerOptions) {
    const { config, store: accounts, signal } = options;
    const { email, timeout_ms: timeoutMs, fallback } = config;
    this.#options = options;
    this.#clients = [config, ...(fallback ? [fallback] : [])].map(
      ({ directory: directoryUrl, ca_file, profile, eab: binding }) => {
        const roots = ca_file === undefined ? undefined : readRoots(ca_file);
        return new AcmeClient({
          directoryUrl,
          roots,
          profile,
          binding,
          email,
          timeoutMs,
          signal,
          accounts,
        });
      },
    );
  }

  /** Runs one order, and logs its result. Never rejects. */
  async order(task: OrderTask): Promise<OrderResult> {
    const { log, signal } = this.#options;
    const client = this.#clients[task.ca] as AcmeClient;
    const fields = { hostname: task.hostname, ca: client.options.directoryUrl };
    try {
      await this.#order(client, task);
      log.info?.("acme-issued", `obtained a certificate for ${task.hostname}`, fields);
      return { kind: "issued" };
    } catch (error) {
      // The message of a local failure can contain file paths, which the status must not show.
      const { failure } =
        error instanceof AcmeError
          ? error
          : new AcmeError("ca", "internal", "an internal error occurred; see the edge's log");
      if (failure.cause === "alreadyReplaced" && task.mayReplace)
        return { kind: "already-replaced" };
      if (failure.cause === "unavailable") client.forgetDirectory();
      const text = `cannot obtain a certificate for ${task.hostname}, and will retry: ${errorText(error)}`;
      if (!signal.aborted) log.warn?.("acme-order-failed", text, fields);
      return failure;
    }
  }

  /** Returns the renewal window of a hostname's certificate, or null if it has none. Never rejects. */
  async renewalInfo(hostname: string): Promise<RenewalInfo | null> {
    try {
      const current = await this.#current(hostname);
      return current && (await current.client.renewalInfo(current.renewalId));
    } catch (error) {
      const text = `cannot fetch the renewal window of ${hostname}: ${errorText(error)}`;
      this.#options.log.debug?.("acme-renewal-info-failed", text, { hostname });
      return null;
    }
  }

  async #order(
    client: AcmeClient,
    { hostname, failedValidations, mayReplace }: OrderTask,
  ): Promise<void> {
    const { config, challenges } = this.#options;
    const obstacle = obstacleOf(hostname, config);
    if (obstacle !== null) throw new AcmeError("hostname", "unsupported", obstacle);
    const types: readonly ChallengeType[] = hostname.startsWith("*.")
      ? ["dns-01"]
      : config.challenges;
    const first = failedValidations % types.length;
    const current = mayReplace ? await this.#current(hostname) : null;
    const issued = await orderCertificate(client, {
      hostname,
      challengeTypes: [...types.slice(first), ...types.slice(0, first)],
      replaces: current?.client === client ? current.renewalId : null,
      present: (challenge, validate) => challenges.present(challenge, validate),
    });
    await this.#store(hostname, issued, client.options.directoryUrl);
  }

  /** Stores a certificate. A busy store is retried, because another order counts towards rate limits. */
  async #store(hostname: string, issued: KeyedChain, ca: string): Promise<void> {
    const { store, signal } = this.#options;
    for (let attempt = 1; ; attempt += 1) {
      try {
        await store.putCertificate(hostname, "acme", issued, { ca });
        await store.clearRenewal(hostname);
        return;
      } catch (error) {
        const code = error instanceof PatinaError ? error.code : "";
        if (code === "CERTIFICATE_INVALID")
          throw unavailable(`the CA returned an unusable certificate: ${errorText(error)}`);
        if (code !== "STORE_BUSY" || attempt === STORE_ATTEMPTS_MAX) {
          const text = `cannot store the new certificate of ${hostname}: ${errorText(error)}`;
          this.#options.log.error("acme-not-stored", text, { hostname });
          throw new AcmeError(
            "hostname",
            "internal",
            "the platform could not store the certificate",
          );
        }
      }
      await sleep(STORE_RETRY_MS, undefined, { signal });
    }
  }

  /** Returns the CA that issued a hostname's certificate, and the certificate's ID there. */
  async #current(hostname: string): Promise<{ client: AcmeClient; renewalId: string } | null> {
    const { acme } = await this.#options.store.get(hostname);
    const client = this.#clients.find(({ options }) => options.directoryUrl === acme?.ca);
    if (acme === null || client === undefined) return null;
    const renewalId = await renewalIdOf(acme.leaf);
    return renewalId === null ? null : { client, renewalId };
  }
}

function readRoots(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (cause) {
    const text = `cannot read the ca_file of the ACME CA: ${errorText(cause)}`;
    throw new PatinaError("CERTIFICATE_UNREADABLE", text, { cause });
  }
}

const STORE_ATTEMPTS_MAX = 120;
const STORE_RETRY_MS = 1_000;
