/**
 * Stores the scoped tokens that this host's API accepts, as SHA-256 hashes in a file. They are not in
 * the database, so no other member can create one, and restoring a backup does not undo a revocation.
 * A token has 256 random bits, so a fast hash is enough.
 */
import { hash, randomBytes } from "node:crypto";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import type { Logger } from "#base/logger.ts";
import { serialQueue } from "#base/serial-task.ts";
import { readStateFile } from "#base/state-file.ts";
import type { StoredToken } from "./token-documents.ts";
import type { AppGrant, TokenInfo } from "../../token-info.ts";

/** Loaded on first use, so that a host without tokens does not build the schemas. */
export const loadTokenDocuments = lazyImport(() => import("./token-documents.ts"));

export class ApiTokens {
  /** Called after a token for an app has been created. */
  onAppToken: (app: string) => void = () => undefined;
  /** Called after a token has been created or revoked. */
  onChange: () => void = () => undefined;
  /** The stored app tokens, including expired ones. */
  appTokens: readonly (TokenInfo & AppGrant)[] = [];
  readonly #path: string;
  readonly #log: Logger;
  /** The content of the file. */
  #stored: readonly StoredToken[] = [];
  #apps: ReadonlySet<string> = new Set();
  /** The tokens whose app had access rules when it last had a row, by `keyOf`. */
  #protectedKeys: ReadonlySet<string> = new Set();
  #areKeysSaved = true;
  readonly #validByHash = new Map<string, StoredToken>();
  /** Callbacks that abort the open requests of each token, by its name. */
  readonly #abortsByName = new Map<string, Set<() => void>>();
  /**
   * The reason why the token file is unreadable. While this is set, the file must not be
   * overwritten.
   */
  #problem: string | null = null;
  readonly #enqueue = serialQueue();

  private constructor(path: string, log: Logger) {
    this.#path = path;
    this.#log = log;
  }

  /** Reads the files. If that fails, the error is logged and no scoped token is accepted. */
  static async open(path: string, log: Logger): Promise<ApiTokens> {
    const tokens = new ApiTokens(path, log);
    let current = path;
    try {
      const content = await readStateFile(path, asListOrObject, { onDamage: "throw" });
      if (content === null) return tokens;
      current = path + FIELDS_SUFFIX;
      const fields = await readStateFile(current, asListOrObject, { onDamage: "throw" });
      current = fields === null ? path : `${path} or ${current}`;
      const read = (await loadTokenDocuments()).readTokenFiles(content, fields ?? {});
      if (!read.ok) throw new Error(read.error[0]);
      current = path + PROTECTED_SUFFIX;
      tokens.#protectedKeys = new Set(await readStateFile(current, asKeys, { onDamage: "throw" }));
      tokens.#setStored(read.value);
      for (const token of read.value) tokens.#accept(token);
    } catch (error) {
      tokens.#problem =
        `cannot read ${current}, so scoped API tokens are rejected; repair or delete the file, then` +
        ` run "patina upgrade": ${errorText(error)}`;
      log.error("api-tokens-unreadable", tokens.#problem);
    }
    return tokens;
  }

  /** Returns the token with this secret, or null if it is unknown, revoked or expired. */
  find(secret: string): TokenInfo | null {
    const token = this.#validByHash.get(hash("sha256", secret));
    return token === undefined || Date.now() >= (token.expires_at ?? Infinity) ? null : token;
  }

  /** Calls `abort` when the token is revoked or expires. Returns a function that cancels this. */
  watch({ name, expires_at: expiresAt }: TokenInfo, abort: () => void): () => void {
    const aborts = this.#abortsByName.get(name) ?? new Set();
    this.#abortsByName.set(name, aborts.add(abort));
    const leftMs = expiresAt === null ? null : Math.min(expiresAt - Date.now(), TIMER_MS_MAX);
    const timer = leftMs === null ? undefined : setTimeout(abort, Math.max(leftMs, 0));
    return () => {
      clearTimeout(timer);
      aborts.delete(abort);
    };
  }

  /** Returns all tokens, including expired ones, ordered by name. */
  list(): TokenInfo[] {
    this.#assertReadable();
    return this.#stored
      .map(({ sha256: _sha256, ...info }) => info)
      .toSorted((one, other) => (one.name < other.name ? -1 : 1));
  }

  /** The apps that have a token. */
  get apps(): ReadonlySet<string> {
    return this.#apps;
  }

  /** Returns the names of an app's tokens that have not expired. */
  namesOfApp(app: string): string[] {
    return this.#stored
      .filter(
        (one) =>
          one.scope === "app" && one.app === app && Date.now() < (one.expires_at ?? Infinity),
      )
      .map(({ name }) => name);
  }

  /**
   * Records whether these existing apps have access rules. The record has a separate file, because earlier
   * versions reject a token with an unknown field. If that cannot be written, the next call tries again.
   */
  recordProtection(isProtectedByApp: ReadonlyMap<string, boolean>): Promise<void> {
    return this.#inTurn(async () => {
      const isProtected = (token: StoredToken): boolean =>
        token.scope === "app" &&
        (isProtectedByApp.get(token.app) ?? this.#protectedKeys.has(keyOf(token)));
      const keys = new Set(this.#stored.filter(isProtected).map(keyOf));
      if (this.#areKeysSaved && keys.symmetricDifference(this.#protectedKeys).size === 0) return;
      [this.#protectedKeys, this.#areKeysSaved] = [keys, false];
      const text = `${JSON.stringify([...keys])}\n`;
      await writeAtomically(this.#path + PROTECTED_SUFFIX, text, { durable: true, mode: 0o600 });
      this.#areKeysSaved = true;
    });
  }

  /** Stores a new token and returns its secret. Rejects with `TOKEN_CONFLICT` or `TOKEN_FILE`. */
  create(info: TokenInfo): Promise<string> {
    return this.#inTurn(async () => {
      const { name, scope } = info;
      if (this.#stored.some((token) => token.name === name)) {
        throw new PatinaError(
          "TOKEN_CONFLICT",
          `a token named ${name} exists; choose another name`,
        );
      }
      if (this.#stored.length >= TOKENS_MAX) {
        throw new PatinaError("TOKEN_CONFLICT", `this host has ${TOKENS_MAX} tokens; revoke some`);
      }
      const secret = `patina_${randomBytes(32).toString("base64url")}`;
      const token = { ...info, sha256: hash("sha256", secret) };
      await this.#save([...this.#stored, token]);
      this.#accept(token);
      this.#log.info?.("api-token-created", `created the API token ${name}`, { name, scope });
      if (info.scope === "app") this.onAppToken(info.app);
      return secret;
    });
  }

  /**
   * Revokes a token and aborts its requests. Returns false if there is no such token. If the file
   * cannot be written, the token is rejected until the next restart, and stays listed for a retry.
   */
  revoke(name: string): Promise<boolean> {
    return this.#inTurn(async () => {
      const token = this.#stored.find((one) => one.name === name);
      if (token === undefined) return false;
      this.#validByHash.delete(token.sha256);
      for (const abort of this.#abortsByName.get(name) ?? []) abort();
      this.#abortsByName.delete(name);
      await this.#save(this.#stored.filter((one) => one !== token));
      this.#log.info?.("api-token-revoked", `revoked the API token ${name}`, { name });
      return true;
    });
  }

  /** Runs changes one at a time, because each of them replaces the whole file. */
  #inTurn<Value>(change: () => Promise<Value>): Promise<Value> {
    this.#assertReadable();
    return this.#enqueue(change);
  }

