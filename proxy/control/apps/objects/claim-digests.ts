/**
 * Names the three reasons for which a claim has no digest. All are stored as the empty string, which matches
 * no declaration, so the source's next pass writes the object if it is declared and removes it otherwise.
 * A stored claim does not record which reason applies: read it with `hasDigest`.
 */
import type { Claim } from "#replica/store/write/origins.ts";

/** The object's write has started, and is not known to have succeeded. A restore resets all claims to this. */
export const DIGEST_UNCONFIRMED = "";

/** The source has written a document that it does not declare, such as one step of a staged change. */
export const DIGEST_INTERIM = "";

/** The source has accepted a change or taken the object over, and has yet to write it. */
export const DIGEST_PENDING = "";

/** Returns whether a claim identifies the declaration that was published. */
export function hasDigest(claim: Claim | null | undefined): boolean {
  return Boolean(claim?.digest);
}
