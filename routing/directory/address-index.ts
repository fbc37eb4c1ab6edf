/**
 * Maps each IP address to the services that are published at it, in routing table memory.
 *
 * A record is `[list | address text]`, and a list is `[used slots | capacity | services | slot ...]`.
 * A removed service leaves a 0 in its slot, because a reader could miss a service that moved to
 * another slot. A full list is compacted into a new one, which then replaces it.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { readPlace, viaAt } from "../table/memory/addresses.ts";
import { MACHINE, SERVICE } from "../table/memory/layout.ts";
import { ROOT, type TableMemory } from "../table/memory/table-memory.ts";
import { TextIndex } from "../table/memory/text-index.ts";
import { readText } from "../table/memory/texts.ts";
import { isOutboundService } from "../table/service-place.ts";

export class AddressIndex {
  readonly #memory: TableMemory;
  readonly #index: TextIndex;
  /** The slots of the services in long lists, which spares the writer a scan for each removal. */
  readonly #slotByService = new Map<number, number>();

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
    const address = this.#addressOf(service);
    if (address === undefined || this.#isOutbound(service)) return;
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

  remove(service: number): void {
    const { words } = this.#memory;
    const record = this.#index.find(this.#addressOf(service) ?? "");
    const list = record === 0 ? 0 : (words[record] as number);
    if (list === 0) return;
    const first = list + LIST.slots;
    const slot =
      this.#slotByService.get(service) ??
      words.subarray(first, first + (words[list + LIST.used] as number)).indexOf(service);
    this.#slotByService.delete(service);
    if (slot < 0) return;
    Atomics.store(words, first + slot, 0);
    if (Atomics.sub(words, list + LIST.services, 1) === 1) this.#removeRecord(record);
  }

  clear(): void {
    for (const record of this.#index.records()) this.#removeRecord(record);
    this.#slotByService.clear();
  }

  #addressOf(service: number): string | undefined {
    return readPlace(this.#memory, service + SERVICE.address)?.host;
  }

  /** An outbound-only host owns no address, and may publish one that another tenant has in the cluster's network. */
  #isOutbound(service: number): boolean {
    const memory = this.#memory;
    const via = viaAt(memory, service + SERVICE.address);
    const machine = memory.words[service + SERVICE.machine] as number;
    return via !== undefined && isOutboundService(via, readText(memory, machine + MACHINE.text));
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
