/**
 * An ACME client for one CA (RFC 8555), which handles the directory, nonces and the account. It
 * never waits for a rate limit, and leaves every retry except that of a bad nonce to its caller.
 */
import { z } from "zod";
import { AcmeError, unavailable } from "./acme-error.ts";
import { type CaConnectionOptions, type CaResponse, send } from "./ca-connection.ts";
import { errorOf, isDeactivated, readJson } from "./ca-problems.ts";
import type { RenewalInfo } from "./core/types.ts";
import { generateKey, publicJwk, signBinding, signRequest } from "./jws.ts";
import { NoncePool } from "./nonce-pool.ts";

export interface Account {
  /** The private key in PKCS #8 PEM format. */
  readonly key: string;
  readonly url: string;
}

interface StoredAccount {
  readonly key: string;
  /** Null until the CA has registered the key. */
  readonly url: string | null;
}

interface AcmeClientOptions extends CaConnectionOptions {
  readonly email: string | undefined;
  readonly profile: string | undefined;
  readonly binding: { readonly key_id: string; readonly hmac_key: string } | undefined;
  readonly accounts: {
    getAccount(directoryUrl: string): Promise<StoredAccount | null>;
    putAccount(directoryUrl: string, account: StoredAccount): Promise<unknown>;
  };
}

export class AcmeClient {
  readonly options: AcmeClientOptions;
  readonly #nonces = new NoncePool(() => this.#newNonce());
  #directory: { readonly value: Directory; readonly untilMs: number } | null = null;
  #fetchingDirectory: Promise<Directory> | null = null;
  #caaIdentities: readonly string[] | null = null;
  #opening: Promise<Account> | null = null;
  /** The account that the CA has deactivated, or does not know. */
  #lost: { readonly url: string; readonly isDeactivated: boolean } | null = null;

  constructor(options: AcmeClientOptions) {
    this.options = options;
  }

