/**
 * Holds the tokens and signers whose rows in `patina_tokens` a trusted CA has signed, without the revoked tokens.
 * Each signature is verified once, when its row is read, so a request costs only a hash and a lookup.
 */
import { hash, type KeyObject } from "node:crypto";
import { isObject } from "#model/settings/setting-values.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { PAGE_ROWS } from "#replica/store/thread/table-follower.ts";
import { checkSignature, readRecordValue } from "../../../signed-record.ts";
import type { AppGrant, TokenInfo } from "../../../token-info.ts";
import { loadTokenDocuments } from "../api-tokens.ts";
import type { StoredToken } from "../token-documents.ts";
import type { RevocationFile } from "./revocation-file.ts";
import {
  RECORD_LABEL,
  RECORD_LENGTH_MAX,
  SIGNER_PREFIX,
  TOKEN_ID,
  TOKENS_TABLE,
  type TokenRecord,
} from "./token-rows.ts";

/** The verified rows of one ID. */
export interface Entry {
  readonly record: TokenRecord;
  /** Null for a signer, and for a token with a field from a later version, which may be a restriction. */
  readonly token: StoredToken | null;
  /** The hash of each verified row, by the pin of its CA. */
  signatures: ReadonlyMap<string, string>;
  /** Whether the token has a row of the kind `protected`. */
  isMarked: boolean;
}

interface TokenTableOptions {
  readonly store: Pick<StoreClient, "select">;
  readonly revocations: Pick<RevocationFile, "has" | "add">;
  /** Returns the public keys of the trusted CAs by pin. */
  readonly authorities: () => ReadonlyMap<string, KeyObject>;
  /** Returns whether this host has last seen an app with access rules. */
  readonly isProtected: (app: string) => boolean;
  /** Called when a token stops being valid. */
  readonly onDropped: (id: string) => void;
}

export class TokenTable {
  /** The names of the revoked tokens that still have signed rows, by ID. */
  readonly leftovers = new Map<string, string>();
  readonly #options: TokenTableOptions;
  readonly #entries = new Map<string, Entry>();
  readonly #idsByApp = new Map<string, Set<string>>();
  readonly #signers = new Set<string>();
  #appTokens: readonly (TokenInfo & AppGrant)[] | null = null;
  #digest = 0n;

  constructor(options: TokenTableOptions) {
    this.#options = options;
  }

  /** The number of tokens, including expired ones. */
  get size(): number {
    return this.#entries.size - this.#signers.size;
  }

  /** Equal on two hosts if they have the same tokens. */
  get digest(): string {
    return this.#digest.toString(16).padStart(64, "0");
  }

  get entries(): ReadonlyMap<string, Entry> {
    return this.#entries;
  }

  get idsByApp(): ReadonlyMap<string, ReadonlySet<string>> {
    return this.#idsByApp;
  }

