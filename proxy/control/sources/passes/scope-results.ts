/** Finds the objects that a pass has left unsettled, and keeps the totals that span all passes of a source. */
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { SourcePolicies, SourceState } from "../source-policy.ts";
import type { Declaration, SourceName, Wanted } from "../source-update.ts";
import type { DeclarationIndex } from "./declaration-index.ts";
import type { ObjectWriter } from "./object-writer.ts";

interface ScopeResultsOptions {
  readonly source: SourceName;
  readonly policies: SourcePolicies;
  readonly publisher: Publisher;
  readonly index: DeclarationIndex;
  readonly writer: Pick<ObjectWriter, "has" | "deferredKeys">;
}

export class ScopeResults {
  /** The declared machines, in the form in which the last pass for each app would publish them. */
  readonly machinesByApp = new Map<string, readonly Wanted[]>();
  readonly #options: ScopeResultsOptions;
  readonly #declaredKeys = new Set<string>();

  constructor(options: ScopeResultsOptions) {
    this.#options = options;
  }

  /** Number of declared objects. */
  get objects(): number {
    return this.#declaredKeys.size;
  }

  /**
   * Adds to `scope.unsettled` each object whose claim differs from its declaration. Returns the keys of the
   * undeclared objects that stay only because their unit cannot be read.
   */
  record(
    { scope, isUnread }: SourceState,
    declared: ReadonlyMap<string, Wanted>,
    machines: readonly Wanted[],
  ): Set<string> {
    const { source, policies, publisher, index, writer } = this.#options;
    const { managedKinds = [] } = policies[source];
    const isManaged = ({ kind }: Declaration): boolean => managedKinds.includes(kind);
    const parked = new Set<string>();
    for (const key of scope.keys) {
      const one = declared.get(key);
      if (one === undefined) this.#declaredKeys.delete(key);
      else this.#declaredKeys.add(key);
      if (scope.satisfied.has(key) || (one !== undefined && writer.has(one))) continue;
      const declarations = index.declarationsOf(key);
      if (declarations.some(isManaged)) continue;
      const claim = publisher.origins.get(key)?.claim;
      const isWanted = one !== undefined || declarations.some(({ isReserved }) => !isReserved);
      if (isWanted) scope.unsettled.add(key);
      else if (claim?.source === source) (isUnread(claim.unit) ? parked : scope.unsettled).add(key);
    }
    for (const key of writer.deferredKeys) scope.unsettled.add(key);
    for (const appId of scope.appIds) this.machinesByApp.delete(appId);
    const byApp = Map.groupBy(machines, ({ document }) => (document as MachineDocument).appId);
    for (const [appId, all] of byApp) this.machinesByApp.set(appId, all);
    return parked;
  }
}
