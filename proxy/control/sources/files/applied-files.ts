/**
 * Recognizes an unchanged file that an earlier release has applied, although one of its access rules cannot
 * work. The source reports the file as invalid, but keeps using it. Otherwise an upgrade would hold back the
 * containers of its apps, and stop publishing its dashboard.
 */
import { isDeepStrictEqual } from "node:util";
import type { DocumentByKind } from "../../../../replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { ACCESS_SETTINGS } from "../../../filters/unusable-rules.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { hasAny } from "../app-holds.ts";
import type { Declaration, DeclaredKind, UnreadUnit } from "../source-update.ts";

interface Host {
  readonly publisher: Pick<Publisher, "backend">;
  readonly isRestrictedHost: boolean;
}

/** Adds such files to `declared`, unless it has a valid version of them. Returns the other unread units. */
export async function useAppliedFiles(
  unread: readonly UnreadUnit[],
  declared: Map<string, readonly Declaration[]>,
  host: Host,
): Promise<readonly UnreadUnit[]> {
  const others: UnreadUnit[] = [];
  for (const one of unread) {
    const { rejected } = one;
    if (rejected && !declared.has(rejected.unit) && (await isApplied(rejected.declarations, host)))
      declared.set(rejected.unit, rejected.declarations);
    else others.push(one);
  }
  return others;
}

/** Returns whether all objects are stored with the same access rules, apps and addresses. */
async function isApplied(
  declarations: readonly Declaration[],
  { publisher: { backend }, isRestrictedHost }: Host,
): Promise<boolean> {
  for (const { kind, document } of declarations) {
    // A restricted host has only machines, and cannot change the cluster's apps or hostnames.
    if (isRestrictedHost && kind !== "machines") continue;
    const stored = await backend.get(kind, document.id);
    if (stored === null || !isDeepStrictEqual(gistOf(stored), gistOf(document))) return false;
  }
  if (!isRestrictedHost || declarations.some(({ kind }) => kind === "machines")) return true;
  for (const { kind, document } of declarations)
    if (kind === "apps" && !(await hasAny(backend, "machines", document.id))) return false;
  return true;
}

function gistOf(document: DocumentByKind[DeclaredKind]): unknown {
  if ("services" in document)
    return [document.appId, document.services.map(({ address }) => address).toSorted()];
  if ("appId" in document) return document.appId;
  const { stored } = APP_SETTINGS.decodeColumn(document.settings ?? "");
  return ACCESS_SETTINGS.map((name) => stored?.[name] ?? null);
}
