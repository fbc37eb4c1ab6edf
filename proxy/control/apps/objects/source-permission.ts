/** Decides which access settings a source may weaken when it writes an app. */
import { ACCESS_SETTINGS } from "#model/settings/access-settings.ts";
import type { Claim } from "#replica/store/write/origins.ts";
import type { Permission } from "../../../filters/access-resolution.ts";
import { DIGEST_INTERIM, hasDigest } from "./claim-digests.ts";

interface SourceWrite {
  readonly claim: Claim;
  /** The claim of the app's last write. A site's accepted edit has the entries of its previous copy there. */
  readonly previous: Claim | null | undefined;
  /** Whether the app is a published site that this host has a record of. */
  readonly isSite: boolean;
}

export function permissionOf({ claim, previous, isSite }: SourceWrite): Permission {
  // An intermediate version is derived from the published one.
  if (claim.source !== "files" || claim.digest === DIGEST_INTERIM) return { names: [] };
  if (previous?.source === "files" && previous.accessEntries)
    return { edited: previous.accessEntries };
  // Version 0.7 did not record the entries. A site has none after it has changed its owner without an edit.
  const isAccepted = isSite || (hasDigest(previous) && !previous?.accessEntries);
  return isAccepted ? { names: ACCESS_SETTINGS } : "first";
}
