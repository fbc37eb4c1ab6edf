/** Keeps the origins of this host's objects in memory, and writes each change to the store. */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import { isBlankOrigin, type Origin } from "#replica/store/write/origins.ts";
import { objectKey } from "./object-key.ts";

/** Receives the `objectKey` of an object, and its previous origin. */
type OriginListener = (key: string, before: Origin | undefined) => void;

export class OriginRecords {
  /** Called after the record of a machine's local services has changed. */
  onLocalChange: (id: string) => void = () => undefined;
  readonly #store: Pick<StoreClient, "saveOrigin">;
  readonly #origins: Map<string, Origin>;
  /** The last origin of each object whose save has not finished. */
  readonly #saving = new Map<string, Origin>();

  readonly #listeners = new Set<OriginListener>();

  constructor(store: Pick<StoreClient, "saveOrigin">, origins: readonly Origin[]) {
    this.#store = store;
    this.#origins = new Map(origins.map((origin) => [objectKey(origin.kind, origin.id), origin]));
  }

  /** The saved origins, by `objectKey`. */
  get all(): ReadonlyMap<string, Origin> {
    return this.#origins;
  }

  get(kind: ObjectKind, id: string): Origin | undefined {
    return this.#origins.get(objectKey(kind, id));
  }

  async save(origin: Origin): Promise<void> {
    const key = objectKey(origin.kind, origin.id);
    const before = this.#origins.get(key);
    const after = isBlankOrigin(origin) ? undefined : origin;
    if (isSameOrigin(before, after) && !this.#saving.has(key)) return;
    this.#saving.set(key, origin);
    try {
      await this.#store.saveOrigin(origin);
    } finally {
      if (this.#saving.get(key) === origin) this.#saving.delete(key);
    }
    if (after === undefined) this.#origins.delete(key);
    else this.#origins.set(key, after);
    for (const listener of this.#listeners) listener(key, before);
    if (origin.kind === "machines" && (before?.local ?? origin.local))
      this.onLocalChange(origin.id);
  }

  /** Calls `listener` after each change of an origin, and each call of `notify`, until the result is disposed. */
  watch(listener: OriginListener): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  /** Returns the origins that match, by `objectKey`. The map follows all later changes. */
  select(matches: (origin: Origin) => boolean): ReadonlyMap<string, Origin> {
    const selected = new Map(this.#origins.entries().filter(([, origin]) => matches(origin)));
    this.watch((key) => {
      const origin = this.#origins.get(key);
      if (origin !== undefined && matches(origin)) selected.set(key, origin);
      else selected.delete(key);
    });
    return selected;
  }

  /** Notifies the listeners that an object may differ from its declaration, for example after a write of the API. */
  notify(kind: ObjectKind, id: string): void {
    for (const listener of this.#listeners) listener(objectKey(kind, id), this.get(kind, id));
  }

  /** Deletes the record of an object's origin, but not the object. */
  forget(kind: ObjectKind, id: string): Promise<void> {
    return this.save({ kind, id, claim: null, names: [] });
  }

  /** Returns whether no write has replaced, or is replacing, this origin of a machine. */
  isCurrent(id: string, origin: Origin | undefined): boolean {
    const key = objectKey("machines", id);
    return this.#origins.get(key) === origin && !this.#saving.has(key);
  }
}

/** Most saves change the digest, which is much cheaper to compare than the JSON. */
function isSameOrigin(one: Origin | undefined, other: Origin | undefined): boolean {
  return (
    one?.claim?.digest === other?.claim?.digest && JSON.stringify(one) === JSON.stringify(other)
  );
}
