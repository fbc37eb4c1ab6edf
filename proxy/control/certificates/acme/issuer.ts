/** Obtains certificates from the configured CAs and stores them. */
import { setTimeout as sleep } from "node:timers/promises";
import { backoffMs } from "#base/backoff.ts";
import { readStrictPem } from "#base/net/pem.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { isEarlyCertificate } from "../../../certificates/errors.ts";
import type { Logger } from "#base/logger.ts";
import { obstacleOf } from "../../../certificates/certificate-obstacles.ts";
import type { CertificateStore } from "../../../certificates/certificate-store.ts";
import { AcmeClient } from "./acme-client.ts";
import { AcmeError, unusable } from "./acme-error.ts";
import { type ChoiceOptions, chooseChallenges } from "./challenge-choice.ts";
import type { Challenges } from "./challenges.ts";
import type { OrderResult, OrderTask, RenewalInfo } from "./core/types.ts";
import { Order, type OrderRequest } from "./order.ts";
import { type KeyedChain, renewalIdOf } from "./x509.ts";

interface IssuerOptions extends ChoiceOptions {
  readonly store: CertificateStore;
  readonly challenges: Pick<Challenges, "present" | "withdraw">;
  readonly signal: AbortSignal;
  readonly log: Logger;
}

export class Issuer {
  readonly #options: IssuerOptions;
  readonly #clients: readonly AcmeClient[];
  /** Orders that a temporary failure has interrupted, by `keyOf`, with the oldest failure first. */
  readonly #unfinished = new Map<string, Order>();

