/**
 * The API tokens that every member accepts. docs/internals/decisions/0096-cluster-tokens.md has the design.
 *
 * A host accepts them once it has synced, and its list of revocations is confirmed. A new or restored host
 * gets that confirmation from a member that has it and holds the same tokens, or else from the operator. A
 * restore without a surviving member therefore cannot silently bring back a revoked token.
 */
import { hash, randomBytes, type KeyObject } from "node:crypto";
import { errorText, PatinaError } from "#base/errors.ts";
import { type FileReader, type FileWatch, watchFiles } from "#base/file-watch.ts";
import type { Logger } from "#base/logger.ts";
import { every } from "#base/periodic-task.ts";
import { Repeats } from "#base/repeats.ts";
import { serialQueue } from "#base/serial-task.ts";
import { setCondition } from "#model/conditions/conditions.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import type { Replica } from "#replica/replica.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import type { ActorId, Statement } from "#replica/types.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import type { Member } from "../../../member-api.ts";
import { CLUSTER_SECRET_PREFIX, type AppGrant, type TokenInfo } from "../../../token-info.ts";
import { OpenRequests } from "../open-requests.ts";
import type { StoredToken } from "../token-documents.ts";
import { RevocationFile } from "./revocation-file.ts";
import { type AppState, RowRepair } from "./row-repair.ts";
import { type Confirmations, type Poll, TokenPoll } from "./token-poll.ts";
import {
  type KeySource,
  RECORD_LENGTH_MAX,
  revokeRows,
  SIGNER_PREFIX,
  signRow,
  type SigningKey,
  TOKEN_ID,
  TOKENS_TABLE,
} from "./token-rows.ts";
import { TokenTable } from "./token-table.ts";

export interface ClusterTokensOptions {
  readonly node: string;
  readonly replica: Pick<Replica, "direct" | "publish"> & {
    readonly store: Pick<Replica["store"], "select" | "watchTable">;
    readonly completeness: Pick<Replica["completeness"], "state">;
  };
  readonly synced: Promise<void>;
  /** Whether the database comes from a backup or a snapshot, and has not caught up since. */
  readonly isRestored: boolean;
  /** Returns the other members, including those that are down. */
  readonly listOthers: () => Promise<readonly Pick<Member, "name" | "actorId" | "isUp">[]>;
  /** The file with the certificates of the CAs that this host trusts. */
  readonly caFile: string;
  readonly revocationsPath: string;
  /** Returns the cluster's CAs on a signer. Null on other hosts. */
  readonly loadKeys: KeySource | null;
  readonly log: Logger;
}

export interface Revocation extends Confirmations {
  /** The names of the revoked tokens. */
  readonly revoked: readonly string[];
}

/** Receives the apps whose tokens have been read. A starting host waits for it before it accepts tokens. */
type AppsListener = (apps: readonly string[]) => Promise<void>;

export class ClusterTokens {
  /** Resolves when the rows of the first sync have been read. `start` sets it. */
  loaded: Promise<void> = Promise.resolve();
  readonly #options: ClusterTokensOptions;
  readonly #resources = new DisposableStack();
  readonly #revocations: RevocationFile;
  readonly #requests = new OpenRequests();
  readonly #appStates = new Map<string, AppState>();
  readonly #table: TokenTable;
  readonly #repair: RowRepair;
  readonly #poll: TokenPoll;
  readonly #follower: TableFollower;
  readonly #caWatch: FileWatch;
  readonly #enqueueRead = serialQueue();
  readonly #enqueueCreation = serialQueue();
  readonly #failures = new Repeats();
  #authorities: ReadonlyMap<string, KeyObject> = new Map();
  #onAppTokens: AppsListener | null = null;
  #hasSynced = false;
  /** Set on a host that has started without peers, although its cluster has other members. */
  #awaitsPeer = false;
  #unconfirmedTicks = 0;
  #ticks = 0;
  /** The keys with which a signer repairs rows, or null if they must be read again. */
  #keys: readonly SigningKey[] | null = null;

