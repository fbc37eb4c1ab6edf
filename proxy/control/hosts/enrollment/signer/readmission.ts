/**
 * Decides whether a join token readmits a host that cannot renew, because its certificate expired too long
 * ago or it has been removed. The host has proved possession of its key. An expired host keeps that key, so
 * it returns without a restart. A removed host has to join with new keys.
 */
import { DAY_MS } from "#base/text/duration.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { ipOfHost } from "./certified-record.ts";
import type { TokenRecord } from "./join-tokens.ts";
import { type HostRecord, Rejection, STATUS_REMOVED } from "../protocol.ts";
import { REMOVAL_DAYS } from "./removal-issuer.ts";

export interface LockedOutHost {
  readonly record: HostRecord;
  readonly isRemoved: boolean;
  /** The start of its certificate's validity. */
  readonly validFromMs: number;
}

/** Returns the keys with which a valid token readmits a host, or null if the token is for another host. */
export function readmissionOf(
  { record, isRemoved, validFromMs }: LockedOutHost,
  token: TokenRecord,
  nowMs: number,
): "same-keys" | "new-keys" | null {
  const isOwnToken = token.isReusable && token.id === record.tokenId;
  if (token.role !== record.role || (token.name !== record.name && !isOwnToken)) return null;
  // A boot script may contain a reusable token, and must not undo a removal.
  if (isRemoved) return token.isReusable ? null : "new-keys";
  // A removal that followed the last renewal may have expired since, so the keys cannot be trusted.
  return nowMs < validFromMs + REMOVAL_DAYS * DAY_MS ? "same-keys" : "new-keys";
}

/** Returns the rejection of a host without a suitable token. `cause` says why it cannot renew. */
export function lockedOut(record: HostRecord, cause: string, status = 403): Rejection {
  return new Rejection(status, `${cause}; ${readmissionSteps(record)}`);
}

export function removed(record: HostRecord): Rejection {
  const cause = `the host ${record.name} has been removed from the cluster`;
  return lockedOut(record, cause, STATUS_REMOVED);
}

/**
 * Adds why a token was rejected, without the advice after its semicolon. The status stays, because that of an
 * expired token would make the host conclude that it has been removed.
 */
export function withTokenProblem({ status, message }: Rejection, problem: string): Rejection {
  return new Rejection(status, `${problem.split(";")[0]}, and ${message}`);
}

function readmissionSteps(record: HostRecord): string {
  const { role, name, region, pool } = record;
  const flags = [`--role ${role} --name ${name} --region ${region}`];
  if (pool !== undefined) flags.push(`--pool ${pool}`);
  if (isOutboundOnly({ ip: ipOfHost(record) })) flags.push("--outbound-only");
  else if (record.isAssigned === true) flags.push(`--addr ${ipOfHost(record)}`);
  return `to readmit it, run \`patina join-token create ${flags.join(" ")}\` on a signer, and then the printed command on ${name}`;
}
