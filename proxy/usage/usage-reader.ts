/**
 * Reads the counters of all data-plane threads of this process, from any thread. The values start
 * at 0 with the process. `usage-ledger.ts` adds those of earlier processes.
 */
import { setImmediate as nextIteration } from "node:timers/promises";
import { AtomicRecords } from "./atomic-records.ts";
import { FIRST_SLOT, RecordArena } from "./record-arena.ts";
import { COMMON_UNITS, MACHINE, type UsagePlan } from "./usage-layout.ts";
import { APP } from "./usage-counters.ts";

/** The counters for one machine in one bank, or in a common record. */
export interface MachineRecord {
  readonly appId: string;
  readonly machineId: string;
  /** Identifies the record. A machine gets a new record, which starts at 0, after it was idle. */
  readonly recordId: number;
  /** Attempts, failures and ejections, at their offsets in `MACHINE`. */
  readonly counts: readonly number[];
}

export class UsageReader {
  readonly #banks: readonly Bank[];
  readonly #commonApps: AtomicRecords;
  readonly #commonMachines: AtomicRecords;
  /** Rows are numbered in the order in which apps were first seen. */
  readonly #rowByApp = new Map<string, number>();
  /** For each row, the app's common record, 0 if that is not known yet, or `IN_BANK`. */
  readonly #recordByRow: number[] = [];
  /** Common records are indexed backwards, from `first` to `end`, where the previous pass began. */
  #pass = { first: 0, next: 0, end: 0 };

  constructor({ banks, common }: UsagePlan) {
    this.#banks = Object.values(banks).map(({ apps, machines }) => ({
      apps: new RecordArena(apps, APP.fields),
      machines: new RecordArena(machines, MACHINE.fields),
      slotByApp: new Map(),
      unindexed: FIRST_SLOT,
    }));
    this.#commonApps = new AtomicRecords(common.apps, APP.fields);
    this.#commonMachines = new AtomicRecords(common.machines, MACHINE.counters);
  }

  /**
   * Returns the apps that have counters, each with a number that never changes. The numbers are 0,
   * 1, 2 and so on, in the map's order. The map includes `UNATTRIBUTED`, and later calls extend it.
   */
  apps(): ReadonlyMap<string, number> {
    this.#indexBanks(Infinity);
    this.#indexCommon(Infinity);
    return this.#rowByApp;
  }

  /** Like `apps`, but yields to the event loop. */
  async loadApps(): Promise<ReadonlyMap<string, number>> {
    while (!this.#indexBanks(RECORDS_PER_SLICE) || !this.#indexCommon(RECORDS_PER_SLICE))
      await nextIteration();
    return this.#rowByApp;
  }

  /** Like `read`, but needs no call of `apps`, so its cost does not grow with the number of apps. */
  readOne(appId: string): Float64Array {
    this.#indexBanks(Infinity);
    return this.read(appId);
  }

  /**
   * Returns an app's counters, at their offsets in `APP`, summed over all threads. Call `apps` first,
   * which finds the records that threads have added. Pass `into` to reuse an array.
   */
  read(appId: string, into: Float64Array = new Float64Array(APP.fields)): Float64Array {
    into.fill(0);
    const record = this.#commonApps.find(appId);
    if (record !== 0) {
      for (let at = 0; at < APP.fields; at++)
        into[at] = this.#commonApps.read(record, at) / (COMMON_UNITS[at] as number);
    }
    for (const bank of this.#banks) {
      const slot = bank.slotByApp.get(appId);
      if (slot === undefined) continue;
      const { values } = bank.apps;
      for (let at = 0; at < APP.fields; at++) (into[at] as number) += values[slot + at] as number;
    }
    return into;
  }

  /** Returns a number that stays the same while an app is idle, or NaN if only `read` can show that. */
  revisionOf(appId: string, row: number): number {
    const record = (this.#recordByRow[row] ||= this.#commonApps.find(appId));
    return record > 0 ? this.#commonApps.revisionOf(record) : Number.NaN;
  }

  /** Returns the machine records of some apps. Call `apps` first. */
  *machinesOf(appIds: Iterable<string>): Generator<MachineRecord> {
    const ids = [...appIds];
    const sources = this.#banks.length + 1;
    for (const [index, { machines, slotByApp }] of this.#banks.entries()) {
      const appBySlot = new Map(ids.map((id) => [slotByApp.get(id), id]));
      appBySlot.delete(undefined);
      if (appBySlot.size === 0) continue;
      for (let slot = FIRST_SLOT, { end } = machines; slot < end; slot = machines.next(slot)) {
        const version = machines.versionOf(slot);
        const appId = appBySlot.get(machines.values[slot + MACHINE.app] as number);
        if (version === 0 || appId === undefined) continue;
        const machineId = machines.nameOf(slot);
        const counts = [...machines.values.subarray(slot, slot + MACHINE.counters)];
        if (!machines.hasVersion(slot, version)) continue;
        yield { appId, machineId, recordId: version * sources + index + 1, counts };
      }
    }
    const common = this.#commonMachines;
    const appByRecord = new Map(ids.map((id) => [this.#commonApps.find(id), id]));
    for (let record = common.latest; record !== 0; record = common.previous(record)) {
      const version = common.versionOf(record);
      const appId = appByRecord.get(common.ownerOf(record));
      if (version === 0 || appId === undefined || common.isIdle(record)) continue;
      const machineId = common.nameOf(record);
      const counts = Array.from({ length: MACHINE.counters }, (_, at) => common.read(record, at));
      if (common.versionOf(record) === version)
        yield { appId, machineId, recordId: version * sources, counts };
    }
  }

  /** Indexes the new records of the banks, and returns whether none is left. */
  #indexBanks(recordsMax: number): boolean {
    let count = 0;
    for (const bank of this.#banks) {
      const { apps } = bank;
      for (const { end } = apps; bank.unindexed < end; bank.unindexed = apps.next(bank.unindexed)) {
        if (++count > recordsMax) return false;
        const appId = apps.nameOf(bank.unindexed);
        bank.slotByApp.set(appId, bank.unindexed);
        this.#recordByRow[this.#rowOf(appId)] = IN_BANK;
      }
    }
    return true;
  }

  /** Indexes the new common records, and returns whether none is left. */
  #indexCommon(recordsMax: number): boolean {
    const common = this.#commonApps;
    for (let count = 0; count < recordsMax; count++) {
      if (this.#pass.next === this.#pass.end) {
        const { latest } = common;
        if (latest === this.#pass.first) return true;
        this.#pass = { first: latest, next: latest, end: this.#pass.first };
      }
      this.#recordByRow[this.#rowOf(common.nameOf(this.#pass.next))] ??= 0;
      this.#pass.next = common.previous(this.#pass.next);
    }
    return false;
  }

  #rowOf(appId: string): number {
    return this.#rowByApp.getOrInsert(appId, this.#rowByApp.size);
  }
}

interface Bank {
  readonly apps: RecordArena;
  readonly machines: RecordArena;
  readonly slotByApp: Map<string, number>;
  /** The slot of the first app record that is not in the index yet. */
  unindexed: number;
}

/** Indexing this many records takes about a millisecond. */
const RECORDS_PER_SLICE = 1_000;
/** Marks an app that has a record in at least one bank. */
const IN_BANK = -1;
