/** Compares the files of `patina apply` with the stored objects, and lists the writes that make them equal. */
import { isObject } from "#model/settings/setting-values.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import { diffObjects } from "#proxy/control/apps/objects/documents/object-diff.ts";
import { APP_TOKEN_SETTINGS } from "#proxy/control/apps/tokens/app-limits.ts";
import { printDeclaration, readDeclaration } from "#proxy/control/sources/declaration.ts";
import type { FileObject } from "#proxy/control/sources/files/document-file.ts";
import { type SiteDefaults, withSiteDefaults } from "#proxy/control/sources/sites/site-defaults.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { usageError } from "../../../errors.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import { comparePrinted, type Handover, planHandovers } from "./applied-sites.ts";
import type { Declared } from "./declared-object.ts";
import { LeftoverMachines } from "./leftover-machines.ts";
import { NamedSet } from "./named-set.ts";
import { Ownership } from "./ownership.ts";
import { type PlacedObject, placeMachines } from "./site-hosts.ts";
import { machinesOf, type Printed, StoredObjects, targetOf } from "./stored-objects.ts";

export interface Plan {
  /** The objects in publishing order. */
  readonly objects: readonly Declared[];
  readonly handovers: readonly Handover[];
  /** The objects of the set that the files no longer declare. It is empty without `--prune`. */
  readonly pruned: readonly SetObject[];
  /** The IDs of the backends that sites have dropped, and that are deleted without `--prune`. */
  readonly dropped: ReadonlySet<string>;
  /** The IDs of the undeclared machines that must be deleted before their apps' rules become weaker. */
  readonly exposed: ReadonlySet<string>;
  /** The apps that are written after their machines, whose previous addresses need the previous rules. */
  readonly delayed: ReadonlySet<string>;
  /** The reasons for which the run must not start. */
  readonly conflicts: readonly string[];
  /** Describes the backends that stay, although their sites do not declare them. */
  readonly leftovers: readonly string[];
  readonly set: NamedSet | null;
  readonly stored: StoredObjects;
}

export interface PlanOptions {
  readonly name?: string;
  readonly prune?: boolean;
  readonly dryRun?: boolean;
  /** Called only if the files have a site, because other objects need no config. */
  readonly readSiteDefaults: () => SiteDefaults;
}

/** Only reads from the API. */
export async function planApply(
  found: readonly FileObject[],
  api: ApiOptions,
  { name, prune = false, dryRun = false, readSiteDefaults }: PlanOptions,
): Promise<Plan> {
  const stored = await StoredObjects.open(api, { mayLag: !dryRun });
  const { grant } = stored;
  const sites = found.filter(({ site }) => site !== undefined);
  const foreign = grant && sites.find(({ site }) => site !== grant.app);
  if (grant && foreign)
    throw usageError(
      `the site ${foreign.site} needs "app: ${grant.app}", because the token is for that app`,
    );
  const placed = await placeMachines(found, api, stored);
  await stored.load(
    placed.map(({ declaration }) => targetOf(declaration)),
    { mayLag: !dryRun },
  );
  // The defaults of sites are settings that only an admin token can write.
  const defaults = sites.length > 0 && !grant ? readSiteDefaults() : null;
  const objects = placed.map((one) => {
    const before = stored.get(targetOf(one.declaration));
    const object = grant ? withReservedSettings(one, before) : one;
    return compare(defaults ? withSiteDefaults(object, defaults) : object, stored);
  });
  const set = name === undefined ? null : await NamedSet.read(api, name, objects);
  const pruned = prune ? (set?.undeclared ?? []) : [];
  await stored.load(pruned);
  const ownership = new Ownership(stored, name);
  const takeovers = await ownership.findTakeovers(objects);
  const machines = await LeftoverMachines.read({ api, objects, pruned, stored, ownership });
  const { dropped, exposed, delayed } = machines;
  const removed = [...pruned, ...machinesOf([...dropped])];
  const handovers = await planHandovers({ objects, removed, stored, ownership }, api);
  const { conflicts, leftovers } = machines.review(new Set(handovers.flatMap(({ old }) => old)));
  conflicts.unshift(...takeovers);
  return {
    objects,
    handovers,
    pruned,
    dropped,
    exposed,
    delayed,
    conflicts,
    leftovers,
    set,
    stored,
  };
}

function compare(object: PlacedObject, all: StoredObjects): Declared {
  const { declaration } = object;
  const target = targetOf(declaration);
  const stored = all.get(target);
  const wanted = printDeclaration(declaration, APP_SETTINGS) as Printed;
  const fields = diffObjects(stored, wanted);
  const needsWrite = stored === null || fields.length > 0 || all.needsRewrite(declaration);
  const isEdit = target.kind === "apps" && stored !== null && fields.length > 0;
  const weakens = isEdit ? comparePrinted(target.id, stored, wanted).weakened : [];
  return { ...object, ...target, wanted, stored, fields, needsWrite, weakens };
}

/** Adds the stored settings that an app token can neither set nor remove, so that its files need not repeat them. */
function withReservedSettings(object: PlacedObject, stored: Printed | null): PlacedObject {
  const { declaration, body: written } = object;
  const own = (printDeclaration(declaration, APP_SETTINGS) as Printed).settings ?? {};
  const reserved = Object.entries(stored?.settings ?? {}).filter(
    ([name]) => !APP_TOKEN_SETTINGS.has(name) && !(name in own),
  );
  if (reserved.length === 0 || !isObject(written)) return object;
  const body = { ...written, settings: { ...own, ...Object.fromEntries(reserved) } };
  const read = readDeclaration({ ...targetOf(declaration), body }, APP_SETTINGS);
  if (read.ok) return { ...object, body, declaration: read.value.declaration };
  throw usageError(
    `the app ${declaration.document.id} conflicts with the settings that only an admin token can change: ${read.error.join("; ")}`,
  );
}