  constructor(options: ClusterTokensOptions) {
    const { node, replica, caFile, log } = (this.#options = options);
    const { store, direct } = replica;
    this.#caWatch = watchFiles([caFile], (read) => this.#readAuthorities(read));
    this.#readAuthorities();
    this.#revocations = new RevocationFile(options.revocationsPath);
    this.#table = new TokenTable({
      store,
      revocations: this.#revocations,
      authorities: () => this.#authorities,
      isProtected: (app) => this.#appStates.get(app)?.isProtected === true,
      onDropped: (id) => this.#requests.abort(id),
    });
    const write = (statements: Statement[], ids: string[]) => this.#write(statements, ids);
    this.#repair = new RowRepair({ node, table: this.#table, apps: this.#appStates, write });
    const serve = (poll: Poll, sender: ActorId) => this.#serve(poll, sender);
    this.#poll = new TokenPoll({ direct, listOthers: options.listOthers, serve, log });
    this.#resources.defer(() => this.#poll.close());
    this.#follower = new TableFollower({
      store,
      table: TOKENS_TABLE,
      readAll: async () => {
        for await (const ids of this.#table.listIds()) await this.#read(ids);
      },
      readKeys: (keys) => this.#read((JSON.parse(keys) as unknown[][]).map(([id]) => String(id))),
      onError: (error) => this.#logFailure(error),
    });
    this.#resources.defer(() => this.#follower.stop());
  }

  /** Starts to follow the rows. The signatures are verified in the background, during the first sync. */
  async start(onAppTokens: AppsListener): Promise<void> {
    const { replica, synced } = this.#options;
    this.#onAppTokens = onAppTokens;
    await this.#revocations.load(this.#options).catch((error) => this.#logFailure(error));
    await this.#follower.start();
    void this.#follower.restart();
    const isAlone = replica.completeness.state === "alone";
    this.loaded = synced.then(async () => {
      await this.#follower.restart();
      this.#awaitsPeer = isAlone && this.#table.size > 0;
      await this.#checkPeers().catch((error: unknown) => this.#logFailure(error));
      await this.#seekConfirmation(replica.direct.members());
      this.#hasSynced = true;
    });
    const logFailure = (error: unknown) => this.#logFailure(error);
    this.#resources.use(every(TICK_MS, () => this.#tick(), logFailure));
  }

  stop(): void {
    this.#resources.dispose();
  }

  get isSigner(): boolean {
    return this.#options.loadKeys !== null;
  }

  /** Returns the names of the hosts that can create tokens, including those that are down or gone. */
  listSigners(): string[] {
    return this.#table.signers;
  }

  /** The IDs of each app's tokens. */
  get apps(): ReadonlyMap<string, unknown> {
    return this.#table.idsByApp;
  }

  get appTokens(): readonly (TokenInfo & AppGrant)[] {
    return this.#table.appTokens;
  }

  /** Returns all tokens, including expired ones. */
  list(): StoredToken[] {
    return this.#table.list();
  }

  /**
   * Returns the token with this secret, or null if it is unknown, revoked or expired. Throws `TOKEN_UNAVAILABLE`
   * if this host may lack the token or its revocation.
   */
  find(secret: string): StoredToken | null {
    const id = hash("sha256", secret);
    if (this.#revocations.has(id)) return null;
    this.#assertSynced();
    const token = this.#table.entries.get(id)?.token ?? null;
    if (token === null || Date.now() >= (token.expires_at ?? Infinity)) return null;
    this.#assertConfirmed();
    return token;
  }

  /** Calls `abort` when the token is revoked or expires. Returns a function that cancels this. */
  watch({ sha256, expires_at: expiresAt }: StoredToken, abort: () => void): () => void {
    return this.#requests.watch(sha256, expiresAt, abort);
  }

  /** Returns whether a token has been revoked since it authenticated a request. */
  isRevoked(token: AppGrant): boolean {
    return !("sha256" in token) || !this.#table.entries.has(String(token.sha256));
  }

  /** Throws `TOKEN_SIGNER` unless this host can create tokens. */
  assertSigner(): KeySource {
    const { loadKeys, node } = this.#options;
    if (loadKeys !== null) return loadKeys;
    const where = this.listSigners().join(" or ") || "the host where you ran patina init";
    const text = `only a signer creates cluster tokens, and ${node} is not one; send the request to ${where}`;
    throw new PatinaError("TOKEN_SIGNER", text);
  }

  /** Signs and publishes a token, and waits until the live members accept it. */
  async create(
    token: TokenInfo,
    deletions: readonly string[],
  ): Promise<Confirmations & { readonly secret: string }> {
    const secret = CLUSTER_SECRET_PREFIX + randomBytes(32).toString("base64url");
    const id = hash("sha256", secret);
    await this.#enqueueCreation(async () => {
      const keys = await this.#loadTrustedKeys();
      this.#assertSynced();
      // Without tokens, there is nothing that a lost revocation could concern.
      if (this.#table.size === 0) this.#revocations.confirm();
      this.#assertConfirmed();
      await this.#revocations.save();
      const record = { id, token, deletions };
      this.#assertRoomFor(token.name, JSON.stringify(record));
      const signerId = SIGNER_PREFIX + this.#options.node;
      const records = this.#table.entries.has(signerId) ? [record] : [record, { id: signerId }];
      const rows = records.flatMap((one) => keys.map((key) => signRow(one, key)));
      if (!(await this.#write(rows, [id, signerId]))) throw unavailable("writes are paused");
    });
    const { name, scope } = token;
    const text = `created the cluster token ${name}`;
    this.#options.log.info?.("api-token-created", text, { name, scope });
    return { secret, ...(await this.#poll.awaitAll("accepts", [id])) };
  }

  /** Revokes the tokens with this name. If they are revoked already, it waits for the members again. */
  async revoke(name: string): Promise<Revocation> {
    const revocation = await this.revokeWhere((token) => token.name === name);
    if (revocation.revoked.length > 0) return revocation;
    const rows = await this.#options.replica.store.select(REVOKED_BY_NAME, [name]);
    const ids = rows.map(([id]) => String(id)).filter((id) => TOKEN_ID.test(id));
    if (ids.length === 0) this.#assertSynced();
    return await this.#revokeIds(new Map(ids.map((id) => [id, name])));
  }

  /** Revokes the matching tokens, aborts their requests, and waits until the live members have done so too. */
  revokeWhere(matches: (token: TokenInfo) => boolean): Promise<Revocation> {
    const tokens = this.list().filter(matches);
    return this.#revokeIds(new Map(tokens.map(({ sha256, name }) => [sha256, name])));
  }

  /** Revokes each token whose app has a deletion that did not precede the token. Every member does this itself. */
  applyDeletions(deletionsByApp: ReadonlyMap<string, readonly string[]>): void {
    for (const [app, deletions] of deletionsByApp) {
      for (const id of this.#table.idsByApp.get(app) ?? []) {
        const past = new Set(this.#table.entries.get(id)?.record.deletions);
        if (deletions.some((one) => !past.has(one))) this.#table.revoke(id);
      }
    }
  }

  /** Receives the state of existing apps that have tokens. */
  recordApps(states: ReadonlyMap<string, AppState>): void {
    for (const [app, state] of states) {
      this.#appStates.set(app, state);
      this.#repair.check(this.#table.idsByApp.get(app) ?? []);
    }
  }

  /** Accepts the tokens that this host has. Returns false if it already did. The other members follow. */
  async confirm(): Promise<boolean> {
    const wasWaiting = this.#awaitsPeer && !this.#isSynced;
    if (this.#hasSynced) this.#awaitsPeer = false;
    this.#assertSynced();
    const isNew = (wasWaiting || !this.#revocations.isConfirmed) && this.#table.size > 0;
    if (isNew) this.#revocations.confirm();
    await this.#revocations.save();
    return isNew;
  }

  async #revokeIds(namesById: ReadonlyMap<string, string>): Promise<Revocation> {
    const ids = [...namesById.keys()];
    if (ids.length === 0) return { revoked: [], unconfirmed: [], offline: [] };
    for (const [id, name] of namesById) {
      this.#table.revoke(id);
      this.#options.log.info?.("api-token-revoked", `revoked the cluster token ${name}`, { name });
    }
    const rows = [...namesById].flatMap(([id, name]) => revokeRows(id, name));
    // The messages do not wait for the database, and `RowRepair` writes the rows if writes are paused now.
    const [confirmations] = await Promise.all([
      this.#poll.awaitAll("revoked", ids),
      this.#revocations.save(),
      this.#write(rows, ids),
    ]);
    return { revoked: [...new Set(namesById.values())], ...confirmations };
  }

  async #serve({ kind, values }: Poll, sender: ActorId): Promise<boolean> {
    if (kind === "revoked") {
      for (const id of values) this.#table.revoke(id);
      await this.#revocations.save();
      return true;
    }
    if (!this.#isSynced) return false;
    if (kind === "digest") return this.#revocations.isConfirmed && values[0] === this.#table.digest;
    if (!values.every((id) => this.#table.entries.has(id))) return false;
    await this.#seekConfirmation([sender]);
    return this.#revocations.isConfirmed;
  }

  async #seekConfirmation(members: readonly ActorId[]): Promise<void> {
    if (this.#revocations.isConfirmed || this.#table.size === 0) return;
    if (await this.#poll.findWitness(members, this.#table.digest)) this.#revocations.confirm();
  }

  /** The first host of a cluster has no bootstrap peers, so the replica does not wait for members that are down. */
  async #checkPeers(): Promise<void> {
    const { replica, listOthers } = this.#options;
    if (!this.#awaitsPeer) return;
    if (replica.completeness.state === "complete" || (await listOthers()).length === 0)
      this.#awaitsPeer = false;
  }

  async #tick(): Promise<void> {
    const { replica, log } = this.#options;
    // The replica's certificate watcher logs a CA file that cannot be read.
    const hasNewCa = (await this.#caWatch.poll()).kind === "changed";
    if (hasNewCa) void this.#follower.restart();
    if (hasNewCa || ++this.#ticks % KEY_TICKS === 0) this.#keys = null;
    await this.#checkPeers();
    if (this.#isSynced) await this.#seekConfirmation(replica.direct.members());
    const isRejecting = this.#hasSynced && !(this.#isSynced && this.#revocations.isConfirmed);
    this.#unconfirmedTicks = isRejecting && this.#table.size > 0 ? this.#unconfirmedTicks + 1 : 0;
    const isLasting = this.#unconfirmedTicks >= UNCONFIRMED_TICKS;
    setCondition(log, "cluster-tokens-unconfirmed", isLasting ? UNCONFIRMED_TEXT : null);
    for (const app of this.#appStates.keys()) if (!this.apps.has(app)) this.#appStates.delete(app);
    if (this.#isSynced && this.#table.entries.size + this.#table.leftovers.size > 0) {
      const keys = this.isSigner ? (this.#keys ??= await this.#loadTrustedKeys()) : null;
      await this.#repair.run({ memberCount: replica.direct.members().length + 1, keys });
    }
    if (!this.#revocations.isSaved) await this.#revocations.save();
  }

  /** Omits a CA that this host does not trust yet, because it could not verify its own rows. */
  async #loadTrustedKeys(): Promise<SigningKey[]> {
    const keys = (await this.assertSigner()()).filter(({ pin }) => this.#authorities.has(pin));
    if (keys.length > 0) return keys;
    const text = `signer.ca_dir has no key of a CA in ${this.#options.caFile}; copy the directory from another signer`;
    throw new PatinaError("TOKEN_SIGNER", text);
  }

  async #write(statements: Statement[], ids: string[]): Promise<boolean> {
    if (!(await this.#options.replica.publish(statements))) return false;
    await this.#read(ids);
    return true;
  }

  async #read(ids: readonly string[]): Promise<void> {
    await this.#enqueueRead(() => this.#table.read(ids));
    this.#repair.check(ids);
    const tokens = ids.flatMap((id) => this.#table.entries.get(id)?.token ?? []);
    const apps = tokens.flatMap((token) => (token.scope === "app" ? token.app : []));
    if (apps.length > 0) await this.#onAppTokens?.(apps);
  }

  #readAuthorities(read?: FileReader): void {
    const keys = certificatesIn(this.#options.caFile, read).map(({ publicKey }) => publicKey);
    this.#authorities = new Map(keys.map((key) => [pinOf(key), key]));
  }

  get #isSynced(): boolean {
    const { state } = this.#options.replica.completeness;
    return this.#hasSynced && (state === "complete" || (state === "alone" && !this.#awaitsPeer));
  }

  #assertSynced(): void {
    if (this.#isSynced) return;
    const fix = this.#awaitsPeer ? "patina tokens confirm" : "patina sync accept-loss";
    throw unavailable(
      "this host has not synced with its cluster yet, so it may lack a cluster token or its revocation;" +
        ` retry, or run ${fix} if no other member will return`,
    );
  }

  #assertConfirmed(): void {
    if (!this.#revocations.isConfirmed) throw unavailable(UNCONFIRMED_TEXT);
  }

  #assertRoomFor(name: string, json: string): void {
    const reject = (text: string): never => {
      throw new PatinaError("TOKEN_CONFLICT", text);
    };
    if (this.#table.entries.values().some(({ token }) => token?.name === name))
      reject(`a token named ${name} exists; choose another name`);
    if (this.#table.size >= TOKENS_MAX)
      reject(`this cluster has ${TOKENS_MAX} tokens; revoke some`);
    // Base64 adds a third.
    if (Buffer.byteLength(json) > RECORD_LENGTH_MAX / 2) reject("the token's grants exceed 64 KiB");
  }

  #logFailure(error: unknown): void {
    const times = this.#failures.count(performance.now());
    const text = `cannot update the cluster tokens; retrying: ${errorText(error)}`;
    if (times > 0) this.#options.log.warn?.("cluster-tokens-not-updated", text, { times });
  }
}

function unavailable(text: string): PatinaError {
  return new PatinaError("TOKEN_UNAVAILABLE", text, { details: { retryAfterSeconds: 1 } });
}

const UNCONFIRMED_TEXT =
  "this host rejects cluster tokens, because no member has confirmed that it has all revocations; if no" +
  " other member survives, review patina tokens list and run patina tokens confirm";
const REVOKED_BY_NAME = `SELECT id FROM ${TOKENS_TABLE} WHERE kind = 'revoked' AND record = ?
  ORDER BY rowid DESC LIMIT 12`;
const TICK_MS = 1_000;
const KEY_TICKS = 10;
/** Leaves time for the first sync with members that restart together with this host. */
const UNCONFIRMED_TICKS = 15;
/** A host verifies every token when it starts, which takes about a millisecond each. */
const TOKENS_MAX = 20_000;
