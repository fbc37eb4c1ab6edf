/**
 * Stores machines in routing table memory. A machine also has a record if only its services or
 * health checks have arrived.
 */
import { isAttributeRow } from "#model/rows/service-attributes.ts";
import type { CheckRow, MachineRow, ServiceRow } from "../table-rows.ts";
import type { Apps } from "./apps.ts";
import type { Checks } from "./checks.ts";
import { APP_DETAILS, detailOf, DIRTY, MACHINE, POSITION, TAG } from "../memory/layout.ts";
import type { MachineChanges } from "../candidates/machine-changes.ts";
import type { Names } from "../memory/names.ts";
import type { Nodes } from "./nodes.ts";
import type { Services } from "./services.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { TextIndex } from "../memory/text-index.ts";
import { readText } from "../memory/texts.ts";
import { isVersionRow } from "#model/rows/machine-version.ts";

/** Dependencies of `Machines`. */
interface MachineParts {
  readonly memory: TableMemory;
  readonly names: Names;
  readonly changes: MachineChanges;
  readonly apps: Apps;
  readonly nodes: Nodes;
  readonly services: Services;
  readonly checks: Checks;
}

export class Machines {
  readonly #parts: MachineParts;
  readonly #memory: TableMemory;
  readonly #index: TextIndex;
  /**
   * Cache of the last lookup. A machine's rows are published together, so they usually arrive
   * consecutively.
   */
  #last = 0;
  #lastId = "";

  constructor(parts: MachineParts) {
    this.#parts = parts;
    this.#memory = parts.memory;
    this.#index = new TextIndex(parts.memory, ROOT.machines, MACHINE.text);
  }

  /** Number of machines that have a `machines` row. */
  get size(): number {
    return this.#memory.words[ROOT.machineRows] as number;
  }