  /** Returns the cluster's account, and registers it if needed. A failure here affects all hostnames. */
  open(): Promise<Account> {
    this.#opening ??= this.#open()
      .catch((error: unknown) => {
        throw error instanceof AcmeError ? error.forAllHostnames() : error;
      })
      .finally(() => (this.#opening = null));
    return this.#opening;
  }

  /** Makes the next `open` contact the CA, which shows whether a failure was a general outage. */
  forgetDirectory(): void {
    this.#directory = null;
  }

  /** Returns the CA's names in CAA records, or an empty list if they are unknown. Never rejects. */
  async caaIdentities(): Promise<readonly string[]> {
    // The next order reports a CA that is unavailable.
    this.#caaIdentities ??= await this.#getDirectory().then(
      ({ meta }) => meta.caaIdentities,
      () => null,
    );
    return this.#caaIdentities ?? [];
  }

  /** `replaces` is the renewal ID of the current certificate. */
  async newOrder(account: Account, hostname: string, replaces: string | null): Promise<CaResponse> {
    const { newOrder, renewalInfo } = await this.#getDirectory();
    return this.post(account, newOrder, {
      identifiers: [{ type: "dns", value: hostname }],
      profile: this.options.profile,
      replaces: (renewalInfo && replaces) ?? undefined,
    });
  }

  /** Sends a signed request. Throws `AcmeError` unless it succeeds. */
  async post(account: Account, url: string, payload: object | null): Promise<CaResponse> {
    try {
      return await this.#post(account.key, { kid: account.url, url }, payload);
    } catch (error) {
      if (!(error instanceof AcmeError)) throw error;
      const lost = { url: account.url, isDeactivated: isDeactivated(error) };
      if (lost.isDeactivated || error.failure.cause === "accountDoesNotExist") this.#lost = lost;
      throw error;
    }
  }

  /** Returns the CA's renewal window for a certificate, or null if the CA offers none (RFC 9773). */
  async renewalInfo(renewalId: string): Promise<RenewalInfo | null> {
    const { renewalInfo } = await this.#getDirectory();
    if (renewalInfo === undefined) return null;
    const response = await send(
      this.options,
      "GET",
      `${renewalInfo.replace(/\/$/, "")}/${renewalId}`,
    );
    const { start, end } = readJson(response, renewalSchema, "renewal window").suggestedWindow;
    return { startMs: start, endMs: end, retryAfterMs: response.retryAfterMs };
  }

  async #open(): Promise<Account> {
    const { accounts, directoryUrl, email, binding, profile } = this.options;
    const { newAccount: url, meta } = await this.#getDirectory();
    if (profile !== undefined && !Object.hasOwn(meta.profiles, profile)) {
      const offered = Object.keys(meta.profiles).join(", ") || "none";
      throw new AcmeError(
        "ca",
        "invalidProfile",
        `the CA has no profile "${profile}"; it offers: ${offered}`,
      );
    }
    // Edges that register concurrently converge on one account, so it is read for every order.
    const stored = await accounts.getAccount(directoryUrl);
    if (stored?.url && stored.url !== this.#lost?.url) return { key: stored.key, url: stored.url };
    if (meta.externalAccountRequired && binding === undefined) {
      throw new AcmeError(
        "ca",
        "externalAccountRequired",
        "the CA requires external account binding; set acme.eab",
      );
    }
    // If the account only seemed to be missing, registering its key again returns it.
    const canReuseKey = stored !== null && (stored.url === null || !this.#lost?.isDeactivated);
    const key = canReuseKey ? stored.key : generateKey();
    // Store the key first. A binding may be valid only once, and the CA's response can get lost.
    if (!canReuseKey) await accounts.putAccount(directoryUrl, { key, url: null });
    const { location } = await this.#post(
      key,
      { jwk: publicJwk(key), url },
      {
        termsOfServiceAgreed: true,
        contact: email === undefined ? undefined : [`mailto:${email}`],
        externalAccountBinding: binding && signBinding(key, url, binding.key_id, binding.hmac_key),
      },
    );
    if (location === undefined) throw unavailable("the CA did not return the URL of the account");
    await accounts.putAccount(directoryUrl, { key, url: location });
    this.#lost = null;
    return { key, url: location };
  }

  async #getDirectory(): Promise<Directory> {
    if (this.#directory !== null && performance.now() < this.#directory.untilMs)
      return this.#directory.value;
    this.#fetchingDirectory ??= this.#fetchDirectory().finally(
      () => (this.#fetchingDirectory = null),
    );
    return await this.#fetchingDirectory;
  }

  async #fetchDirectory(): Promise<Directory> {
    const response = await send(this.options, "GET", this.options.directoryUrl);
    const value = readJson(response, directorySchema, "directory");
    this.#directory = { value, untilMs: performance.now() + DIRECTORY_CACHE_MS };
    return value;
  }

  async #post(
    key: string,
    header: { url: string; kid?: string; jwk?: object },
    payload: object | null,
  ): Promise<CaResponse> {
    let nonce: string | undefined;
    for (let attempt = 1; ; attempt += 1) {
      nonce ??= await this.#nonces.take();
      const response = await send(
        this.options,
        "POST",
        header.url,
        signRequest(key, { ...header, nonce }, payload),
      );
      const error = errorOf(response);
      ({ nonce } = response);
      if (error?.failure.cause === "badNonce" && attempt < NONCE_ATTEMPTS_MAX) continue;
      if (nonce !== undefined) this.#nonces.add(nonce);
      if (error !== null) throw error;
      return response;
    }
  }

  async #newNonce(): Promise<string> {
    const response = await send(this.options, "HEAD", (await this.#getDirectory()).newNonce);
    if (response.nonce !== undefined) return response.nonce;
    throw errorOf(response) ?? unavailable("the CA did not return a nonce");
  }
}

const directorySchema = z.object({
  newNonce: z.string(),
  newAccount: z.string(),
  newOrder: z.string(),
  renewalInfo: z.string().min(1).optional().catch(undefined),
  meta: z
    .object({
      externalAccountRequired: z.boolean().catch(false),
      profiles: z.record(z.string(), z.unknown()).catch({}),
      caaIdentities: z.array(z.string().max(253)).catch([]),
    })
    .catch({ externalAccountRequired: false, profiles: {}, caaIdentities: [] }),
});
type Directory = z.infer<typeof directorySchema>;

const time = z.string().transform((text) => Date.parse(text));
const renewalSchema = z.object({
  suggestedWindow: z.object({ start: time, end: time }).refine(({ start, end }) => start < end),
});

const DIRECTORY_CACHE_MS = 3_600_000;
const NONCE_ATTEMPTS_MAX = 10;
