/** Verifies the clients of a member's uplink port. */
import type { X509Certificate } from "node:crypto";
import { assert } from "#base/errors.ts";
import { failure, success, type Result } from "#base/result.ts";
import { REMOVED_TEXT } from "#proxy/removals/own-removal.ts";
import {
  HOST_POLICIES,
  type HostPolicy,
  type IdentifiedHost,
  type Revocations,
  verifyHost,
} from "#proxy/tls/host-verifier.ts";
import { type CertifiedHost, claimedIdentityOf } from "#proxy/tls/restricted-claim.ts";
import { movedText } from "../../copies/own-move.ts";
import { readIdentity } from "../../enrollment/host-identity.ts";

export interface ClientEvidence extends Revocations {
  /** Returns the CAs that this member currently trusts. */
  readonly authorities: () => readonly X509Certificate[];
  /** See `Expiry.findMove`. */
  readonly findMove?: (certificate: X509Certificate) => string | null;
}

/** Returns the host that a client's certificate identifies, or the message with which it is rejected. */
export function verifyClient(
  certificate: X509Certificate | undefined,
  policy: HostPolicy,
  { authorities, isRemoved, isSuperseded, findMove }: ClientEvidence,
): Result<IdentifiedHost, string> {
  const evidence = { authorities: authorities(), isRemoved, isSuperseded };
  const host = verifyHost(certificate, policy, evidence, Date.now());
  if (host.ok) return host;
  const { reason, message } = host.error;
  const moved =
    reason === "superseded" && certificate && readIdentity(findMove?.(certificate) ?? "");
  if (moved) return failure(movedText(moved));
  return failure(reason === "removed" || reason === "superseded" ? REMOVED_TEXT : message);
}

/** Like `verifyClient`, but requires a restricted host, and also returns its pool and address. */
export function verifyRestrictedClient(
  certificate: X509Certificate | undefined,
  evidence: ClientEvidence,
): Result<CertifiedHost, string> {
  const host = verifyClient(certificate, HOST_POLICIES.uplinkHost, evidence);
  if (!host.ok) return host;
  const identity = claimedIdentityOf(certificate);
  assert(identity !== undefined, "the policy accepts only restricted hosts");
  return success(identity);
}
