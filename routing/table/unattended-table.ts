/**
 * Applies removals to the routing table while the table thread, which builds it, is not running.
 * Requests are still routed with that table, so anything that goes down is disabled immediately.
 * Additions wait for the next table.
 *
 * For each row, this module only hides a hostname or disables a machine's service slots. It avoids
 * the code that applies rows, because that code may be what crashed the table thread.
 */
import type { Watermark } from "#replica/types.ts";
import { isDown, rowId, targetOf } from "../quarantine/deny-set.ts";
import { stopTraffic } from "./cells/cell-allocator.ts";
import { changedGrantOf } from "./grants/host-grants.ts";
import { PreviousTable } from "./previous-table.ts";
import { activeBufferIndex, TableMemory } from "./memory/table-memory.ts";
import type { SharedTablePlan } from "./shared-table.ts";
import type { RowChange, StreamNumber } from "../types.ts";

/**
 * Applies one change stream's removals to the active routing table while no thread is building it.
 * Any thread can use it.
 */
export class UnattendedTable {
  /**
   * The routing table's position in the change stream, or null if the stream was in the middle of a
   * reset.
   */
  readonly watermark: Watermark | null;
  readonly #table: PreviousTable;
  readonly #stream: StreamNumber;
  readonly #cells: Int32Array;
  /**
   * IDs of the rows seen while the change stream resends everything. Null if the stream delivers
   * only incremental changes.
   */
  readonly #present: Set<string> | null;

  constructor({ memory, spare, place, active, cells }: SharedTablePlan, stream: StreamNumber = 0) {
    this.#stream = stream;
    const isHere = activeBufferIndex(new Int32Array(active)[0] as number) === place;
    this.#table = new PreviousTable(new TableMemory(isHere ? memory : spare));
    this.#cells = new Int32Array(cells.cells);
    this.watermark = this.#table.watermark(stream);
    this.#present = this.watermark === null ? new Set() : null;
  }

  /** Applies a change if it takes something out of service, and returns whether it did. */
  applyRemoval(change: RowChange): boolean {
    if (isOrdinaryApp(change)) return false;
    if (change.row !== null) this.#present?.add(rowId(change).toLowerCase());
    const revoked = this.#table.revokedBy(change, this.#stream);
    for (const machineId of revoked) this.#stop(machineId, "");
    if (revoked.length > 0) return true;
    if (!isDown(change) || this.#table.isElsewhere(change, this.#stream)) return false;
    const target = targetOf(change);
    if ("hostname" in target) this.#table.hideHostname(target.hostname);
    else this.#stop(target.machineId, target.service);
    return true;
  }

  #stop(machineId: string, service: string): void {
    for (const cell of this.#table.cellsOf(machineId, service)) stopTraffic(this.#cells, cell);
  }

  /**
   * Yields deletions for this change stream's rows in `tables` that were not resent. Call it after
   * the stream has caught up, and pass each result to `applyRemoval`. It lazily scans all rows.
   */
  *deleted(tables: readonly string[]): Generator<RowChange> {
    const present = this.#present;
    if (present === null) return;
    for (const { table, key } of this.#table.rows()) {
      const change: RowChange = { table, key, row: null, actorId: "", version: 0 };
      if (!tables.includes(table) || isOrdinaryApp(change)) continue;
      if (present.has(rowId(change).toLowerCase())) continue;
      if (this.#table.streamOf(change) === this.#stream) yield change;
    }
  }
}

/** Of the rows of `apps`, only grants can take something out of service. */
function isOrdinaryApp(change: RowChange): boolean {
  return change.table === "apps" && changedGrantOf(change) === null;
}
