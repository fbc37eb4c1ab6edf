/**
 * Gives a restarted table thread (which builds the routing table) access to the previous routing
 * table: its rows, and the slots that hold in-flight counts and RTT samples.
 *
 * The previous table thread may have been terminated at any instruction, and requests are still
 * routed with its memory. Reading it is safe, because lists and indexes are always updated in an
 * order that keeps them traversable. This class modifies nothing that readers use, except to take
 * something out of service.
 */
import type { Watermark } from "#replica/types.ts";
import type { RowChange, StreamNumber, TableRow } from "../types.ts";
import type { ServiceRow } from "./table-rows.ts";
import { HostGrants } from "./grants/host-grants.ts";
import { NODE, SERVICE } from "./memory/layout.ts";
import { Rows, type TableSize } from "./records/rows.ts";
import { StreamChoice } from "./stream-choice.ts";
import { STREAMS } from "./streams.ts";
import type { TableMemory } from "./memory/table-memory.ts";

export class PreviousTable {
  readonly #memory: TableMemory;
  readonly #rows: Rows;
  readonly #grants: HostGrants;

  constructor(memory: TableMemory) {
    this.#memory = memory;
    this.#rows = new Rows({ memory, cells: NO_CELLS, hosts: NO_CELLS, denied: NOTHING_DENIED });
    this.#grants = new HostGrants(this.#rows);
  }

  /** Number of machines and hostnames in the previous table. */
  get size(): { readonly machines: number; readonly hostnames: number } {
    return { machines: this.#rows.machines.size, hostnames: this.#rows.hostnames.size };
  }

  /** Counts one change stream's machines and hostnames. See `Rows.count`. */
  count(stream: StreamNumber): Generator<void, TableSize> {
    return this.#rows.count(stream);
  }

  /** The change streams that fed the previous table. */
  get streams(): readonly StreamNumber[] {
    return STREAMS.filter((stream) => this.#rows.streams.isUsed(stream));
  }

  /**
   * Returns the table's position in a change stream, or null if the stream was still resending all
   * rows after a reset.
   */
  watermark(stream: StreamNumber): Watermark | null {
    return this.#rows.streams.watermark(stream);
  }

  /** Returns the change stream that a row came from, or null if the row does not exist. */
  streamOf(change: Pick<RowChange, "table" | "key">): StreamNumber | null {
    return this.#rows.streamOf(change);
  }

  /**
   * Returns whether the routing table's other change stream supplies the row in use after this
   * change.
   */
  isElsewhere(change: RowChange, stream: StreamNumber): boolean {
    return new StreamChoice(this.#rows).isSuppliedByOtherStream(change, stream);
  }

  /**
   * Returns the request counter slot of a machine's service, or the slots of all its services if
   * `service` is empty.
   */
  cellsOf(machineId: string, service: string): number[] {
    const { words } = this.#memory;
    const cells: number[] = [];
    const { machines, services, names } = this.#rows;
    const first = services.first(machines.find(machineId));
    for (let one = first; one !== 0; one = services.next(one)) {
      const name = names.text(words[one + SERVICE.name] as number);
      const cell = words[one + SERVICE.cell] as number;
      if (cell !== 0 && (service === "" || service === name)) cells.push(cell);
    }
    return cells;
  }

  /** Returns the IDs of the machines that a change to a grant, and the earlier ones, leave without one. */
  revokedBy(change: RowChange, stream: StreamNumber): string[] {
    return this.#grants
      .anticipate(change, stream)
      .map((machine) => this.#rows.machines.id(machine));
  }

  /** Makes a hostname unroutable. */
  hideHostname(hostname: string): void {
    this.#rows.hostnames.hide(hostname);
  }

  /** Returns all rows. See `Rows.all`. */
  rows(): Iterable<TableRow> {
    return this.#rows.all();
  }

  /** Returns the row in use for a key, or null if there is none. */
  row(change: Pick<RowChange, "table" | "key">): TableRow["row"] | null {
    return this.#rows.row(change);
  }

  /** Returns a host's RTT slot, or 0 if it had none. */
  hostCell(nodeId: string): number {
    const node = this.#rows.nodes.find(nodeId);
    return node === 0 ? 0 : (this.#memory.words[node + NODE.cell] as number);
  }

  /**
   * Returns the request counter slot of the same service if its address and protocol are unchanged,
   * otherwise 0.
   */
  serviceCell({ machineId, name, protocol, address }: ServiceRow): number {
    const { machines, services } = this.#rows;
    const service = services.find(machines.find(machineId), name);
    if (service === 0) return 0;
    const before = services.row(service, machineId);
    const isSame = before.protocol === protocol && before.address === address;
    return isSame ? (this.#memory.words[service + SERVICE.cell] as number) : 0;
  }
}

/** No-op slot allocator. Reading rows never allocates slots. */
const NO_CELLS = {
  adopt: () => undefined,
  placed: () => undefined,
  isMisplaced: () => false,
  take: () => 0,
  release: () => undefined,
  withdraw: () => undefined,
  stop: () => undefined,
};
const NOTHING_DENIED = { hasHostname: () => false };
