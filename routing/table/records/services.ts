/** Stores services in routing table memory, as one linked list per machine. */
import type { AddressIndex } from "../../directory/address-index.ts";
import type { ServiceRow } from "../table-rows.ts";
import { PackedAddress, readAddress, wordsOfAddress } from "../memory/addresses.ts";
import type { CellAllocator } from "../cells/cell-allocator.ts";
import { MACHINE, SERVICE } from "../memory/layout.ts";
import { MachineLists } from "./machine-lists.ts";
import type { MachineChanges } from "../candidates/machine-changes.ts";
import type { Names } from "../memory/names.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import { readText } from "../memory/texts.ts";

/** Dependencies of `Services`. */
export interface ServiceParts {
  readonly memory: TableMemory;
  readonly names: Names;
  readonly changes: MachineChanges;
  readonly cells: Pick<CellAllocator, "stop" | "withdraw" | "release">;
}

export class Services {
  /** The index of services by IP address, or null if nothing needs it. */
  addresses: AddressIndex | null = null;
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #lists: MachineLists;
  readonly #changes: MachineChanges;
  readonly #address = new PackedAddress();
  readonly #cells: ServiceParts["cells"];

  constructor({ memory, names, changes, cells }: ServiceParts) {
    this.#changes = changes;
    this.#memory = memory;
    this.#names = names;
    this.#cells = cells;
    const key = [SERVICE.name, SERVICE.name] as const;
    this.#lists = new MachineLists(memory.words, { head: MACHINE.services, key });
  }

  /** Returns a machine's first service, or 0 if it has none or `machine` is 0. */
  first(machine: number): number {
    return this.#lists.first(machine);
  }

  /** Returns the next service of the same machine, or 0 after the last one. */
  next(service: number): number {
    return this.#lists.next(service);
  }

  /** Returns a machine's service with the given name, or 0 if there is none. */
  find(machine: number, name: string): number {
    const position = this.#names.find(name);
    return this.#lists.find(machine, position, position);
  }

  row(service: number, machineId: string): ServiceRow {
    const { words } = this.#memory;
    return {
      machineId,
      name: this.#names.text(words[service + SERVICE.name] as number),
      protocol: this.#names.text(words[service + SERVICE.protocol] as number),
      address: readAddress(this.#memory, service + SERVICE.address),
      softLimit: words[service + SERVICE.soft] as number,
      hardLimit: words[service + SERVICE.hard] as number,
    };
  }

  /** Applies a `services` row. Unless nothing changes, calls `beforeChange` before readers can see it. */
  set(
    machine: number,
    name: string,
    row: ServiceRow,
    { tag, beforeChange }: { readonly tag: number; readonly beforeChange: () => void },
  ): void {
    const { words } = this.#memory;
    const address = this.#address;
    address.pack(row.address);
    const soft = Math.min(row.softLimit, LIMIT_MAX);
    const hard = Math.min(row.hardLimit, LIMIT_MAX);
    const before = this.find(machine, name);
    const isSameProtocol =
      before !== 0 && words[before + SERVICE.protocol] === this.#names.find(row.protocol);
    if (isSameProtocol && address.isAt(this.#memory, before + SERVICE.address)) {
      Atomics.store(words, before + SERVICE.link, this.next(before) | tag);
      if (words[before + SERVICE.soft] === soft && words[before + SERVICE.hard] === hard) return;
      beforeChange();
      words[before + SERVICE.soft] = soft;
      words[before + SERVICE.hard] = hard;
      return this.stamp(before);
    }
    // Readers may still be using the old record, so write a new one instead of modifying it.
    const protocol = this.#names.intern(row.protocol);
    const service = this.#memory.allocate(SERVICE.address + address.size);
    words[service + SERVICE.machine] = machine;
    words[service + SERVICE.name] = this.#names.intern(name);
    words[service + SERVICE.protocol] = protocol;
    words[service + SERVICE.soft] = soft;
    words[service + SERVICE.hard] = hard;
    words[service + SERVICE.cell] = 0;
    words[service + SERVICE.stamp] = 1;
    address.write(this.#memory, service + SERVICE.address);
    this.addresses?.add(service);
    beforeChange();
    if (before !== 0) this.remove(machine, before);
    this.#lists.add(machine, service, tag);
  }

  remove(machine: number, service: number): void {
    this.#lists.unlink(machine, service);
    this.#changes.addRemovedService(machine, service);
    this.#forget(machine, service);
  }

  /**
   * Disables traffic to all of a machine's services at the end of the batch, unless the rebuild
   * enables them again.
   */
  withdraw(machine: number): void {
    for (let service = this.first(machine); service !== 0; service = this.next(service)) {
      this.#cells.withdraw(this.#memory.words[service + SERVICE.cell] as number);
    }
  }

  /** Frees the slots of a machine's services, which also hides them from DNS. */
  releaseSlots(machine: number): void {
    const { words } = this.#memory;
    for (let service = this.first(machine); service !== 0; service = this.next(service)) {
      if (words[service + SERVICE.cell] === 0) continue;
      this.#release(machine, Atomics.exchange(words, service + SERVICE.cell, 0));
      this.stamp(service);
    }
  }

  /** Immediately disables traffic to the machine's services for which `isStopped` returns true. */
  stop(machine: number, isStopped: (name: string) => boolean): void {
    const { words } = this.#memory;
    for (let service = this.first(machine); service !== 0; service = this.next(service)) {
      const name = this.#names.text(words[service + SERVICE.name] as number);
      if (isStopped(name)) this.#cells.stop(words[service + SERVICE.cell] as number);
    }
  }

  /**
   * Invalidates the cached candidates of a machine's services after the machine or its host has
   * changed.
   */
  restamp(machine: number): void {
    for (let service = this.first(machine); service !== 0; service = this.next(service)) {
      this.stamp(service);
    }
  }

  /**
   * Increments a service's revision number, which invalidates the candidate objects that readers
   * have cached.
   */
  stamp(service: number): void {
    const { words } = this.#memory;
    words[service + SERVICE.stamp] = ((words[service + SERVICE.stamp] as number) + 1) | 0;
  }

  #release(machine: number, cell: number): void {
    if (cell !== 0) this.#cells.release(cell, readText(this.#memory, machine + MACHINE.text));
  }

  #forget(machine: number, service: number): void {
    this.addresses?.remove(service);
    const { words } = this.#memory;
    this.#names.release(words[service + SERVICE.name] as number);
    this.#names.release(words[service + SERVICE.protocol] as number);
    this.#release(machine, words[service + SERVICE.cell] as number);
    const length = SERVICE.address + wordsOfAddress(this.#memory, service + SERVICE.address);
    this.#memory.free(service, length);
  }
}

/**
 * Largest concurrency limit that is stored. No machine reaches it, and the next value means
 * unlimited (see `candidates.ts`).
 */
const LIMIT_MAX = 0x7fff_fffe;
