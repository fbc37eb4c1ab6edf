/**
 * Recognizes a host whose name a later host has taken. The later host's signed identity is the proof, so the
 * rejection lasts as long as that host, and covers every earlier one without a file for each.
 */
import type { X509Certificate } from "node:crypto";
import { ownRecordOf, readIdentity, verifyIdentity } from "../enrollment/host-identity.ts";

interface Evidence {
  /** Returns the identities in the cluster's rows for a name. Any member can write them. */
  readonly identitiesOf: (name: string) => readonly string[];
  readonly authorities: () => readonly X509Certificate[];
  readonly isRevoked: (pin: string) => boolean;
}

/** The caller must have verified `certificate`. */
export function isPredecessor(certificate: X509Certificate, evidence: Evidence): boolean {
  const host = ownRecordOf(certificate);
  if (host === null) return false;
  return evidence.identitiesOf(host.name).some((text) => {
    const other = readIdentity(text);
    if (other?.name !== host.name || other.id === host.id || evidence.isRevoked(other.id))
      return false;
    const isLater = other.joinedAtMs > host.joinedAtMs;
    return isLater && verifyIdentity(text, evidence.authorities()) !== null;
  });
}
