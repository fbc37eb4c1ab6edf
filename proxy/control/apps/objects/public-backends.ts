/**
 * Keeps a name that has had a public address from moving to loopback. Its DNS may belong to a third party, who could
 * otherwise publish a local service of this host. The resolver drops link-local and unspecified addresses of any name.
 */
import { LOOPBACK } from "#base/net/network-set.ts";
import { isPrivate } from "#base/net/private-networks.ts";
import { failure, success } from "#base/result.ts";
import type { NamedService } from "#replica/store/write/origins.ts";
import type { Answer } from "./name-resolver.ts";

/** Returns whether a service's name has a public address, or has had one. */
export function hasBeenPublic({ ip, wasPublic }: NamedService): boolean {
  return wasPublic === true || !isPrivate(ip);
}

/** Removes the loopback addresses from an answer if the name has been public, which is tested only if there are any. */
export function withoutLoopback(host: string, answer: Answer, isPublic: () => boolean): Answer {
  if (!answer.ok || host === "localhost") return answer;
  const allowed = answer.value.filter((ip) => !LOOPBACK.has(ip));
  if (allowed.length === answer.value.length || !isPublic()) return answer;
  const [first, ...rest] = allowed;
  if (first !== undefined) return success([first, ...rest]);
  return failure(
    `${host} has moved from a public address to ${answer.value.join(", ")}, which is loopback and is not followed` +
      " (to use it, publish the IP address)",
  );
}

/** Returns the field that remembers a public address after a move to `ip`, so that a detour does not lead to loopback. */
export function historyAfter(
  before: NamedService | undefined,
  ip: string,
): Pick<NamedService, "wasPublic"> {
  return before !== undefined && hasBeenPublic(before) && isPrivate(ip) ? { wasPublic: true } : {};
}
