/**
 * An ACME client for one CA (RFC 8555), which handles the directory, nonces and the account. It
 * never waits for a rate limit, and leaves every retry except that of a bad nonce to its caller.
 */
import { z } from "zod";
import { HOUR_MS } from "#base/text/duration.ts";
import { tryParseJson } from "#base/text/json.ts";
import { AcmeError, unavailable } from "./acme-error.ts";
import { type CaConnectionOptions, type CaResponse, send } from "./ca-connection.ts";
import { errorOf, isAccountClosed, readJson } from "./ca-problems.ts";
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
  /** Unix time at which this key replaced that of a closed account. */
  readonly replacedAtMs?: number | undefined;
}

interface AcmeClientOptions extends CaConnectionOptions {
  readonly email: string | undefined;
  readonly profile: string | undefined;
  readonly binding: { readonly key_id: string; readonly hmac_key: string } | undefined;
  readonly accounts: {
    getAccount(directoryUrl: string): Promise<StoredAccount | null>;
    putAccount(directoryUrl: string, account: StoredAccount): Promise<unknown>;
  };
  /** Called when the key of a closed account has been discarded. */
  readonly onAccountReplaced: (oldUrl: string | null) => void;
}

export class AcmeClient {
  readonly options: AcmeClientOptions;
  readonly #nonces = new NoncePool(() => this.#newNonce());
  #directory: { readonly value: Directory; readonly untilMs: number } | null = null;
  #fetchingDirectory: Promise<Directory> | null = null;
  #caaIdentities: readonly string[] | null = null;
  #opening: Promise<Account> | null = null;
  /** The key of an account that is deactivated or revoked. The CA never accepts it again. */
  #closedKey: string | null = null;
  /** The URL of an account that the CA does not know. */
  #unknownUrl: string | null = null;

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
      const { scope, cause } = error.failure;
      if (cause === "accountDoesNotExist") this.#unknownUrl = account.url;
      const isAmbiguous = cause === "unauthorized" && scope !== "ca";
      if (!(isAmbiguous ? await this.#isClosed(account) : isAccountClosed(error))) throw error;
      this.#closedKey = account.key;
      throw error.forAllHostnames();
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

  /**
   * Reads the account to find out whether it is closed. RFC 8555 section 7.3.6 gives that case the same
   * problem type as a request for another account's resource, and each CA words it differently.
   */
  async #isClosed({ key, url }: Account): Promise<boolean> {
    try {
      const { body } = await this.#post(key, { kid: url, url }, null);
      return closedAccountSchema.safeParse(tryParseJson(body)).success;
    } catch (error) {
      if (!(error instanceof AcmeError)) throw error;
      return error.failure.cause === "unauthorized";
    }
  }

  async #open(): Promise<Account> {
    const { accounts, directoryUrl, binding, profile } = this.options;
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
    // The time is replicated, so a CA that closes every new account gets one an hour from all edges together.
    const isRecent = Math.abs(Date.now() - (stored?.replacedAtMs ?? 0)) < HOUR_MS;
    const shouldReplace = stored?.key === this.#closedKey && !isRecent;
    if (stored?.url && stored.url !== this.#unknownUrl && !shouldReplace)
      return { key: stored.key, url: stored.url };
    if (meta.externalAccountRequired && binding === undefined) {
      throw new AcmeError(
        "ca",
        "externalAccountRequired",
        "the CA requires external account binding; set acme.eab",
      );
    }
    // If the account only seemed to be missing, registering its key again returns it.
    if (stored !== null && !shouldReplace) return await this.#register(stored, url);
    const created = {
      key: generateKey(),
      url: null,
      replacedAtMs: shouldReplace ? Date.now() : undefined,
    };
    // Store the key first. A binding may be valid only once, and the CA's response can get lost.
    await accounts.putAccount(directoryUrl, created);
    if (stored !== null) this.options.onAccountReplaced(stored.url);
    return await this.#register(created, url);
  }

  /** `url` is the directory's `newAccount`. */
  async #register(account: StoredAccount, url: string): Promise<Account> {
    const { accounts, directoryUrl, email, binding } = this.options;
    const { key } = account;
    const { location } = await this.#post(
      key,
      { jwk: publicJwk(key), url },
      {
        termsOfServiceAgreed: true,
        contact: email === undefined ? undefined : [`mailto:${email}`],
        externalAccountBinding: binding && signBinding(key, url, binding.key_id, binding.hmac_key),
      },
    ).catch((error: unknown) => {
      if (error instanceof AcmeError && isAccountClosed(error)) this.#closedKey = key;
      throw error;
    });
    if (location === undefined) throw unavailable("the CA did not return the URL of the account");
    await accounts.putAccount(directoryUrl, { ...account, url: location });
    this.#unknownUrl = null;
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

const closedAccountSchema = z.object({ status: z.enum(["deactivated", "revoked"]) });

const time = z.string().transform((text) => Date.parse(text));
const renewalSchema = z.object({
  suggestedWindow: z.object({ start: time, end: time }).refine(({ start, end }) => start < end),
});

const DIRECTORY_CACHE_MS = 3_600_000;
const NONCE_ATTEMPTS_MAX = 10;
