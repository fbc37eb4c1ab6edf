/**
 * Stores the scoped tokens that only this host accepts, as SHA-256 hashes in a file. They are not in
 * the database, so no other member can create one, and restoring a backup does not undo a revocation.
 * A token has 256 random bits, so a fast hash is enough.
 *
 * Earlier versions reject all tokens if the file has an unknown scope or field. Newer data is therefore in
 * separate files, which they ignore.
 */
import { hash, randomBytes } from "node:crypto";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { lazyImport } from "#base/lazy-import.ts";
import type { Logger } from "#base/logger.ts";
import { serialQueue } from "#base/serial-task.ts";
import { readStateFile } from "#base/state-file.ts";
import { deletionTimeOf } from "#model/rows/app-deletions.ts";
import type { StoredToken } from "./token-documents.ts";
import { keyOf, type AppGrant, type TokenInfo } from "../../token-info.ts";
import { OpenRequests } from "./open-requests.ts";

/** Loaded on first use, so that a host without tokens does not build the schemas. */
export const loadTokenDocuments = lazyImport(() => import("./token-documents.ts"));

export class ApiTokens {
  /** Called after a token for an app has been created. */
  onAppToken: (app: string) => void = () => undefined;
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
  /** The deletions of its app that preceded each app token, by the token's hash. */
  #pastDeletions = new Map<string, readonly string[]>();
  /** The name of the token that has created each token, by the hash of the latter. */
  #creators = new Map<string, string>();
  readonly #validByHash = new Map<string, StoredToken>();
  readonly #requests = new OpenRequests();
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
      current = path + METRICS_SUFFIX;
      const metrics = await readStateFile(current, asListOrObject, { onDamage: "throw" });
      if (content === null && metrics === null) return tokens;
      const { readMetricsFile, readTokenFiles } = await loadTokenDocuments();
      const ofMetrics = readMetricsFile(metrics ?? []);
      if (!ofMetrics.ok) throw new Error(ofMetrics.error[0]);
      current = path + FIELDS_SUFFIX;
      const fields = await readStateFile(current, asListOrObject, { onDamage: "throw" });
      current = fields === null ? path : `${path} or ${current}`;
      const read = readTokenFiles(content ?? [], fields ?? {});
      if (!read.ok) throw new Error(read.error[0]);
      current = path + PROTECTED_SUFFIX;
      tokens.#protectedKeys = new Set(await readStateFile(current, asKeys, { onDamage: "throw" }));
      current = path + DELETIONS_SUFFIX;
      tokens.#pastDeletions = new Map(await readStateFile(current, asLists, { onDamage: "throw" }));
      current = path + CREATORS_SUFFIX;
      tokens.#creators = new Map(await readStateFile(current, asNames, { onDamage: "throw" }));
      tokens.#setStored([...read.value, ...ofMetrics.value]);
      for (const token of tokens.#stored) tokens.#accept(token);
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
    return this.#requests.watch(name, expiresAt, abort);
  }

  /** Returns all tokens, including expired ones, ordered by name. */
  list(): TokenInfo[] {
    this.#assertReadable();
    return this.#stored
      .map(({ sha256, ...info }) => {
        const creator = this.#creators.get(sha256);
        return creator === undefined ? info : { ...info, created_by: creator };
      })
      .toSorted((one, other) => (one.name < other.name ? -1 : 1));
  }

  /** The apps that have a token. */
  get apps(): ReadonlySet<string> {
    return this.#apps;
  }

  /** Returns whether an app token has been revoked since it authenticated a request. */
  isRevoked(token: AppGrant): boolean {
    return "sha256" in token && !this.#validByHash.has(String(token.sha256));
  }

  /**
   * Records whether these existing apps have access rules. If that fails, the next call tries again.
   */
  recordProtection(isProtectedByApp: ReadonlyMap<string, boolean>): Promise<void> {
    return this.#inTurn(async () => {
      const isProtected = (token: StoredToken): boolean =>
        token.scope === "app" &&
        (isProtectedByApp.get(token.app) ?? this.#protectedKeys.has(keyOf(token)));
      const keys = new Set(this.#stored.filter(isProtected).map(keyOf));
      if (this.#areKeysSaved && keys.symmetricDifference(this.#protectedKeys).size === 0) return;
      this.#protectedKeys = keys;
      this.#areKeysSaved = false;
      const text = `${JSON.stringify([...keys])}\n`;
      await writeAtomically(this.#path + PROTECTED_SUFFIX, text, { durable: true, mode: 0o600 });
      this.#areKeysSaved = true;
    });
  }

  /**
   * Stores a new token and returns its secret. `pastDeletions` are the deletions of its app that do not revoke it.
   * Rejects with `TOKEN_CONFLICT` or `TOKEN_FILE`.
   */
  create(info: TokenInfo, pastDeletions: readonly string[] = []): Promise<string> {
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
      const { created_by: creator, ...fields } = info;
      const token = { ...fields, sha256: hash("sha256", secret) };
      if (creator !== undefined) await this.#saveCreator(token.sha256, creator);
      if (scope === "app") await this.#savePastDeletions([[token.sha256, pastDeletions]]);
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
      // After a rollback, a name can exist both in the token file and in the file of the scope `metrics`.
      const named = this.#stored.filter((one) => one.name === name);
      if (named.length > 0) await this.#remove(named, "");
      return named.length > 0;
    });
  }

