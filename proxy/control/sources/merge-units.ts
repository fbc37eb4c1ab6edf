/** Merges the declarations of a source's units into one set of objects. */
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { DeclarationsByUnit, SourcePolicy } from "./source-policy.ts";
import { appsOf, type SourceError, type Wanted } from "./source-update.ts";

/** If two units disagree about an object, the published version wins. Rejects if the store fails. */
export async function mergeUnits(
  declarations: DeclarationsByUnit,
  { publisher, policy }: { publisher: Publisher; policy: SourcePolicy },
  isPublished: (one: Wanted) => boolean,
): Promise<{
  wanted: Map<string, Wanted>;
  conflicts: SourceError[];
  ignoredApps: Wanted[];
  ignoredHostnames: Wanted[];
}> {
  const wanted = new Map<string, Wanted>();
  const conflicts: SourceError[] = [];
  const ignoredApps: Wanted[] = [];
  const ignoredHostnames: Wanted[] = [];
  const nameOf = ({ unit }: Wanted): string =>
    policy.describeUnit?.(unit, declarations.get(unit) ?? []) ?? unit;
  for (const unit of [...declarations.keys()].toSorted()) {
    for (const declaration of declarations.get(unit) ?? []) {
      if (declaration.isReserved === true) continue;
      const key = objectKey(declaration.kind, declaration.document.id);
      const one = { ...declaration, unit };
      const other = wanted.get(key);
      const claim = publisher.origins.get(key)?.claim;
      if (other === undefined) wanted.set(key, one);
      else if (other.digest !== one.digest) {
        const isClaimed = claim?.unit === unit || claim?.digest === one.digest;
        const wins =
          (isClaimed && !isPublished(other)) ||
          (!claim && (await hasHostname(publisher, one, other)));
        const [used, ignored] = wins ? [one, other] : [other, one];
        wanted.set(key, used);
        if (ignored.kind === "apps") ignoredApps.push(ignored);
        if (ignored.kind === "hostnames") ignoredHostnames.push(ignored);
        const text = `${nameOf(ignored)}: ${key} is ignored, because ${nameOf(used)} defines it too; remove one of the two`;
        conflicts.push({ text, apps: appsOf(ignored) });
      } else if (claim?.unit === unit) wanted.set(key, one);
    }
  }
  return { wanted, conflicts, ignoredApps, ignoredHostnames };
}

/** Returns whether a hostname is stored for the app of `one` instead of `other`. Another host may own it. */
async function hasHostname({ backend }: Publisher, one: Wanted, other: Wanted): Promise<boolean> {
  const [[appId], [otherAppId]] = [appsOf(one), appsOf(other)];
  if (one.kind !== "hostnames" || appId === otherAppId) return false;
  return (await backend.get("hostnames", one.document.id))?.appId === appId;
}
