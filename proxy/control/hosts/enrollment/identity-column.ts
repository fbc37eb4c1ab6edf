/**
 * The replicated copy of a host's signed identity. It is the `address` column of the row in `nodes` that
 * registers the host's actor ID, which earlier releases and the routing table ignore.
 */
import type { X509Certificate } from "node:crypto";
import { identityTextOf, readIdentity } from "./host-identity.ts";

/** Returns the column for a trusted certificate, or null if that has no identity under this name. */
export function identityColumnOf(
  certificate: X509Certificate | undefined,
  name: string,
): string | null {
  const identity = certificate === undefined ? null : identityTextOf(certificate);
  const record = identity === null ? null : readIdentity(identity);
  if (record?.name !== name) return null;
  return JSON.stringify({ identity, expiry_ms: record.expireAfterMs });
}