  /** Revokes each token whose app has a deletion that did not precede the token. Rejects like `revoke`. */
  applyDeletions(deletionsByApp: ReadonlyMap<string, readonly string[]>): Promise<void> {
    return this.#inTurn(async () => {
      const ended: StoredToken[] = [];
      const adopted: [string, readonly string[]][] = [];
      for (const token of this.#stored) {
        const deletions = token.scope === "app" ? deletionsByApp.get(token.app) : undefined;
        if (deletions === undefined) continue;
        const known = this.#pastDeletions.get(token.sha256);
        // For a token that an earlier version has created, only the clocks can show what preceded it.
        const past = known ?? deletions.filter((id) => deletionTimeOf(id) < token.created_at);
        if (deletions.some((id) => !past.includes(id))) ended.push(token);
        else if (known === undefined) adopted.push([token.sha256, past]);
      }
      if (ended.length > 0) await this.#remove(ended, ", because its app was deleted");
      if (adopted.length > 0) await this.#savePastDeletions(adopted);
    });
  }

  async #remove(tokens: readonly StoredToken[], reason: string): Promise<void> {
    for (const { name, sha256 } of tokens) {
      this.#validByHash.delete(sha256);
      this.#requests.abort(name);
    }
    await this.#save(this.#stored.filter((one) => !tokens.includes(one)));
    for (const { name } of tokens)
      this.#log.info?.("api-token-revoked", `revoked the API token ${name}${reason}`, { name });
  }

  /** Runs changes one at a time, because each of them replaces the whole file. */
  #inTurn<Value>(change: () => Promise<Value>): Promise<Value> {
    this.#assertReadable();
    return this.#enqueue(change);
  }

  async #save(tokens: readonly StoredToken[]): Promise<void> {
    const { toFieldsFile, toTokenFile } = await loadTokenDocuments();
    const isMetrics = ({ scope }: StoredToken): boolean => scope === "metrics";
    const metrics = tokens.filter(isMetrics);
    // These fields cover the old and the new list, so that a crash between the writes loses none.
    const fields = toFieldsFile([...this.#stored, ...tokens]);
    if (Object.keys(fields).length > 0) await this.#write(FIELDS_SUFFIX, fields);
    const others = tokens.filter((one) => !isMetrics(one));
    const metricsBefore = this.#stored.filter(isMetrics).length;
    // A change either adds or removes tokens, so an equal count means an equal list.
    if (others.length !== this.#stored.length - metricsBefore)
      await this.#write("", toTokenFile(others));
    if (metrics.length !== metricsBefore) await this.#write(METRICS_SUFFIX, metrics);
    this.#setStored(tokens);
  }

  /** Adds entries to the file, and drops those of revoked tokens. */
  async #savePastDeletions(added: readonly [string, readonly string[]][]): Promise<void> {
    const hashes = new Set(this.#stored.map(({ sha256 }) => sha256));
    const kept = this.#pastDeletions.entries().filter(([sha256]) => hashes.has(sha256));
    this.#pastDeletions = new Map([...kept, ...added]);
    await this.#write(DELETIONS_SUFFIX, Object.fromEntries(this.#pastDeletions));
  }

  /** Adds an entry to the file, and drops those of revoked tokens. */
  async #saveCreator(added: string, creator: string): Promise<void> {
    const hashes = new Set(this.#stored.map(({ sha256 }) => sha256));
    const kept = this.#creators.entries().filter(([sha256]) => hashes.has(sha256));
    this.#creators = new Map([...kept, [added, creator]]);
    await this.#write(CREATORS_SUFFIX, Object.fromEntries(this.#creators));
  }

  async #write(suffix: string, content: unknown): Promise<void> {
    const path = this.#path + suffix;
    const options = { durable: true, mode: 0o600 };
    try {
      await writeAtomically(path, `${JSON.stringify(content, null, 2)}\n`, options);
    } catch (cause) {
      const text = `cannot write ${path}; fix that and try again: ${errorText(cause)}`;
      throw new PatinaError("TOKEN_FILE", text, { cause });
    }
  }

  #accept(token: StoredToken): void {
    const wasProtected = (): boolean => this.#protectedKeys.has(keyOf(token));
    this.#validByHash.set(token.sha256, token.scope === "app" ? { ...token, wasProtected } : token);
  }

  #setStored(tokens: readonly StoredToken[]): void {
    this.#stored = tokens;
    this.appTokens = tokens.filter((token) => token.scope === "app");
    this.#apps = new Set(this.appTokens.map(({ app }) => app));
  }

  #assertReadable(): void {
    if (this.#problem !== null) throw new PatinaError("TOKEN_FILE", this.#problem);
  }
}

/** `readTokenFiles` validates the rest, and is loaded only if the file exists. */
function asListOrObject(content: unknown): object | null {
  return typeof content === "object" ? content : null;
}

function asLists(content: unknown): [string, string[]][] | null {
  if (typeof content !== "object" || content === null || Array.isArray(content)) return null;
  const entries = Object.entries(content);
  return entries.every(([, list]) => asKeys(list) !== null) ? entries : null;
}

function asNames(content: unknown): [string, string][] | null {
  if (typeof content !== "object" || content === null || Array.isArray(content)) return null;
  return asKeys(Object.values(content)) && Object.entries(content);
}

function asKeys(content: unknown): string[] | null {
  return Array.isArray(content) && content.every((key) => typeof key === "string") ? content : null;
}

const FIELDS_SUFFIX = "-fields";
const METRICS_SUFFIX = "-metrics";
const DELETIONS_SUFFIX = "-deletions";
const CREATORS_SUFFIX = "-creators";
const PROTECTED_SUFFIX = "-protected";
const TOKENS_MAX = 10_000;