  /** Returns the offset of a machine's record, or 0 if the machine is unknown. */
  find(id: string): number {
    if (this.#last !== 0 && id === this.#lastId) return this.#last;
    this.#lastId = id;
    return (this.#last = this.#index.find(id));
  }

  id(machine: number): string {
    return readText(this.#memory, machine + MACHINE.text);
  }

  /** Yields all machine records in no particular order. */
  all(): Generator<number> {
    return this.#index.records();
  }

  /** Returns an app's first machine, or 0 if it has none or `app` is 0. */
  first(app: number): number {
    return detailOf(this.#memory.words, app, APP_DETAILS.machines);
  }

  /** Returns the next machine of the same app, or 0 after the last one. */
  next(machine: number): number {
    return (this.#memory.words[machine + MACHINE.link] as number) & POSITION;
  }

  /** Returns a machine's row, or undefined if it has none. */
  row(machine: number): MachineRow | undefined {
    if (machine === 0 || !this.#hasRow(machine)) return undefined;
    const { words } = this.#memory;
    const { apps, nodes, names } = this.#parts;
    const node = words[machine + MACHINE.node] as number;
    return {
      id: this.id(machine),
      appId: apps.id(words[machine + MACHINE.app] as number),
      nodeId: node === 0 ? "" : nodes.id(node),
      region: names.text(words[machine + MACHINE.region] as number),
      state: names.text(words[machine + MACHINE.state] as number),
    };
  }

  /**
   * Applies a `machines` row. A null row is a deletion. Returns the machine's record, or 0 if the
   * machine is unknown.
   */
  set(id: string, row: MachineRow | null, tag: number): number {
    if (row !== null) return this.#setRow(this.#need(id), row, tag);
    const machine = this.find(id);
    if (machine !== 0) this.#remove(machine);
    return machine;
  }

  /**
   * Applies a `services` row. A null row is a deletion. Returns the machine's record, or 0 if the
   * machine is unknown.
   */
  setService(id: string, name: string, row: ServiceRow | null, tag: number): number {
    const { services } = this.#parts;
    if (row !== null) {
      const machine = this.#need(id);
      services.set(machine, name, row, { tag, beforeChange: () => this.touch(machine) });
      return machine;
    }
    const machine = this.find(id);
    const service = services.find(machine, name);
    if (service === 0) return machine;
    this.touch(machine);
    services.remove(machine, service);
    this.#settle(machine);
    return machine;
  }

  /**
   * Applies a `checks` row. A null `status` is a deletion. Returns the machine's record, or 0 if
   * the machine is unknown.
   */
  setCheck(
    id: string,
    {
      service,
      name,
      status,
    }: Omit<CheckRow, "status" | "machineId"> & { readonly status: string | null },
    tag: number,
  ): number {
    const { checks } = this.#parts;
    if (status !== null) {
      const machine = this.#need(id);
      const row = { machineId: id, service, name, status };
      if (checks.set(machine, row, tag))
        this.#checksChanged(machine, isVersionRow(row) || isAttributeRow(row));
      return machine;
    }
    const machine = this.find(id);
    const check = checks.find(machine, { service, name });
    if (check === 0) return machine;
    checks.remove(machine, check);
    this.#checksChanged(machine, isVersionRow({ service, name }) || isAttributeRow({ service }));
    this.#settle(machine);
    return machine;
  }

  /** Returns whether a machine belongs to an app. */
  isOf(machine: number, app: number): boolean {
    return this.#hasRow(machine) && this.#memory.words[machine + MACHINE.app] === app;
  }

  /** Marks a machine's candidates for rebuilding. */
  touch(machine: number): void {
    if (!this.#hasRow(machine)) return;
    const { apps, changes } = this.#parts;
    const app = this.#memory.words[machine + MACHINE.app] as number;
    changes.addMachine(app, machine);
    apps.touch(app, DIRTY.machines);
  }

  /** Yields all records while the routing table keeps changing. See `TextIndex.scan`. */
  scan(onStart?: () => void): Generator<number> {
    return this.#index.scan(onStart);
  }

  /** Removes a machine's row. Its services and checks are kept. */
  #remove(machine: number): void {
    this.#parts.services.withdraw(machine);
    this.#clear(machine);
    this.#settle(machine);
  }

  /** Readers cache a machine's version and server names in its candidates, so a change must invalidate those. */
  #checksChanged(machine: number, mayBeCached: boolean): void {
    if (mayBeCached) this.#parts.services.restamp(machine);
    this.touch(machine);
  }

  #hasRow(machine: number): boolean {
    return this.#memory.words[machine + MACHINE.state] !== 0;
  }

  #need(id: string): number {
    let machine = this.find(id);
    if (machine === 0) {
      machine = this.#index.create();
      this.#index.add(machine);
    }
    return (this.#last = machine);
  }

  #setRow(machine: number, row: MachineRow, tag: number): number {
    const { apps, nodes, names, services } = this.#parts;
    const { words } = this.#memory;
    // Allocate first, so that the machine is left unchanged if the table is full.
    const region = names.intern(row.region);
    const state = names.internNonzero(row.state);
    const app = apps.need(row.appId);
    apps.needDetails(app);
    const node = row.nodeId === "" ? 0 : nodes.need(row.nodeId);
    const stateBefore = words[machine + MACHINE.state] as number;
    const hadRow = stateBefore !== 0;
    const appBefore = hadRow ? (words[machine + MACHINE.app] as number) : 0;
    const nodeBefore = hadRow ? (words[machine + MACHINE.node] as number) : 0;
    const regionBefore = hadRow ? (words[machine + MACHINE.region] as number) : 0;
    Atomics.store(words, machine + MACHINE.region, region);
    names.release(regionBefore);
    names.release(stateBefore);
    if (!hadRow || node !== nodeBefore) {
      if (nodeBefore !== 0) nodes.removeMachine(machine);
      nodes.addMachine(node, machine);
    }
    if (app !== appBefore) {
      if (appBefore !== 0) this.#leaveApp(machine);
      this.#joinApp(app, machine);
    }
    // A reader that finds a state relies on the app and the host, so the state is written last.
    Atomics.store(words, machine + MACHINE.state, state);
    if (!hadRow) words[ROOT.machineRows] = (words[ROOT.machineRows] as number) + 1;
    Atomics.store(words, machine + MACHINE.link, this.next(machine) | tag);
    const isSame =
      app === appBefore && node === nodeBefore && region === regionBefore && state === stateBefore;
    if (isSame) return machine;
    this.touch(machine);
    services.restamp(machine);
    return machine;
  }

  /** Inserts a machine at the head of its app's list. */
  #joinApp(app: number, machine: number): void {
    const { words } = this.#memory;
    const first = this.first(app);
    Atomics.store(words, machine + MACHINE.app, app);
    words[machine + MACHINE.previous] = 0;
    Atomics.store(words, machine + MACHINE.link, first);
    if (first !== 0) words[first + MACHINE.previous] = machine;
    this.#setFirst(app, machine);
  }

  #setFirst(app: number, machine: number): void {
    const details = this.#parts.apps.needDetails(app);
    const before = Atomics.exchange(this.#memory.words, details + APP_DETAILS.machines, machine);
    if (before === 0 || machine === 0) this.#parts.apps.machinesChanged(app);
  }

  /** Removes a machine from its app's list. */
  #leaveApp(machine: number): void {
    this.touch(machine);
    const { words } = this.#memory;
    const app = words[machine + MACHINE.app] as number;
    const next = this.next(machine);
    const previous = words[machine + MACHINE.previous] as number;
    if (next !== 0) words[next + MACHINE.previous] = previous;
    if (previous === 0) this.#setFirst(app, next);
    else {
      const link = words[previous + MACHINE.link] as number;
      Atomics.store(words, previous + MACHINE.link, (link & TAG) | next);
    }
  }

  /**
   * Clears a machine's row and unlinks it from its app and host. Fields that a reader of the old
   * candidate list may still access are left intact.
   */
  #clear(machine: number): void {
    if (!this.#hasRow(machine)) return;
    const { words } = this.#memory;
    const { nodes, names } = this.#parts;
    this.#leaveApp(machine);
    nodes.removeMachine(machine);
    names.release(words[machine + MACHINE.region] as number);
    names.release(words[machine + MACHINE.state] as number);
    Atomics.store(words, machine + MACHINE.state, 0);
    words[ROOT.machineRows] = (words[ROOT.machineRows] as number) - 1;
  }

  /** Frees a machine's record if it has no row, services or checks left. */
  #settle(machine: number): void {
    const { words } = this.#memory;
    const { services, checks, state } = MACHINE;
    if (words[machine + state] !== 0) return;
    if (words[machine + services] !== 0 || words[machine + checks] !== 0) return;
    this.#last = 0;
    this.#index.remove(machine);
  }
}
