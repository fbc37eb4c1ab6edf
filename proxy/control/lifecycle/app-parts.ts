/** Lists and deletes the parts of an app that one host owns: its row, hostnames and machines. */
import { errorCode, PatinaError } from "#base/errors.ts";
import { restrictedHostOf } from "#model/rows/grants.ts";
import type { Replica } from "#replica/replica.ts";
import type { WriteConditions } from "#replica/store/write/write-conditions.ts";
import type { CertificateService } from "../../certificates/certificate-service.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";

export interface AppPart {
  readonly kind: "hostnames" | "machines" | "apps";
  readonly id: string;
  readonly owner: string;
}

export interface PartsContext {
  readonly app: string;
  readonly replica: Pick<Replica, "query">;
  readonly backend: ObjectBackend;
  readonly publisher: Publisher;
  readonly certificates: CertificateService | null;
}

/** Returns an app's parts in the order of their deletion. */
export async function listParts({ app, replica }: PartsContext): Promise<AppPart[]> {
  const parts: AppPart[] = [];
  for (const [kind, sql] of PARTS_BY_KIND) {
    for (const [id, owner] of await replica.query({ sql, params: [app] }))
      parts.push({ kind, id: String(id), owner: String(owner) });
  }
  return parts;
}

/** Returns whether a part is the machine of a restricted host, which leaves the cluster with its grant. */
export function isHosted({ kind, id }: AppPart): boolean {
  return kind === "machines" && restrictedHostOf(id) !== null;
}

/** Throws `APP_DECLARED` if a source on this host declares one of `parts`. */
export function assertUndeclared(
  { app, publisher }: PartsContext,
  parts: readonly AppPart[],
): void {
  const units = parts.flatMap(({ kind, id }) => {
    const { source = "", unit } = publisher.records.get(kind, id)?.claim ?? {};
    // A source keeps its claim on a suspended app's hostname, which it cannot delete.
    if (publisher.undeclared.get(source)?.has(objectKey(kind, id))) return [];
    return unit === undefined ? [] : `${unit} (${source}) on ${publisher.nodeId}`;
  });
  if (units.length > 0) throw declaredError(app, units);
}

export function declaredError(app: string, sources: readonly string[]): PatinaError {
  const names = [...new Set(sources)].slice(0, SOURCES_MAX).join(", ");
  const text = `the app ${app} is declared by ${names}; remove it there first, and use "patina apps suspend ${app}" to close it meanwhile`;
  return new PatinaError("APP_DECLARED", text);
}

/**
 * Deletes parts. A certificate is deleted directly after its hostname, because ACME would otherwise order
 * another one, and a repeated removal finds certificates only through the remaining hostnames.
 */
export async function deleteParts(context: PartsContext, parts: readonly AppPart[]): Promise<void> {
  const { app, backend, publisher, certificates } = context;
  for (const { kind, id, owner } of parts) {
    const conditions: WriteConditions = {
      ...(kind !== "apps" && { expected: { appId: app } }),
      ...(owner !== publisher.nodeId && { takeOverFrom: owner }),
    };
    try {
      await backend.remove(kind, id, conditions);
    } catch (error) {
      // The hostname or machine has passed to another app since it was listed.
      if (errorCode(error) === "STORE_CHANGED") continue;
      throw error;
    }
    if (kind !== "hostnames" || (await certificateFateOf(context, id)) !== "deleted") continue;
    for (const source of ["uploaded", "acme"] as const)
      await certificates?.store.removeCertificate(id, source);
  }
}

/**
 * Decides about the certificate that is stored under one of an app's hostnames. Returns null if there is none.
 * A certificate with several names is stored once for each, so only a wildcard can serve another app.
 */
export async function certificateFateOf(
  { app, replica, certificates }: PartsContext,
  hostname: string,
): Promise<"deleted" | "kept" | null> {
  const { uploaded = null, acme = null } = (await certificates?.store.get(hostname)) ?? {};
  if (uploaded === null && acme === null) return null;
  // A watched directory or Kubernetes would import it again.
  if (uploaded?.importedBy !== undefined) return "kept";
  if (!hostname.startsWith("*.")) return "deleted";
  const users = await replica.query({ sql: WILDCARD_USERS, params: [app, hostname.slice(1)] });
  return users.length > 0 ? "kept" : "deleted";
}

const PARTS_BY_KIND = [
  [
    "hostnames",
    "SELECT hostname, node_id FROM patina_hostnames WHERE app_id = ? ORDER BY +hostname",
  ],
  ["machines", "SELECT id, node_id FROM patina_machines WHERE app_id = ? ORDER BY +id"],
  ["apps", "SELECT id, node_id FROM patina_apps WHERE id = ?"],
] as const;
const WILDCARD_USERS =
  "SELECT 1 FROM patina_hostnames WHERE app_id <> ? AND hostname GLOB '*' || ? LIMIT 1";
/** Number of sources that a message names. */
const SOURCES_MAX = 10;
