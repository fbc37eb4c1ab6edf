/**
 * Maintains the directory: the parts of the routing table that only the DNS server reads. They are
 * an index of services by IP address, and revision counters from which a reader learns that an app
 * has changed. A table without a DNS server has neither.
 */
import { APP } from "../table/memory/layout.ts";
import type { Rows } from "../table/records/rows.ts";
import { ROOT, type TableMemory } from "../table/memory/table-memory.ts";
import { AddressIndex } from "./address-index.ts";

/** Returns the offset of an app's revision counter. Apps share counters by the hash of their ID. */
export function revisionAt(words: Int32Array, revisions: number, app: number): number {
  return revisions + ((words[app + APP.text] as number) & (REVISIONS - 1));
}

export class DirectoryWriter {
  readonly #memory: TableMemory;
  readonly #rows: Rows;

  constructor(memory: TableMemory, rows: Rows) {
    this.#memory = memory;
    this.#rows = rows;
  }

  /**
   * Builds or removes the directory, unless the table was restored in the wanted state. `rebuild`
   * must rebuild the apps that are marked as dirty.
   */
  setEnabled(isEnabled: boolean, rebuild: () => void): void {
    const memory = this.#memory;
    const { apps, machines, services } = this.#rows;
    const addresses = new AddressIndex(memory);
    if (isEnabled) services.addresses = addresses;
    const before = memory.words[ROOT.revisions] as number;
    if (isEnabled === (before !== 0)) return;
    for (const app of apps.all()) apps.touch(app);
    rebuild();
    if (!isEnabled) {
      Atomics.store(memory.words, ROOT.revisions, 0);
      memory.free(before, REVISIONS);
      return addresses.clear();
    }
    for (const machine of machines.all()) {
      for (let one = services.first(machine); one !== 0; one = services.next(one))
        addresses.add(one);
    }
    const revisions = memory.allocate(REVISIONS);
    memory.words.fill(0, revisions, revisions + REVISIONS);
    // Readers treat the directory as complete from here on.
    Atomics.store(memory.words, ROOT.revisions, revisions);
  }

  /** Invalidates what readers have cached about an app. Call it before freed memory is reclaimed. */
  appChanged(app: number): void {
    const { words } = this.#memory;
    const revisions = words[ROOT.revisions] as number;
    if (revisions !== 0) Atomics.add(words, revisionAt(words, revisions, app), 1);
  }
}

/** Number of revision counters. Must be a power of two. */
const REVISIONS = 16_384;