  async #save(tokens: readonly StoredToken[]): Promise<void> {
    const { toFieldsFile, toTokenFile } = await loadTokenDocuments();
    const write = (path: string, content: unknown) =>
      writeAtomically(path, `${JSON.stringify(content, null, 2)}\n`, {
        durable: true,
        mode: 0o600,
      });
    // These fields cover the old and the new list, so that a crash between the writes loses none.
    const fields = toFieldsFile([...this.#stored, ...tokens]);
    try {
      if (Object.keys(fields).length > 0) await write(this.#path + FIELDS_SUFFIX, fields);
      await write(this.#path, toTokenFile(tokens));
    } catch (cause) {
      const text = `cannot write ${this.#path}; fix that and try again: ${errorText(cause)}`;
      throw new PatinaError("TOKEN_FILE", text, { cause });
    }
    this.#setStored(tokens);
  }

  #accept(token: StoredToken): void {
    const wasProtected = (): boolean => this.#protectedKeys.has(keyOf(token));
    this.#validByHash.set(token.sha256, token.scope === "app" ? { ...token, wasProtected } : token);
  }

  #setStored(tokens: readonly StoredToken[]): void {
    this.#stored = tokens;
    this.appTokens = tokens.filter((token) => token.scope === "app");
    this.#apps = new Set(this.appTokens.map(({ app }) => app));
    this.onChange();
  }

  #assertReadable(): void {
    if (this.#problem !== null) throw new PatinaError("TOKEN_FILE", this.#problem);
  }
}

/** Distinguishes a token from an earlier one with the same name. */
function keyOf({ name, created_at: createdAt }: TokenInfo): string {
  return `${name} ${createdAt}`;
}

/** `readTokenFiles` validates the rest, and is loaded only if the file exists. */
function asListOrObject(content: unknown): object | null {
  return typeof content === "object" ? content : null;
}

function asKeys(content: unknown): string[] | null {
  return Array.isArray(content) && content.every((key) => typeof key === "string") ? content : null;
}

const FIELDS_SUFFIX = "-fields";
const PROTECTED_SUFFIX = "-protected";
const TOKENS_MAX = 10_000;
/** The longest delay that `setTimeout` supports, about 25 days. */
const TIMER_MS_MAX = 2 ** 31 - 1;
