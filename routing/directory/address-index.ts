/**
 * Maps each IP address to the services that are published at it, in routing table memory.
 *
 * A record is `[list | address text]`, and a list is `[used slots | capacity | services | slot ...]`.
 * A removed service leaves a 0 in its slot, because a reader could miss a service that moved to
 * another slot. A full list is compacted into a new one, which then replaces it.
 *
 * A restricted host can relay any address that it calls local, including one that another tenant has in the
 * cluster's network. Such a service is listed only while a grant covers its address.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { restrictedHostOf } from "#model/rows/grants.ts";
import { readPlace, viaAt } from "../table/memory/addresses.ts";
import { MACHINE, SERVICE } from "../table/memory/layout.ts";
import { ROOT, type TableMemory } from "../table/memory/table-memory.ts";
import { TextIndex } from "../table/memory/text-index.ts";
import { readText } from "../table/memory/texts.ts";

export class AddressIndex {
  readonly #memory: TableMemory;
  readonly #index: TextIndex;
  /** The slots of the services in long lists, which spares the writer a scan for each removal. */
  readonly #slotByService = new Map<number, number>();
  /** The records whose slots are all in `#slotByService`. A restored table starts with none. */
  readonly #mappedRecords = new Set<number>();

  constructor(memory: TableMemory) {
    this.#memory = memory;
    this.#index = new TextIndex(memory, ROOT.addresses, TEXT);
  }

  /**
   * Returns the services at a canonical IP address, or null if there are more than `max`. Reader
   * threads may call this.
   */
  servicesAt(address: string, max: number): number[] | null {
    const { words } = this.#memory;
    const record = this.#index.find(address);
    const list = record === 0 ? 0 : Atomics.load(words, record);
    if (list === 0) return [];
    return loadAcquire(words, list + LIST.services) > max ? null : this.#servicesOf(list);
  }

  add(service: number): void {
    if (!this.#needsGrant(service)) this.#insert(service);
  }

  /** Lists or unlists a service that needs a grant. Other services are not affected. */
  checkGrant(service: number, isGranted: (service: number) => boolean): void {
    if (!this.#needsGrant(service)) return;
    if (!isGranted(service)) this.remove(service);
    else if (this.#slotOf(this.#recordOf(service), service) < 0) this.#insert(service);
  }

  remove(service: number): void {
    const { words } = this.#memory;
    const record = this.#recordOf(service);
    const slot = this.#slotOf(record, service);
    if (slot < 0) return;
    const list = words[record] as number;
    this.#slotByService.delete(service);
    Atomics.store(words, list + LIST.slots + slot, 0);
    if (Atomics.sub(words, list + LIST.services, 1) === 1) this.#removeRecord(record);
  }

  clear(): void {
    for (const record of this.#index.records()) this.#removeRecord(record);
    this.#slotByService.clear();
  }

  #insert(service: number): void {
    const address = this.#addressOf(service);
    if (address === undefined) return;
    const { words } = this.#memory;
    let record = this.#index.find(address);
    if (record === 0) {
      record = this.#index.create();
      this.#index.add(record);
    }
    let list = words[record] as number;
    if (list === 0 || words[list + LIST.used] === words[list + LIST.capacity]) {
      list = this.#replaceList(record);
    }
    const used = words[list + LIST.used] as number;
    words[list + LIST.slots + used] = service;
    if (used >= SCANNED_MAX) this.#slotByService.set(service, used);
    Atomics.add(words, list + LIST.services, 1);
    Atomics.store(words, list + LIST.used, used + 1);
  }

  #addressOf(service: number): string | undefined {
    return readPlace(this.#memory, service + SERVICE.address)?.host;
  }

  #recordOf(service: number): number {
    return this.#index.find(this.#addressOf(service) ?? "");
  }

  #needsGrant(service: number): boolean {
    const memory = this.#memory;
    const via = viaAt(memory, service + SERVICE.address);
    if (via === undefined || via.relay?.host === this.#addressOf(service)) return false;
    const machine = memory.words[service + SERVICE.machine] as number;
    return restrictedHostOf(readText(memory, machine + MACHINE.text)) === via.name;
  }

  /** Returns a service's slot in a record's list, or -1 if it has none. */
  #slotOf(record: number, service: number): number {
    const { words } = this.#memory;
    const list = record === 0 ? 0 : (words[record] as number);
    if (list === 0) return -1;
    const first = list + LIST.slots;
    const slots = words.subarray(first, first + (words[list + LIST.used] as number));
    if (slots.length > SCANNED_MAX && !this.#mappedRecords.has(record)) {
      for (const [slot, one] of slots.entries()) {
        if (slot >= SCANNED_MAX && one !== 0) this.#slotByService.set(one, slot);
      }
      this.#mappedRecords.add(record);
    }
    return this.#slotByService.get(service) ?? slots.subarray(0, SCANNED_MAX).indexOf(service);
  }

  #servicesOf(list: number): number[] {
    const { words } = this.#memory;
    const services: number[] = [];
    const end = list + LIST.slots + Atomics.load(words, list + LIST.used);
    for (let at = list + LIST.slots; at < end; at += 1) {
      const service = loadAcquire(words, at);
      if (service !== 0) services.push(service);
    }
    return services;
  }

  #replaceList(record: number): number {
    const { words } = this.#memory;
    const before = words[record] as number;
    const services = before === 0 ? [] : this.#servicesOf(before);
    const capacity = services.length * 2 + 1;
    const list = this.#memory.allocate(LIST.slots + capacity);
    words[list + LIST.used] = words[list + LIST.services] = services.length;
    words[list + LIST.capacity] = capacity;
    words.set(services, list + LIST.slots);
    for (const [slot, service] of services.entries()) {
      if (slot >= SCANNED_MAX) this.#slotByService.set(service, slot);
      else this.#slotByService.delete(service);
    }
    Atomics.store(words, record, list);
    this.#freeList(before);
    return list;
  }

  #removeRecord(record: number): void {
    this.#mappedRecords.delete(record);
    this.#index.remove(record);
    this.#freeList(this.#memory.words[record] as number);
  }

  #freeList(list: number): void {
    if (list === 0) return;
    this.#memory.free(list, LIST.slots + (this.#memory.words[list + LIST.capacity] as number));
  }
}

const SCANNED_MAX = 256;
const TEXT = 1;
const LIST = { used: 0, capacity: 1, services: 2, slots: 3 } as const;
