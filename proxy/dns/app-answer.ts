/** Selects and encodes the records for a name at or below an app. */
import type { DirectoryReader, ServiceHealth } from "#routing/directory/directory-reader.ts";
import type { ListedMachine, ListedService } from "#routing/directory/listed-machine.ts";
import { NEAREST, type AppNames, type Endpoint } from "./app-names.ts";
import { HEADER_BYTES, type Query } from "./query.ts";
import {
  addressRecord,
  ANSWERS_BYTES_MAX,
  encodeRecord,
  POINTER_MAX,
  SRV_TARGET_OFFSET,
  type EncodedRecord,
} from "./response.ts";

interface AppLookup {
  readonly directory: DirectoryReader;
  readonly names: AppNames;
  readonly query: Query;
  /** The query's labels before the app's label. */
  readonly below: readonly string[];
  /** The app's complete name. */
  readonly domain: string;
  readonly ttl: number;
  readonly nowMs: number;
  /** Returns a number in [0, 1). */
  readonly random: () => number;
}

/** The constructor does the lookup. */
export class AppAnswer {
  readonly answers: EncodedRecord[] = [];
  readonly additionals: EncodedRecord[] = [];
  /** See `Answer.groupEnds`. */
  groupEnds: number[] | undefined;
  /** See `Answer.choices`. */
  choices: EncodedRecord[][] | undefined;
  /** The services that must stay healthy for the records to stay correct. */
  readonly sources: Endpoint[] = [];
  /** Whether the name exists, with or without records of the requested type. */
  readonly exists: boolean;
  readonly #lookup: AppLookup;
  /** Size of the answer section so far. */
  #bytes = 0;
  #acceptsSuspects: boolean | null = null;

  constructor(lookup: AppLookup) {
    this.#lookup = lookup;
    this.exists = this.#resolve();
  }

