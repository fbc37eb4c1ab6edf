/**
 * Maintains the directory: the parts of the routing table that only the DNS server reads. They are
 * an index of services by IP address, and revision counters from which a reader learns that an app
 * has changed. A table without a DNS server has neither, unless grants need the index.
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
  readonly #addresses: AddressIndex;

  constructor(memory: TableMemory, rows: Rows) {
    this.#memory = memory;
    this.#rows = rows;
    this.#addresses = new AddressIndex(memory);
  }

  /**
   * Builds or removes the directory, unless the table was restored in the wanted state. `rebuild`
   * must rebuild the apps that are marked as dirty.
   */
  setEnabled(isEnabled: boolean, rebuild: () => void): void {
    const memory = this.#memory;
    const { apps, services } = this.#rows;
    const before = memory.words[ROOT.revisions] as number;
    // Without a directory, a restored table may have an index that was not kept up to date.
    if (before === 0) this.#addresses.clear();
    else services.addresses = this.#addresses;
    if (isEnabled === (before !== 0)) return;
    // The rebuild adds the services that need a grant.
    if (isEnabled) this.#needAddresses();
    for (const app of apps.all()) apps.touch(app);
    rebuild();
    if (!isEnabled) {
      Atomics.store(memory.words, ROOT.revisions, 0);
      memory.free(before, REVISIONS);
      services.addresses = null;
      return this.#addresses.clear();
    }
    const revisions = memory.allocate(REVISIONS);
    memory.words.fill(0, revisions, revisions + REVISIONS);
    // Readers treat the directory as complete from here on.
    Atomics.store(memory.words, ROOT.revisions, revisions);
  }

  /** Returns the services at an IP address. Builds the index if the table has none yet. */
  servicesAt(ip: string): readonly number[] {
    this.#needAddresses();
    return this.#addresses.servicesAt(ip, Infinity) ?? [];
  }

  #needAddresses(): void {
    const { machines, services } = this.#rows;
    if (services.addresses !== null) return;
    // An earlier attempt may have run out of memory.
    this.#addresses.clear();
    for (const machine of machines.all()) {
      for (let one = services.first(machine); one !== 0; one = services.next(one))
        this.#addresses.add(one);
    }
    services.addresses = this.#addresses;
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
