/**
 * Decides whether a new host may have a name, and whether a host may change its address.
 *
 * A name owns apps and hostnames, and may have a grant. It therefore passes from a dead host only within
 * its region, after a grace period, and with that host's reusable token or a token for the name.
 */
import { printDuration } from "#base/text/duration.ts";
import { blockedNamesOf, type RemovalStatement } from "#proxy/removals/removal.ts";
import type { Census } from "./census.ts";
import type { TokenRecord } from "./join-tokens.ts";
import { Rejection, STATUS_RETRY, type HostRecord } from "../protocol.ts";

/** The part of a token that concerns names. Its ID is null for a host that has the CA keys. */
export type NameClaim = Pick<
  TokenRecord,
  "name" | "region" | "pool" | "isReusable" | "createdAtMs" | "expireAfterMs"
> & { readonly id: string | null };

/** The host that has a name. Only a row is known of one whose certificate has no identity. */
export type Holder = Pick<HostRecord, "name" | "region" | "tokenId">;

export type Liveness = Pick<Census, "downForMs" | "isUnknown">;

/** Returns why a token can never take a host's name, or null if it can once that host is dead. */
export function claimObstacle(claim: NameClaim, holder: Holder): Rejection | null {
  const { name, region, tokenId } = holder;
  const fixes = `choose another name, or run patina hosts remove ${name} on a signing host`;
  if (region !== claim.region)
    return new Rejection(409, `${takenText(name)} in the region ${region}; ${fixes}`);
  // A pool's token generates names, and must not inherit a host's grant through a collision.
  const isSameToken = claim.isReusable && claim.id === tokenId && claim.pool === undefined;
  if (claim.name === name || isSameToken) return null;
  const fix = `to replace it, use its reusable token or one created with --name ${name}`;
  return new Rejection(409, `${takenText(name)}; ${fix}, ${fixes}`);
}

/** Returns why a host's name is not free yet, or null if it has been down for the grace period. */
export function graceObstacle(
  { name, region }: Holder,
  liveness: Liveness | null,
  graceMs: number,
): Rejection | null {
  const downForMs = liveness?.downForMs(name) ?? null;
  const grace = `signer.name_grace_ms (${printDuration(graceMs)})`;
  let reason = `; its name is free once it has been down for ${grace}`;
  if (downForMs === null) reason = ` and is running${reason}`;
  else if (liveness?.isUnknown(region) === true) reason = `, and ${unknownText(region)}`;
  else if (downForMs >= graceMs) return null;
  return new Rejection(STATUS_RETRY, takenText(name) + reason);
}

/** Returns why a host cannot move to another address. A copy of its disk must not displace it. */
export function moveObstacle(host: HostRecord, liveness: Liveness | null): Rejection | null {
  if (liveness?.isUnknown(host.region) === true)
    return new Rejection(STATUS_RETRY, unknownText(host.region));
  if (liveness?.downForMs(host.name) !== null) return null;
  const fix = "if this host is a copy of it, delete this host's config and data directory";
  return new Rejection(
    STATUS_RETRY,
    `${host.name} is still running at its recorded address; ${fix}`,
  );
}

/**
 * Returns a rejection if the operator has removed the name since an autoscaler's token was created. A
 * removed host that boots with an empty disk would otherwise rejoin by itself.
 */
export function removalObstacle(
  claim: NameClaim,
  name: string,
  removal: { readonly statements: readonly RemovalStatement[]; readonly atMs: number },
): Rejection | null {
  if (!claim.isReusable || claim.expireAfterMs === undefined) return null;
  if (blockedNamesOf(removal.statements).get(name) !== true) return null;
  if ((claim.createdAtMs ?? 0) > removal.atMs) return null;
  const fix = `to admit it again, create a token with --name ${name}`;
  return new Rejection(410, `the host ${name} has been removed from the cluster; ${fix}`);
}

function takenText(name: string): string {
  return `a host named ${name} has already joined`;
}

function unknownText(region: string): string {
  return `no member in ${region} can report whether the host is running; check that the signer can reach their gossip ports`;
}