  #resolve(): boolean {
    const { names, below } = this.#lookup;
    const label = below.at(-1);
    if (label === undefined) return this.#addAddresses(names.machines, "all");
    if (label.startsWith("_")) {
      const services = names.services(label);
      if (below.length === 1) return services !== undefined;
      const endpoints = below.length === 2 ? services?.get(below[0] as string) : undefined;
      if (endpoints !== undefined) this.#addServices(endpoints);
      return endpoints !== undefined;
    }
    if (below.length > 1) return false;
    if (label === NEAREST) return this.#addNearest();
    const inRegion = names.inRegion(label);
    if (inRegion !== undefined) return this.#addAddresses(inRegion, "all");
    const machine = names.machine(label);
    return machine !== undefined && this.#addAddresses([machine], "machine");
  }

  /**
   * An address record does not show which service the client wants, so a machine is listed only if
   * all of its services are up. The machine's own name is the target of SRV records, so one service
   * is enough for that.
   */
  #addAddresses(machines: readonly ListedMachine[], kind: "all" | "machine"): true {
    const { query, ttl } = this.#lookup;
    const { answers } = this;
    const ends: number[] = [];
    // One set of records is a sufficient response to ANY (RFC 8482).
    for (const length of ADDRESS_LENGTHS.get(query.type) ?? []) {
      const seen = new SeenAddresses();
      let groupLimitMs = -1;
      for (const machine of machines) {
        const up = this.#servicesUp(machine);
        if (kind === "all" && up.length < machine.services.length) continue;
        const before = answers.length;
        let isFull = false;
        for (const { ip } of up) {
          if (ip.length === length && seen.add(ip))
            isFull = !this.#add(addressRecord(HEADER_BYTES, ttl, ip));
        }
        if (answers.length > before) {
          for (const service of up) this.sources.push([machine, service]);
          if (machine.rttMs > groupLimitMs) groupLimitMs = groupLimitOf(machine);
          else ends.pop();
          ends.push(answers.length);
        }
        if (isFull) break;
      }
      if (answers.length > 0) break;
    }
    if (kind === "all" && ends.length < answers.length) this.groupEnds = ends;
    return true;
  }

  /** Adds one choice for each of the nearest machines, or for a random sample of them. */
  #addNearest(): true {
    const { names, query, ttl, random } = this.#lookup;
    for (const length of ADDRESS_LENGTHS.get(query.type) ?? []) {
      const isUsable = (machine: ListedMachine): boolean =>
        this.#servicesUp(machine).length === machine.services.length &&
        machine.services.some(({ ip }) => ip.length === length);
      const { machines } = names;
      const start = machines.findIndex(isUsable);
      if (start < 0) continue;
      const limitMs = groupLimitOf(machines[start] as ListedMachine);
      let count = 1;
      while ((machines[start + count]?.rttMs ?? Infinity) <= limitMs) count += 1;
      const offset = count > CHOICES_MAX ? Math.floor(random() * count) : 0;
      const choices: EncodedRecord[][] = [];
      for (let step = 0; step < count && choices.length < CHOICES_MAX; step += 1) {
        const machine = machines[start + ((offset + step) % count)] as ListedMachine;
        if (machine !== machines[start] && !isUsable(machine)) continue;
        const seen = new SeenAddresses();
        const records: EncodedRecord[] = [];
        for (const service of machine.services) {
          const { ip } = service;
          if (ip.length === length && seen.add(ip))
            records.push(addressRecord(HEADER_BYTES, ttl, ip));
          this.sources.push([machine, service]);
        }
        choices.push(records);
      }
      this.answers.push(...(choices[0] ?? []));
      if (choices.length > 1) this.choices = choices;
      break;
    }
    return true;
  }

  #addServices(endpoints: readonly Endpoint[]): void {
    const { names, query, domain, ttl } = this.#lookup;
    if (query.type !== "SRV" && query.type !== "ANY") return;
    for (const [machine, service] of endpoints) {
      if (!this.#isUp(machine, service)) continue;
      const target = `${names.labelOf(machine)}.${domain}`;
      const targetAt = query.questionEnd + this.#bytes + SRV_TARGET_OFFSET;
      // Clients prefer the lowest priority, and share their load among equal ones.
      const priority = Math.min(Math.floor(machine.rttMs / PRIORITY_STEP_MS), 0xffff);
      const data = { priority, weight: 1, port: service.port, target };
      if (!this.#add(encodeRecord(HEADER_BYTES, { name: ".", type: "SRV", ttl, data }))) return;
      const seen = new SeenAddresses();
      for (const one of this.#servicesUp(machine)) {
        this.sources.push([machine, one]);
        const { ip } = one;
        if (targetAt > POINTER_MAX || !seen.add(ip)) continue;
        this.additionals.push(addressRecord(targetAt, ttl, ip));
      }
    }
  }

  /** Returns false if the answer section is full. */
  #add(record: EncodedRecord): boolean {
    if (this.#bytes + record.length > ANSWERS_BYTES_MAX) return false;
    this.#bytes += record.length;
    this.answers.push(record);
    return true;
  }

  #servicesUp(machine: ListedMachine): ListedService[] {
    const { services } = machine;
    const isUp = (service: ListedService): boolean => this.#isUp(machine, service);
    return services.every(isUp) ? services : services.filter(isUp);
  }

  /**
   * Suspect services are the last resort, as they are for the proxy. If all of an app's hosts seem
   * to be down, the fault is more likely to be on this host.
   */
  #isUp(machine: ListedMachine, service: ListedService): boolean {
    const health = this.#healthOf(machine, service);
    if (health !== "suspect") return health === "healthy";
    return (this.#acceptsSuspects ??= !this.#lookup.names.machines.some(
      (one) =>
        one.services.length > 0 &&
        one.services.every((it) => this.#healthOf(one, it) === "healthy"),
    ));
  }

  #healthOf(machine: ListedMachine, service: ListedService): ServiceHealth {
    return this.#lookup.directory.healthOf(machine, service, this.#lookup.nowMs);
  }
}

/**
 * Returns the largest distance that is as near as a machine's, with the proxy's tolerance of 1 ms or
 * 10%. Machines on this host have the distance 0, and stay ahead of all others.
 */
function groupLimitOf({ rttMs }: ListedMachine): number {
  return rttMs === 0 ? 0 : rttMs + Math.max(1, rttMs / 10);
}

/** The first few addresses are kept in a list, because V8 interns every string that enters a `Set`. */
class SeenAddresses {
  readonly #first: string[] = [];
  #others: Set<string> | null = null;

  /** Adds an address, and returns false if it was already there. */
  add(ip: string): boolean {
    if (this.#first.includes(ip) || this.#others?.has(ip) === true) return false;
    if (this.#first.length < LISTED_ADDRESSES_MAX) this.#first.push(ip);
    else (this.#others ??= new Set()).add(ip);
    return true;
  }
}

/** Each cache hit checks the health of every choice. A new sample is drawn when the entry expires. */
const CHOICES_MAX = 8;
const LISTED_ADDRESSES_MAX = 16;
const ADDRESS_LENGTHS: ReadonlyMap<string, readonly number[]> = new Map([
  ["A", [4]],
  ["AAAA", [16]],
  ["ANY", [4, 16]],
]);
const PRIORITY_STEP_MS = 10;
