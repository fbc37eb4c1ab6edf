/**
 * Records which changesets were received by broadcast, so that duplicates are dropped before they
 * need a lookup in the record of received versions (bookkeeping) or a slot in the apply queue.
 *
 * The cache has two generations. When the young generation reaches half of the capacity, it
 * replaces the old one. Evicting an entry too early only costs one bookkeeping lookup.
 */
import type { Changeset } from "../../types.ts";
import type { ChangeId } from "../wire/types.ts";
import { ChangeIdSet } from "./change-id-set.ts";

/** A bounded set of changesets, keyed by writing replica, version and range of change positions. */
export class SeenCache {
  readonly #generationMax: number;
  #young = new ChangeIdSet();
  #old = new ChangeIdSet();

  /** Once it has filled, the cache holds between `entriesMax / 2` and `entriesMax` changesets. */
  constructor(entriesMax: number) {
    this.#generationMax = Math.max(1, Math.floor(entriesMax / 2));
  }

  get size(): number {
    return this.#young.size + this.#old.size;
  }

  has(changeset: Changeset | ChangeId): boolean {
    return this.#young.has(changeset) || this.#old.has(changeset);
  }

  /** Adds a changeset. Returns false if it was already present. */
  add(changeset: Changeset | ChangeId): boolean {
    if (this.#old.has(changeset) || !this.#young.add(changeset)) return false;
    if (this.#young.size >= this.#generationMax) {
      this.#old = this.#young;
      this.#young = new ChangeIdSet();
    }
    return true;
  }

  /** Removes a changeset that could not be applied, so that its next copy is treated as new. */
  delete(changeset: Changeset | ChangeId): void {
    this.#young.delete(changeset);
    this.#old.delete(changeset);
  }
}
