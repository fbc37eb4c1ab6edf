/** Stores health checks in routing table memory, as one linked list per machine. */
import { CONNECT_AS_SERVICE, SERVER_NAME_SERVICE } from "#model/rows/service-attributes.ts";
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { type CheckRow, isPassing } from "../table-rows.ts";
import { CHECK, MACHINE, POSITION } from "../memory/layout.ts";
import { MachineLists } from "./machine-lists.ts";
import { isName, type Names, textOfName } from "../memory/names.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import { VERSION_ROW } from "#model/rows/machine-version.ts";

/** Returns a machine's version, or undefined if it has none. Reader threads may call this. */
export function versionOf(memory: TableMemory, machine: number): string | undefined {
  return statusOf(memory, machine, VERSION_ROW);
}

/** Returns the DNS name of a machine's TLS service, if it has one. Reader threads may call this. */
export function serverNameOf(
  memory: TableMemory,
  machine: number,
  name: string,
): string | undefined {
  return statusOf(memory, machine, { service: SERVER_NAME_SERVICE, name }) || undefined;
}

/** Returns the `connect_as` of a machine's service, if it has one. Reader threads may call this. */
export function connectAsOf(
  memory: TableMemory,
  machine: number,
  name: string,
): string | undefined {
  return statusOf(memory, machine, { service: CONNECT_AS_SERVICE, name }) || undefined;
}

function statusOf(
  memory: TableMemory,
  machine: number,
  key: Pick<CheckRow, "service" | "name">,
): string | undefined {
  const { words } = memory;
  let check = loadAcquire(words, machine + MACHINE.checks);
  for (; check !== 0; check = loadAcquire(words, check + CHECK.link) & POSITION) {
    const isMatch =
      isName(memory, words[check + CHECK.service] as number, key.service) &&
      isName(memory, words[check + CHECK.name] as number, key.name);
    if (isMatch) return textOfName(memory, loadAcquire(words, check + CHECK.status));
  }
  return undefined;
}

export class Checks {
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #lists: MachineLists;

  constructor(memory: TableMemory, names: Names) {
    this.#memory = memory;
    this.#names = names;
    const key = [CHECK.service, CHECK.name] as const;
    this.#lists = new MachineLists(memory.words, { head: MACHINE.checks, key });
  }

  /** Returns a machine's first check, or 0 if it has none or `machine` is 0. */
  first(machine: number): number {
    return this.#lists.first(machine);
  }

  /** Returns the next check of the same machine, or 0 after the last one. */
  next(check: number): number {
    return this.#lists.next(check);
  }

  /** Returns a machine's check with the given service and name, or 0 if there is none. */
  find(machine: number, { service, name }: Pick<CheckRow, "service" | "name">): number {
    return this.#lists.find(machine, this.#names.find(service), this.#names.find(name));
  }

  /** Returns whether a machine is cordoned (closed to new requests). `machine` may be 0. */
  hasCordon(machine: number): boolean {
    const check = this.first(machine) === 0 ? 0 : this.find(machine, CORDON_CHECK);
    return check !== 0 && !isPassing(this.row(check, "").status);
  }

  row(check: number, machineId: string): CheckRow {
    const { words } = this.#memory;
    return {
      machineId,
      service: this.#names.text(words[check + CHECK.service] as number),
      name: this.#names.text(words[check + CHECK.name] as number),
      status: this.#names.text(words[check + CHECK.status] as number),
    };
  }

  /** Applies a `checks` row and returns whether anything changed. */
  set(machine: number, row: CheckRow, tag: number): boolean {
    const { words } = this.#memory;
    const status = this.#names.intern(row.status);
    const known = this.find(machine, row);
    if (known !== 0) {
      const before = words[known + CHECK.status] as number;
      Atomics.store(words, known + CHECK.link, this.next(known) | tag);
      Atomics.store(words, known + CHECK.status, status);
      this.#names.release(before);
      return before !== status;
    }
    const service = this.#names.intern(row.service);
    const name = this.#names.intern(row.name);
    const check = this.#memory.allocate(CHECK.words);
    words[check + CHECK.service] = service;
    words[check + CHECK.name] = name;
    words[check + CHECK.status] = status;
    this.#lists.add(machine, check, tag);
    return true;
  }

  remove(machine: number, check: number): void {
    const { words } = this.#memory;
    this.#lists.unlink(machine, check);
    for (const field of [CHECK.service, CHECK.name, CHECK.status]) {
      this.#names.release(words[check + field] as number);
    }
    this.#memory.free(check, CHECK.words);
  }
}
