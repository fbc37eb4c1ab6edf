/**
 * Matches the machines that sites declare with the published ones. A machine's ID follows from its address,
 * except that a machine which version 0.6 has numbered by its position keeps that ID.
 */
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import { digestOf } from "../document-digest.ts";
import { forEachObject } from "../passes/each-object.ts";
import type { PassScope } from "../passes/pass-scope.ts";
import { appsOf, type Declaration, type SourceError, type Wanted } from "../source-update.ts";

export function isSiteMachine({ kind, id }: { kind: string; id: string }): boolean {
  return kind === "machines" && id.includes(":site:");
}

/** The fields that identify a site's backend. */
export interface Backend {
  readonly id: string;
  readonly appId: string;
  readonly services: readonly { readonly name: string; readonly address: string }[];
}

/** Returns the key of a backend's service, as in `shop/web`. */
export function serviceOf({ appId, services }: Backend): string {
  return `${appId}/${services[0]?.name}`;
}

/** Returns the ID under which each of the `declared` machines is already published, if that is another ID. */
export function findPublishedIds(
  declared: readonly Backend[],
  published: readonly Backend[],
): Map<string, string> {
  const keyOf = (one: Backend) => `${serviceOf(one)}/${one.services[0]?.address}`;
  const except = (all: readonly Backend[], others: readonly Backend[]): Backend[] => {
    const ids = new Set(others.map(({ id }) => id));
    return all.filter(({ id }) => !ids.has(id));
  };
  const unmatched = Map.groupBy(except(published, declared), keyOf);
  const ids = new Map<string, string>();
  for (const one of except(declared, published)) {
    const match = unmatched.get(keyOf(one))?.shift();
    if (match !== undefined) ids.set(one.id, match.id);
  }
  return ids;
}

export function withMachineId<One extends Declaration>(machine: One, id: string): One {
  const document = { ...machine.document, id };
  return { ...machine, document, digest: digestOf(document) };
}

export class SiteMachines {
  readonly #publisher: Publisher;

  constructor(publisher: Publisher) {
    this.#publisher = publisher;
  }

  /** Updates the sites' machines in `wanted`, and returns the conflicts. Rejects if the store cannot be read. */
  async assign(wanted: Map<string, Wanted>, scope: PassScope): Promise<SourceError[]> {
    const conflicts = this.#dropDuplicates(wanted);
    const { origins, backend } = this.#publisher;
    const unclaimed = machinesIn(wanted).filter((one) => !origins.get(keyIn(one))?.claim);
    const undeclared = (unclaimed.length > 0 ? scope.claimed() : []).filter(
      (origin) => isSiteMachine(origin) && !wanted.has(objectKey(origin.kind, origin.id)),
    );
    const stored = await forEachObject(undeclared, ({ id }) => backend.get("machines", id));
    const documents = unclaimed.map(({ document }) => document as MachineDocument);
    const ids = findPublishedIds(
      documents,
      stored.filter((one) => one !== null),
    );
    for (const one of unclaimed) {
      const id = ids.get(one.document.id);
      if (id === undefined) continue;
      wanted.delete(keyIn(one));
      scope.satisfied.add(keyIn(one));
      wanted.set(objectKey("machines", id), withMachineId(one, id));
    }
    return conflicts;
  }

  /** Of two files that define the same site, only the published one contributes backends. */
  #dropDuplicates(wanted: Map<string, Wanted>): SourceError[] {
    const conflicts = new Map<string, SourceError>();
    const claimedUnit = (one: Wanted) => this.#publisher.origins.get(keyIn(one))?.claim?.unit;
    for (const [site, all] of Map.groupBy(machinesIn(wanted), (one) => one.site)) {
      const appUnit = wanted.get(objectKey("apps", site ?? ""))?.unit;
      const used = (
        all.find((one) => claimedUnit(one) === one.unit) ??
        all.find(({ unit }) => unit === appUnit) ??
        all[0]
      )?.unit;
      for (const one of all.filter(({ unit }) => unit !== used)) {
        wanted.delete(keyIn(one));
        const text = `${one.unit}: the backends of the site ${site} are ignored, because ${used} defines it too; remove one of the two`;
        conflicts.set(text, { text, apps: appsOf(one) });
      }
    }
    return [...conflicts.values()];
  }
}

function machinesIn(wanted: ReadonlyMap<string, Wanted>): Wanted[] {
  return [...wanted.values()].filter(({ kind, site }) => kind === "machines" && site !== undefined);
}

function keyIn({ kind, document }: Wanted): string {
  return objectKey(kind, document.id);
}
