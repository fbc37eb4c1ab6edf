/**
 * Tracks which services receive an app's requests if neither the hostname nor the app names one. The rules are in
 * `pick/service-choice.ts`.
 *
 * Nearly all apps have one group of services, and need only its name. An app with several also has an index of its
 * machines, so that a change to one machine does not require a scan of the others.
 */
import { chooseGroup, groupOfService, isPrivateGroup } from "../../pick/service-choice.ts";
import type { Rows } from "../records/rows.ts";

interface FallbackParts {
  readonly rows: Rows;
  /** See `RoutingTableOptions`. */
  readonly isRegional: boolean;
  /** Returns whether a machine's service with this pooled name is up, or can be autostarted. */
  readonly canServe: (app: number, machine: number, name: number) => boolean;
}

/** Returns the pooled name of a machine's service that receives the app's requests, or -1 if there is none. */
export type ServiceSelector = (machine: number) => number;

interface Offer {
  readonly name: number;
  readonly group: string;
}

interface MixedApp {
  readonly offerByMachine: Map<number, Offer>;
  readonly machinesByGroup: Map<string, Set<number>>;
  chosen: string | null;
}

/** The only group of an app, which is empty if no machine has an HTTP service, or the index of its groups. */
type AppGroups = string | MixedApp;

export class FallbackServices {
  readonly #parts: FallbackParts;
  /** Has each app without a default service whose machines this instance has scanned. */
  readonly #groupsByApp = new Map<number, AppGroups>();
  /** The last result of `groupOfService`. Most machines have the same service name. */
  #last = { text: "", group: groupOfService("") };

  constructor(parts: FallbackParts) {
    this.#parts = parts;
  }

  /** Chooses again from all machines of an app. */
  rescan(app: number): void {
    const { apps, machines } = this.#parts.rows;
    if (machines.first(app) === 0 || apps.defaultService(app) !== 0) this.#groupsByApp.delete(app);
    else this.#groupsByApp.set(app, this.#scan(app));
  }

  /**
   * Applies the changes of some machines. Returns them together with the machines that gain or lose requests as a
   * result, or null if the app needs a `rescan`.
   */
  update(app: number, changed: ReadonlySet<number>): ReadonlySet<number> | null {
    const { apps, machines } = this.#parts.rows;
    if (apps.defaultService(app) !== 0) return changed;
    const groups = this.#groupsByApp.get(app);
    if (groups === undefined || machines.first(app) === 0) return null;
    if (typeof groups === "string") {
      for (const machine of changed)
        if ((this.#offerOf(app, machine)?.group ?? groups) !== groups) return null;
      return changed;
    }
    for (const machine of changed) setOffer(groups, machine, this.#offerOf(app, machine));
    if (groups.machinesByGroup.size < 2) return null;
    const before = groups.chosen;
    groups.chosen = this.#choose(app, groups);
    if (groups.chosen === before) return changed;
    const affected = [before, groups.chosen].flatMap((group) => [
      ...(groups.machinesByGroup.get(group ?? "") ?? []),
    ]);
    return changed.union(new Set(affected));
  }

  /** Returns the selector of an app. It is valid until the next change to the app's rows. */
  selectorOf(app: number): ServiceSelector {
    const { rows, isRegional } = this.#parts;
    const named = rows.apps.defaultService(app);
    if (named !== 0) return () => named;
    // A restored routing table has candidates for apps that have not been scanned.
    const groups = this.#groupsByApp.get(app) ?? this.#scan(app);
    if (typeof groups === "string")
      return isRegional && isPrivateGroup(groups) ? () => -1 : (one) => rows.fallbackService(one);
    return (machine) => {
      const offer = groups.offerByMachine.get(machine);
      return offer?.group === groups.chosen ? offer.name : -1;
    };
  }

  #scan(app: number): AppGroups {
    const { machines } = this.#parts.rows;
    let only = "";
    for (let machine = machines.first(app); machine !== 0; machine = machines.next(machine)) {
      const group = this.#offerOf(app, machine)?.group ?? only;
      if (only !== "" && group !== only) return this.#index(app);
      only = group;
    }
    return only;
  }

  #index(app: number): MixedApp {
    const { machines } = this.#parts.rows;
    const groups: MixedApp = {
      offerByMachine: new Map(),
      machinesByGroup: new Map(),
      chosen: null,
    };
    for (let machine = machines.first(app); machine !== 0; machine = machines.next(machine))
      setOffer(groups, machine, this.#offerOf(app, machine));
    groups.chosen = this.#choose(app, groups);
    return groups;
  }

  #choose(app: number, { machinesByGroup, offerByMachine }: MixedApp): string | null {
    const { canServe, isRegional } = this.#parts;
    const isServing = (group: string): boolean =>
      (machinesByGroup.get(group) as Set<number>)
        .values()
        .some((machine) => canServe(app, machine, (offerByMachine.get(machine) as Offer).name));
    const chosen = chooseGroup(machinesByGroup.keys(), isServing);
    return chosen !== null && isRegional && isPrivateGroup(chosen) ? null : chosen;
  }

  /** Returns null if the machine has no HTTP service, or has left the app. */
  #offerOf(app: number, machine: number): Offer | null {
    const { rows } = this.#parts;
    const name = rows.machines.isOf(machine, app) ? rows.fallbackService(machine) : -1;
    if (name < 0) return null;
    const text = rows.names.text(name);
    if (text !== this.#last.text) this.#last = { text, group: groupOfService(text) };
    return { name, group: this.#last.group };
  }
}

function setOffer(groups: MixedApp, machine: number, offer: Offer | null): void {
  const { offerByMachine, machinesByGroup } = groups;
  const before = offerByMachine.get(machine)?.group ?? "";
  const peers = machinesByGroup.get(before);
  if (peers?.delete(machine) === true && peers.size === 0) machinesByGroup.delete(before);
  if (offer === null) return void offerByMachine.delete(machine);
  offerByMachine.set(machine, offer);
  machinesByGroup.getOrInsertComputed(offer.group, () => new Set()).add(machine);
}
