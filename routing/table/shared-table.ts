/**
 * Allocates the shared memory for a process's routing table and attaches threads to it. One thread
 * builds the table, and all threads read it.
 */
import type { Salt } from "#base/bytes/salted-hash.ts";
import { EndpointCells } from "./cells/endpoint-cells.ts";
import { HealthCells } from "./cells/health-cells.ts";
import { ServedCells } from "./cells/served-cells.ts";
import { HostCells } from "./cells/host-cells.ts";
import { ReaderEpochs } from "./memory/reader-epochs.ts";
import { ServiceCells, type ServiceCellsPlan } from "./cells/service-cells.ts";
import { activeBufferIndex, TableMemory } from "./memory/table-memory.ts";
import { TableReader } from "./table-reader.ts";

/** The shared buffers that a thread needs to read the routing table and count requests. */
export interface SharedTablePlan {
  /** The buffer in which the routing table is built. */
  readonly memory: SharedArrayBuffer;
  /** The second buffer, in which a replacement table thread builds the next table. */
  readonly spare: SharedArrayBuffer;
  /** Index of `memory` among the two buffers. `spare` has the other index. */
  readonly place: 0 | 1;
  /** Holds the index of the buffer that readers use. See `activeBufferIndex`. */
  readonly active: SharedArrayBuffer;
  readonly cells: ServiceCellsPlan;
  readonly health: SharedArrayBuffer;
  readonly endpoints: SharedArrayBuffer;
  readonly served: SharedArrayBuffer;
  readonly hosts: SharedArrayBuffer;
  readonly epochs: SharedArrayBuffer;
  /** This thread's index among the readers. */
  readonly reader: number;
}

/** Creates a routing table reader for the thread that was given the buffers in `plan`. */
export function attachReader(plan: SharedTablePlan): TableReader {
  const { memory, spare, place, active, cells, hosts, epochs, reader } = plan;
  const memories = [memory, spare].map((buffer) => new TableMemory(buffer));
  return new TableReader({
    memories: place === 0 ? memories : memories.toReversed(),
    active: new Int32Array(active),
    cells: new ServiceCells(cells),
    health: new HealthCells(plan.health),
    endpoints: new EndpointCells(plan.endpoints),
    served: new ServedCells(plan.served),
    hosts: new HostCells(hosts),
    epochs: new ReaderEpochs(epochs),
    reader,
  });
}

/**
 * Attaches only the per-service request counters, for a thread that does not read the routing
 * table.
 */
export function attachCells(plan: ServiceCellsPlan): ServiceCells {
  return new ServiceCells(plan);
}

/**
 * Returns the buffers for a restarted routing table thread, which builds in the inactive buffer and
 * leaves the active table intact.
 */
export function planOfNextBuilder(plan: SharedTablePlan): SharedTablePlan {
  // If the previous thread exited before publishing its table, its buffer has no readers and can be
  // reused.
  const wasInUse = activeBufferIndex(new Int32Array(plan.active)[0] as number) === plan.place;
  if (!wasInUse) return plan;
  return { ...plan, memory: plan.spare, spare: plan.memory, place: plan.place === 0 ? 1 : 0 };
}

/**
 * Clears the buffer for a restarted routing table thread. `clear` returns false, and must be
 * retried, while a reader may still be in a lookup that started when this buffer was active.
 */
export class NextTable {
  readonly #plan: SharedTablePlan;
  readonly #epochs: ReaderEpochs;
  readonly #reading: readonly number[];

  constructor(plan: SharedTablePlan) {
    this.#plan = plan;
    this.#epochs = new ReaderEpochs(plan.epochs);
    this.#reading = this.#epochs.reading();
  }

  clear(): boolean {
    if (!this.#epochs.haveEnded(this.#reading)) return false;
    const memory = new TableMemory(this.#plan.memory);
    memory.clear(memory.salt);
    return true;
  }
}

/**
 * Returns the shared buffers for another thread that reads the routing table. Each thread needs a
 * unique `reader` index.
 */
export function planOfReader(plan: SharedTablePlan, reader: number): SharedTablePlan {
  return { ...plan, cells: new ServiceCells(plan.cells).planOfThread(), reader };
}

/**
 * Cleans up after a reader thread has exited, by ending its unfinished read and subtracting its
 * in-flight requests.
 */
export function forgetReader({ epochs, reader, cells }: SharedTablePlan): void {
  new ReaderEpochs(epochs).end(reader);
  new ServiceCells(cells).forget(cells);
}

/**
 * Options for `allocateSharedTable`. The sizes are upper limits, and unused capacity consumes no
 * physical memory.
 */
export interface SharedTableOptions {
  readonly bytesMax: number;
  readonly servicesMax: number;
  readonly hostsMax: number;
  readonly readers: number;
  readonly salt: Salt;
}

/**
 * Allocates the routing table's shared memory for a process and returns the buffers for the first
 * reader thread.
 */
export function allocateSharedTable(options: SharedTableOptions): SharedTablePlan {
  const { bytesMax, servicesMax, hostsMax, readers, salt } = options;
  const memory = (): SharedArrayBuffer =>
    TableMemory.create({ bytesMax, salt }).words.buffer as SharedArrayBuffer;
  return {
    memory: memory(),
    spare: memory(),
    place: 0,
    active: new SharedArrayBuffer(4),
    cells: ServiceCells.allocate(servicesMax),
    health: HealthCells.allocate(servicesMax),
    endpoints: EndpointCells.allocate(),
    served: ServedCells.allocate(),
    hosts: HostCells.allocate(hostsMax),
    epochs: ReaderEpochs.allocate(readers),
    reader: 0,
  };
}
