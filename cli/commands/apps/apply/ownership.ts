/** Decides which stored objects belong to another named set or to a source, and not to this run of `patina apply`. */
import { ADMIN_SCOPE, type SetName, type SetObject } from "#model/rows/set-records.ts";
import type { Declared } from "./declared-object.ts";
import { labelOf } from "./report.ts";
import type { StoredObjects } from "./stored-objects.ts";

export class Ownership {
  readonly #stored: StoredObjects;
  readonly #name: string | undefined;
  readonly #scope: string;

  /** `name` is the run's set. */
  constructor(stored: StoredObjects, name: string | undefined) {
    this.#stored = stored;
    this.#name = name;
    this.#scope = stored.grant?.app ?? ADMIN_SCOPE;
  }

  isInOwnSet(object: SetObject): boolean {
    return this.#stored.holdersOf(object).sets.some((set) => this.#isOwn(set));
  }

  /** Describes the other set or the source that has a loaded object. Returns undefined if there is none. */
  otherHolderOf(object: SetObject): string | undefined {
    const { source, sets } = this.#stored.holdersOf(object);
    if (source !== undefined) return `the ${source} source on ${this.#stored.get(object)?.node}`;
    return this.#describe(sets.find((set) => !this.#isOwn(set)));
  }

  /**
   * Returns a message for each declared object that the run would change, although it belongs to another set or to
   * a source. A run without a name may change a source's object, because that is how a watched file is enforced.
   * The object then still belongs to the source.
   */
  async findTakeovers(objects: readonly Declared[]): Promise<string[]> {
    const changed = objects.filter(({ stored, fields }) => stored !== null && fields.length > 0);
    if (this.#name !== undefined) await this.#stored.loadFromOwners(changed);
    return changed.flatMap((object) => {
      const { source, sets } = this.#stored.holdersOf(object);
      const label = labelOf(object);
      if (source !== undefined && this.#name !== undefined)
        return `${label} belongs to ${this.otherHolderOf(object)}; change it there, or remove it there first`;
      // A customer must not be able to block the operator's pipeline by recording one of its objects.
      const ignoresCustomers = this.#scope === ADMIN_SCOPE && this.isInOwnSet(object);
      const other = sets.find(
        (set) => !this.#isOwn(set) && (set.scope === ADMIN_SCOPE || !ignoresCustomers),
      );
      if (other === undefined) return [];
      return `${label} belongs to ${this.#describe(other)}; change it with that set's --name, or declare it here unchanged and then prune it from that set`;
    });
  }

  #isOwn({ scope, name }: SetName): boolean {
    return scope === this.#scope && name === this.#name;
  }

  #describe(set: SetName | undefined): string | undefined {
    if (set === undefined) return undefined;
    if (set.scope === this.#scope) return `the set ${set.name}`;
    return set.scope === ADMIN_SCOPE ? "a set of the operator" : `a set of the app ${set.scope}`;
  }
}
