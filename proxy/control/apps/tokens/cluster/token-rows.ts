/**
 * The format of the `patina_tokens` table. HASH is the SHA-256 hash of a token's secret.
 *
 *     id           kind        record
 *     HASH         a CA's pin  the token, signed by that CA
 *     HASH         revoked     the token's name
 *     HASH         protected   empty; the token's app had access rules when it last had a row
 *     signer:HOST  a CA's pin  the row's ID, signed by that CA
 *
 * Each fact has a separate row, so no merge can replace a revocation with a token. During a rotation, a token
 * has one row for each CA. Unsigned rows can only restrict a token.
 */
import type { Statement } from "#replica/types.ts";
import { signRecord } from "../../../signed-record.ts";

export const TOKENS_TABLE = "patina_tokens";
export const RECORD_LABEL = "patina-token1";
export const SIGNER_PREFIX = "signer:";
export const TOKEN_ID = /^[0-9a-f]{64}$/;
/** Members ignore longer records. */
export const RECORD_LENGTH_MAX = 131_072;

/** A CA whose private key this host has. */
export interface SigningKey {
  readonly pin: string;
  readonly keyPem: string;
}

/** Returns the CAs that a signer's cluster trusts. */
export type KeySource = () => Promise<readonly SigningKey[]>;

/** The signed value. `token` is absent in a signer's row. */
export interface TokenRecord {
  readonly id: string;
  readonly token?: unknown;
  /** The deletions of the token's app that preceded it. Any other deletion revokes it. */
  readonly deletions?: readonly string[];
}

export function signRow(record: TokenRecord, { pin, keyPem }: SigningKey): Statement {
  return { sql: UPSERT, params: [record.id, pin, signRecord(RECORD_LABEL, record, keyPem)] };
}

export function revokeRows(id: string, name: string): Statement[] {
  return [{ sql: UPSERT, params: [id, "revoked", name] }, deleteRows(id)];
}

/** Deletes all rows of an ID, except for its revocation. */
export function deleteRows(id: string): Statement {
  return { sql: `DELETE FROM ${TOKENS_TABLE} WHERE id = ? AND kind <> 'revoked'`, params: [id] };
}

export function markProtected(id: string, isProtected: boolean): Statement {
  if (isProtected) return { sql: UPSERT, params: [id, "protected", ""] };
  return { sql: `DELETE FROM ${TOKENS_TABLE} WHERE id = ? AND kind = 'protected'`, params: [id] };
}

const UPSERT = `INSERT INTO ${TOKENS_TABLE} (id, kind, record) VALUES (?, ?, ?)
  ON CONFLICT (id, kind) DO UPDATE SET record = excluded.record WHERE record IS NOT excluded.record`;
