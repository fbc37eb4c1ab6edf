/**
 * Decides what happens to the machines of the declared apps that the files of `patina apply` do not declare.
 *
 * A weaker access rule is meant for the backends that the files declare. Every other machine of the app must be
 * deleted before the rule changes, and the run is rejected if it may not delete one.
 */
import type { SetObject } from "#model/rows/set-records.ts";
import { isSiteMachine } from "#proxy/control/sources/sites/site-machines.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import { listObjects } from "../../client/objects-client.ts";
import { comparePrinted } from "./applied-sites.ts";
import { inBatches } from "./batches.ts";
import type { Declared } from "./declared-object.ts";
import type { Ownership } from "./ownership.ts";
import type { Printed, PrintedMachine, StoredObjects } from "./stored-objects.ts";

interface Input {
  readonly api: ApiOptions;
  readonly objects: readonly Declared[];
  readonly pruned: readonly SetObject[];
  readonly stored: StoredObjects;
  readonly ownership: Ownership;
}

interface Leftover extends SetObject {
  readonly machine: PrintedMachine;
  readonly row: Declared;
  /** The machines that the files declare for the same app. */
  readonly declared: readonly Declared[];
}

export const DELETION_HINT =
  "delete it first with patina machines rm (--take-over if its host is down)";

export class LeftoverMachines {
  readonly dropped = new Set<string>();
  readonly exposed = new Set<string>();
  readonly delayed = new Set<string>();
  readonly #input: Input;
  readonly #conflicts: string[] = [];
  /** The machines that neither `dropped` nor `--prune` deletes. */
  readonly #remaining: Leftover[] = [];

  private constructor(input: Input) {
    this.#input = input;
  }

  static async read(input: Input): Promise<LeftoverMachines> {
    const { objects, pruned, stored, ownership } = input;
    const { apps = [], machines = [] } = Object.groupBy(objects, ({ kind }) => kind);
    const weakened = apps.filter(isWeakened);
    await stored.loadBackends(weakened.map(({ id }) => id));
    const declaredIds = new Set(machines.map(({ id }) => id));
    const prunedIds = new Set(pruned.flatMap(({ kind, id }) => (kind === "machines" ? id : [])));
    const byApp = Map.groupBy(machines, ({ wanted }) => wanted.app);
    const found = await inBatches(apps, async (row) => {
      const declared = byApp.get(row.id) ?? [];
      return (await listAffected(row, declared, input)).flatMap((machine): Leftover[] =>
        declaredIds.has(machine.id)
          ? []
          : [{ kind: "machines", id: machine.id, machine, row, declared }],
      );
    });
    const result = new LeftoverMachines(input);
    for (const one of found.flat()) {
      if (isWeakened(one.row)) result.exposed.add(one.id);
      if (ownership.otherHolderOf(one) !== undefined) result.#remaining.push(one);
      else if (prunedIds.has(one.id)) continue;
      else if (result.#isDropped(one)) result.dropped.add(one.id);
      else result.#remaining.push(one);
    }
    const edited = Map.groupBy(machines.filter(changesTarget), (one) => one.stored?.app);
    for (const row of weakened) result.#orderEdits(row, edited.get(row.id) ?? []);
    return result;
  }

  /** Describes the machines that would stay. `replaced` has the IDs of those that a handover deletes. */
  review(replaced: ReadonlySet<string>): { conflicts: string[]; leftovers: string[] } {
    const conflicts = [...this.#conflicts];
    const leftovers: string[] = [];
    for (const one of this.#remaining.filter(({ id }) => !replaced.has(id))) {
      const { machine, row } = one;
      const holder = this.#input.ownership.otherHolderOf(one);
      const address = machine.services[0]?.address ?? "no address";
      const label = `machine ${machine.id} (${address}, of ${holder ?? `the host ${machine.node}`})`;
      if (isWeakened(row))
        conflicts.push(
          `${label} would serve under a weaker ${row.weakens.join(" and ")}; ${this.#fixOf(one)}, or change the rule for all machines with patina apps set or unset`,
        );
      else leftovers.push(`${label} stays in the app ${row.id}, although these files lack it`);
    }
    return { conflicts, leftovers };
  }

  /** Returns whether a site has dropped a backend that no other set or source has. */
  #isDropped(one: Leftover): boolean {
    const { api, stored, ownership } = this.#input;
    const { machine, row, declared } = one;
    // Only the owner can rule out a source, and delete the machine.
    if (row.site === undefined || !isSiteMachine(one) || !stored.isConfirmed(one)) return false;
    const namesHosts = declared.length > 0 && declared.every(({ node }) => node !== undefined);
    // Otherwise the same files may be applied once for each host.
    if (!isWeakened(row)) return namesHosts;
    return namesHosts || (api.node ?? machine.node) === machine.node || ownership.isInOwnSet(one);
  }

  /** Handles the machines that keep their IDs, but leave the app or change their addresses. */
  #orderEdits(row: Declared, edited: readonly Declared[]): void {
    if (edited.length === 0 || row.stored === null) return;
    if (comparePrinted(row.id, row.stored, row.wanted).order !== "evict") {
      this.delayed.add(row.id);
      return;
    }
    for (const { id } of edited)
      this.#conflicts.push(
        `machine ${id} changes its address or app while ${row.id} replaces its ${row.weakens.join(" and ")}, so one backend would serve under the other's rule; apply the two changes separately`,
      );
  }

  #fixOf(one: Leftover): string {
    const { ownership } = this.#input;
    if (ownership.otherHolderOf(one) !== undefined) return "remove it there first";
    return ownership.isInOwnSet(one) ? "add --prune" : DELETION_HINT;
  }
}

/**
 * Returns the stored machines that a change of an app concerns. Files that declare no machine for an app configure
 * it for the machines that are published elsewhere, except for the backends of sites, which have their own rules.
 */
async function listAffected(
  row: Declared,
  declared: readonly Declared[],
  { api, stored, ownership }: Input,
): Promise<readonly PrintedMachine[]> {
  if (!isWeakened(row)) return row.site === undefined ? [] : stored.backendsOf(row.id);
  const listed = await listObjects<PrintedMachine>(api, "machines", { app: row.id });
  const targets = listed.map(({ id }) => ({ kind: "machines", id }) as const);
  await stored.load(targets, { isReplicaEnough: true });
  return listed.filter(({ id }) => {
    const target = { kind: "machines", id } as const;
    if (stored.isDeleted(id)) return false;
    return declared.length > 0 || isSiteMachine(target) || ownership.isInOwnSet(target);
  });
}

function isWeakened({ weakens }: Declared): boolean {
  return weakens.length > 0;
}

/** Returns whether a write takes one of a machine's addresses out of its app. */
function changesTarget({ stored, wanted }: Declared): boolean {
  if (stored === null) return false;
  return stored.app !== wanted.app || !addressesOf(stored).isSubsetOf(addressesOf(wanted));
}

function addressesOf({ services = [] }: Printed): Set<string> {
  return new Set(services.map(({ address }) => address));
}