  /** Throws `CERTIFICATE_UNREADABLE` if a `ca_file` cannot be read. */
  constructor(options: IssuerOptions) {
    const { config, store: accounts, signal, log } = options;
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
          onAccountReplaced: (account) => {
            const text =
              "the CA has revoked or deactivated the ACME account, so this edge registers a new one;" +
              " update any CAA record or raised rate limit that names the old account";
            log.warn?.("acme-account-replaced", text, { ca: directoryUrl, account });
          },
        });
      },
    );
  }

  /** Starts or resumes the order of a hostname, and logs the result. Never rejects. */
  async order(task: OrderTask): Promise<OrderResult> {
    const { config, challenges, log, signal } = this.#options;
    const { hostname, ca } = task;
    const client = this.#clients[ca] as AcmeClient;
    const fields = { hostname, ca: client.options.directoryUrl };
    const previous = this.#unfinished.get(keyOf(ca, hostname));
    const order = previous?.state === "resumable" ? previous : new Order(client, config.retry_ms);
    this.#unfinished.delete(keyOf(ca, hostname));
    try {
      const issued = await this.#obtain(order, client, task);
      await this.#store(hostname, issued, fields.ca);
      for (const other of this.#clients.keys()) this.#unfinished.delete(keyOf(other, hostname));
      log.info?.("acme-issued", `obtained a certificate for ${hostname}`, fields);
      return { kind: "issued" };
    } catch (error) {
      // The message of a local failure can contain file paths, which the status must not show.
      const { failure } =
        error instanceof AcmeError
          ? error
          : new AcmeError("ca", "internal", "an internal error occurred; see the edge's log");
      if (failure.cause === "alreadyReplaced" && task.mayReplace)
        return { kind: "already-replaced" };
      if (failure.cause === "unusable") order.discard();
      if (failure.isOutage) client.forgetDirectory();
      if (order.state === "resumable") this.#retain(keyOf(ca, hostname), order);
      const text = `cannot obtain a certificate for ${hostname}, and will retry: ${errorText(error)}`;
      if (!signal.aborted) log.warn?.("acme-order-failed", text, fields);
      return { ...failure, order: order.state };
    } finally {
      const isResumable = (other: number) => this.#unfinished.has(keyOf(other, hostname));
      if (!this.#clients.keys().some(isResumable)) await challenges.withdraw(hostname);
    }
  }

  /** Returns the names of all CAs in CAA records, or an empty list if those of any CA are unknown. */
  async caaIdentities(): Promise<string[]> {
    const lists = await Promise.all(this.#clients.map((client) => client.caaIdentities()));
    return lists.some(({ length }) => length === 0) ? [] : lists.flat();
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

  async #obtain(
    order: Order,
    client: AcmeClient,
    { hostname, failedValidations, mayReplace }: OrderTask,
  ): Promise<KeyedChain> {
    const { config, challenges, log } = this.#options;
    const obstacle = obstacleOf(hostname, config);
    if (obstacle !== null) throw new AcmeError("hostname", "unsupported", obstacle);
    const choice = await chooseChallenges(hostname, this.#options);
    const { types } = choice;
    let { dnsError } = choice;
    // An edge that cannot create the record must not spend an order.
    if (dnsError !== null && types.length === 0) throw dnsError;
    const first = failedValidations % types.length;
    const current = mayReplace ? await this.#current(hostname) : null;
    const issued = await this.#runWithRetries(order, {
      hostname,
      challengeTypes: [...types.slice(first), ...types.slice(0, first)],
      replaces: current?.client === client ? current.renewalId : null,
      challenges,
      isFirst: failedValidations === 0,
      onDnsFailure: (error) => void (dnsError = error),
    }).catch((error: unknown) => {
      const isValidation = error instanceof AcmeError && error.failure.scope === "hostname";
      throw isValidation && dnsError !== null ? error.after(dnsError) : error;
    });
    if (dnsError?.failure.isOutage) {
      const text = `DNS-01 failed for ${hostname}, so another challenge was used: ${dnsError.message}`;
      log.warn?.("acme-dns-bypassed", text, { hostname });
    }
    return issued;
  }

  /** Retries within seconds, so that a brief failure neither changes the status nor causes a fallback. */
  async #runWithRetries(order: Order, request: OrderRequest): Promise<KeyedChain> {
    const { config, signal, log } = this.#options;
    const backoff = { firstMs: config.retry_ms / 60, maxMs: Infinity };
    let deadlineMs: number | undefined;
    for (let retries = 0; ; retries += 1) {
      try {
        return await order.run(request);
      } catch (error) {
        if (!(error instanceof AcmeError) || order.state === "spent") throw error;
        const { isOutage, isRateLimit, cause, retryAfterMs } = error.failure;
        const isThrottled = isRateLimit && order.state === "resumable";
        // A DNS provider can block a client that repeats a wrong secret.
        const isSlow = cause.endsWith("timeout") || cause.startsWith("dns-");
        const isBrief = isThrottled || (isOutage && !isSlow);
        const waitMs = Math.max(retryAfterMs, backoffMs(retries, backoff));
        deadlineMs ??= performance.now() + config.timeout_ms;
        if (!isBrief || retries === RETRIES_MAX || performance.now() + waitMs > deadlineMs)
          throw error;
        const { hostname } = request;
        log.debug?.(
          "acme-order-interrupted",
          `resuming the order of ${hostname}: ${error.message}`,
          { hostname },
        );
        await sleep(waitMs, undefined, { signal });
      }
    }
  }

  #retain(key: string, order: Order): void {
    this.#unfinished.set(key, order);
    for (const [oldestKey, oldest] of this.#unfinished) {
      if (oldest.state === "resumable" && this.#unfinished.size <= UNFINISHED_MAX) break;
      this.#unfinished.delete(oldestKey);
    }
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
        // The certificate becomes usable when this host's clock reaches the CA's.
        if (code === "CERTIFICATE_INVALID" && !isEarlyCertificate(error))
          throw unusable(`the CA returned an unusable certificate: ${errorText(error)}`);
        if (code !== "STORE_BUSY" || attempt === STORE_ATTEMPTS_MAX) {
          const text = `cannot store the new certificate of ${hostname}: ${errorText(error)}`;
          this.#options.log.error("acme-not-stored", text, { hostname });
          const reason = "the platform could not store the certificate";
          throw new AcmeError("hostname", "internal", reason, { isOutage: true });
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

function keyOf(ca: number, hostname: string): string {
  return `${ca} ${hostname}`;
}

function readRoots(path: string): string {
  try {
    return readStrictPem(path);
  } catch (cause) {
    const text = `cannot read the ca_file of the ACME CA: ${errorText(cause)}`;
    throw new PatinaError("CERTIFICATE_UNREADABLE", text, { cause });
  }
}

/** Immediate retries of one attempt. By default, they follow after 1, 2 and 4 seconds. */
const RETRIES_MAX = 3;
const UNFINISHED_MAX = 10_000;
const STORE_ATTEMPTS_MAX = 120;
const STORE_RETRY_MS = 1_000;
