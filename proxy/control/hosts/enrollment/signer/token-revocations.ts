/**
 * Statements about join tokens. They have the form of removals, so every release since 0.2 stores and
 * forwards them. Their names start with an underscore, which no host's name can.
 *
 *     _token.ID          the token is revoked
 *     _unconfirmed.TIME  a signer was restored without any member, so earlier revocations may be lost
 *     _confirmed.TIME    the operator or a surviving member has cancelled that statement
 */
import { DAY_MS } from "#base/text/duration.ts";
import type { RemovalStatement } from "#proxy/removals/removal.ts";

/** Maximum lifetime of a reusable token, which equals that of a new CA. */
export const REUSABLE_TTL_MAX_MS = 1_825 * DAY_MS;

export function revocationOf(tokenId: string, expiresAtMs: number): RemovalStatement {
  return statementOf(`_token.${tokenId}`, expiresAtMs);
}

export function isRevoked(tokenId: string, statements: readonly RemovalStatement[]): boolean {
  return statements.some(({ name }) => name === `_token.${tokenId}`);
}

export function unconfirmedAt(atMs: number): RemovalStatement {
  return statementOf(`_unconfirmed.${atMs}`, atMs + REUSABLE_TTL_MAX_MS);
}

export function confirmationOf(atMs: number): RemovalStatement {
  return statementOf(`_confirmed.${atMs}`, atMs + REUSABLE_TTL_MAX_MS);
}

/** Returns the times of the restores that have not been confirmed. */
export function unconfirmedTimes(statements: readonly RemovalStatement[]): number[] {
  const timesOf = (prefix: string): number[] =>
    statements.flatMap(({ name }) => (name.startsWith(prefix) ? Number(name.split(".")[1]) : []));
  const confirmed = new Set(timesOf("_confirmed."));
  return timesOf("_unconfirmed.").filter((atMs) => !confirmed.has(atMs));
}

/** A removal needs a key, so these statements name one that no host has. */
function statementOf(name: string, expiresAtMs: number): RemovalStatement {
  return { name, keys: ["0".repeat(40)], successor: null, expiresAtMs };
}

export const UNCONFIRMED_TEXT =
  "the signer was restored without reaching a member, so it may lack removals and revocations; if no" +
  " member survives, run patina join-token confirm on the signer";