  get signers(): string[] {
    return [...this.#signers].map((id) => id.slice(SIGNER_PREFIX.length)).toSorted();
  }

  get appTokens(): readonly (TokenInfo & AppGrant)[] {
    return (this.#appTokens ??= this.list().filter((token) => token.scope === "app"));
  }

  list(): StoredToken[] {
    return [...this.#entries.values()].flatMap(({ token }) => token ?? []);
  }

  /** Revokes a token on this host, even if its rows have not arrived yet. */
  revoke(id: string): void {
    this.#options.revocations.add(id);
    const entry = this.#entries.get(id);
    if (entry !== undefined) this.leftovers.set(id, entry.token?.name ?? "");
    this.#drop(id);
  }

  /** Yields the IDs of all rows and of all entries, in pages. */
  async *listIds(): AsyncGenerator<string[]> {
    const unseen = new Set(this.#entries.keys());
    for (let after = 0n; ;) {
      const page = await this.#options.store.select(ALL_IDS, [after]);
      const ids = page.map(([id]) => String(id));
      for (const id of ids) unseen.delete(id);
      if (ids.length > 0) yield ids;
      if (page.length < PAGE_ROWS) break;
      after = BigInt(String(page.at(-1)?.[1]));
    }
    const rest = [...unseen];
    while (rest.length > 0) yield rest.splice(0, PAGE_ROWS);
  }

  /** Reads the rows of these IDs again. Calls must not overlap. */
  async read(ids: readonly string[]): Promise<void> {
    const kinds = [...this.#options.authorities().keys(), "revoked", "protected"];
    const params = [ids, kinds].map((list) => JSON.stringify(list));
    const rows = (await this.#options.store.select(ROWS, params)).map((row) => row.map(String));
    const rowsById = Map.groupBy(rows, ([id]) => id);
    for (const id of new Set(ids)) {
      const records = (rowsById.get(id) ?? []).map(([, kind = "", text = ""]) => [kind, text]);
      await this.#apply(id, new Map(records as [string, string][]));
    }
  }

  async #apply(id: string, recordsByKind: ReadonlyMap<string, string>): Promise<void> {
    const isToken = TOKEN_ID.test(id);
    if (!isToken && !id.startsWith(SIGNER_PREFIX)) return;
    if (isToken && recordsByKind.has("revoked")) this.revoke(id);
    const { record, signatures } = await this.#verify(id, recordsByKind);
    this.leftovers.delete(id);
    if (record === null) return this.#drop(id);
    const isMarked = recordsByKind.has("protected");
    const known = this.#entries.get(id);
    if (known !== undefined) return void Object.assign(known, { signatures, isMarked });
    const token = isToken ? (await loadTokenDocuments()).readClusterToken(record) : null;
    if (this.#options.revocations.has(id)) this.leftovers.set(id, token?.name ?? "");
    else this.#add(id, { record, token, signatures, isMarked });
  }

  async #verify(id: string, recordsByKind: ReadonlyMap<string, string>) {
    const verified = this.#entries.get(id)?.signatures;
    const signatures = new Map<string, string>();
    let record: TokenRecord | null = null;
    for (const [pin, key] of this.#options.authorities()) {
      const text = recordsByKind.get(pin) ?? "";
      const value = readRecordValue(RECORD_LABEL, text);
      // Without this test, a signed record could be copied to the hash of another secret.
      if (!isObject(value) || value["id"] !== id) continue;
      const rowHash = hash("sha256", text, "base64");
      if (verified?.get(pin) !== rowHash && !(await checkSignature(text, key))) continue;
      signatures.set(pin, rowHash);
      record = value as unknown as TokenRecord;
    }
    return { record, signatures };
  }

  #add(id: string, entry: Entry): void {
    const { token } = entry;
    if (token?.scope === "app") {
      const wasProtected = (): boolean => entry.isMarked || this.#options.isProtected(token.app);
      Object.assign(token, { wasProtected });
      this.#idsByApp.getOrInsert(token.app, new Set()).add(id);
      this.#appTokens = null;
    }
    this.#entries.set(id, entry);
    if (id.startsWith(SIGNER_PREFIX)) this.#signers.add(id);
    else this.#digest ^= BigInt(`0x${id}`);
  }

  #drop(id: string): void {
    const token = this.#entries.get(id)?.token;
    if (!this.#entries.delete(id) || this.#signers.delete(id)) return;
    this.#digest ^= BigInt(`0x${id}`);
    if (token?.scope === "app") {
      const ids = this.#idsByApp.get(token.app);
      if (ids?.delete(id) && ids.size === 0) this.#idsByApp.delete(token.app);
      this.#appTokens = null;
    }
    this.#options.onDropped(id);
  }
}

const ALL_IDS = `SELECT id, rowid FROM ${TOKENS_TABLE} WHERE rowid > ? ORDER BY rowid LIMIT ${PAGE_ROWS}`;
const ROWS = `SELECT id, kind, iif(length(record) <= ${RECORD_LENGTH_MAX}, record, '') FROM ${TOKENS_TABLE}
  WHERE id IN (SELECT value FROM json_each(?)) AND kind IN (SELECT value FROM json_each(?))`;
