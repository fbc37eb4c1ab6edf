/**
 * Passes the apps and hostnames of an expired host to this host, if its operator declares them. See
 * docs/internals/decisions/0066-host-expiry.md.
 */
import { errorCode } from "#base/errors.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import type { AppDocument, DocumentByKind, ObjectKind } from "#replica/store/write/objects.ts";
import type { ObjectBackend } from "./object-backend.ts";

export interface ExpiredHosts {
  /** Returns whether the cluster has deleted a host's records, and the host has not returned. */
  hasExpired(name: string): boolean;
  /** Like `hasExpired`, but the members get their turns several seconds apart. */
  isTurnToSucceed(name: string): boolean;
}

/** Returns a backend for the operator's writes, whose puts also replace the objects of expired hosts. */
export function withSuccession(
  backend: ObjectBackend,
  hosts: ExpiredHosts,
  onTakeOver?: (owner: string) => void,
): ObjectBackend {
  return {
    ...backend,
    put: (kind, document, conditions) =>
      backend.put(kind, document, conditions).catch(async (error: unknown) => {
        if (errorCode(error) !== "STORE_OWNER") throw error;
        const owner = await findPredecessor(backend, hosts, kind, document);
        if (owner === null) throw error;
        const result = await backend.put(kind, document, { ...conditions, takeOverFrom: owner });
        onTakeOver?.(owner);
        return result;
      }),
  };
}

/** Returns the expired host whose object a declaration may replace, or null. */
async function findPredecessor(
  backend: Pick<ObjectBackend, "get">,
  hosts: ExpiredHosts,
  kind: ObjectKind,
  document: DocumentByKind[ObjectKind],
): Promise<string | null> {
  if (kind !== "apps" && kind !== "hostnames") return null;
  const stored = await backend.get(kind, document.id);
  if (stored === null || !hosts.hasExpired(stored.nodeId)) return null;
  // A host from an outdated image must not make a protected app public.
  const rules = kind === "apps" ? guardedRulesOf((stored as AppDocument).settings) : [];
  if (missingRules(rules, (document as AppDocument).settings).length > 0) return null;
  return stored.nodeId;
}
