/**
 * Applies batches of row changes to the routing table's memory, and rebuilds the upstream lists of
 * the affected apps once per batch. It also decides what happens when the memory is full.
 */
import { splitVia } from "#model/rows/service-via.ts";
import type { ChangeStreamEvent, Watermark } from "#replica/types.ts";
import type { TableAutostart } from "../autostart/table-autostart.ts";
import type { DirectoryWriter } from "../directory/directory-writer.ts";
import { isDown, isRegionGone } from "../quarantine/deny-set.ts";
import { isGatewayApp } from "../regions/global-rows.ts";
import type { RoutingTableOptions } from "../routing-table-options.ts";
import type { RowChange, StreamNumber, TableRow } from "../types.ts";
import { orderByProtection } from "./records/app-guards.ts";
import type { Candidates } from "./candidates/candidates.ts";
import type { CellAllocator } from "./cells/cell-allocator.ts";
import type { HostStatus } from "./cells/host-status.ts";
import type { GrantEnforcer } from "./grants/grant-enforcer.ts";
import { changedGrantOf } from "./grants/host-grants.ts";
import { SERVICE } from "./memory/layout.ts";
import type { ReaderEpochs } from "./memory/reader-epochs.ts";
import type { RowKey, Rows } from "./records/rows.ts";
import { scanStaleRows } from "./records/stale-rows.ts";
import type { ServiceCells } from "./cells/service-cells.ts";
import { inSteps, SCAN_STEP_RECORDS } from "./scan-steps.ts";
import type { StreamChoice } from "./stream-choice.ts";
import { TableFullError, type TableMemory } from "./memory/table-memory.ts";
import { parseAddress, readService } from "./table-rows.ts";

interface TableUpdaterParts {
  readonly options: RoutingTableOptions;
  readonly memory: TableMemory;
  readonly epochs: ReaderEpochs;
  readonly services: ServiceCells;
  readonly cells: CellAllocator;
  readonly rows: Rows;
  readonly choice: StreamChoice;
  readonly candidates: Candidates;
  readonly hostStatus: HostStatus;
  readonly autostart: TableAutostart;
  readonly directory: DirectoryWriter;
  readonly grants: GrantEnforcer;
  /** Returns the row that requests are routed by, before the change is applied. */
  readonly currentRow: (change: RowChange) => TableRow["row"] | null;
}

export class TableUpdater {
  /** See `RoutingTableStats`. */
  readonly stats = { rowsApplied: 0, rebuilds: 0, rowsLeftOut: 0 };
  readonly #options: RoutingTableOptions;
  readonly #memory: TableMemory;
  readonly #epochs: ReaderEpochs;
  readonly #services: ServiceCells;
  readonly #cells: CellAllocator;
  readonly #rows: Rows;
  readonly #choice: StreamChoice;
  readonly #candidates: Candidates;
  readonly #hostStatus: HostStatus;
  readonly #autostart: TableAutostart;
  readonly #directory: DirectoryWriter;
  readonly #grants: GrantEnforcer;
  readonly #currentRow: TableUpdaterParts["currentRow"];
  /** The streams that are resetting, but in which `prepare` has left no stale row. */
  readonly #prepared = new Set<StreamNumber>();
  /** The machine whose backoff was cleared last in this batch. Its rows arrive consecutively. */
  #cleared = 0;
  /** The last machine of the batch that a change took out of service, entirely or in part. */
  #wentDown = 0;

  constructor(parts: TableUpdaterParts) {
    this.#options = parts.options;
    this.#memory = parts.memory;
    this.#epochs = parts.epochs;
    this.#services = parts.services;
    this.#cells = parts.cells;
    this.#rows = parts.rows;
    this.#choice = parts.choice;
    this.#candidates = parts.candidates;
    this.#hostStatus = parts.hostStatus;
    this.#autostart = parts.autostart;
    this.#directory = parts.directory;
    this.#grants = parts.grants;
    this.#currentRow = parts.currentRow;
  }

  /**
   * Applies a batch and rebuilds the affected candidates. Rows that do not fit are dropped, but a row
   * that takes something out of service may use the memory reserve.
   */
  applyRows(
    { rows, watermark }: Omit<Extract<ChangeStreamEvent, { kind: "rows" }>, "kind">,
    stream: StreamNumber,
  ): void {
    const before = this.stats.rowsLeftOut;
    this.#cleared = 0;
    this.#wentDown = 0;
    const take = (row: RowChange): void => this.#choice.take(row, stream, this.#take);
    const goDown = (row: RowChange): void => {
      this.#choice.take(row, stream, (one, of) => void this.#rows.apply(one, of));
    };
    const { apps } = this.#rows;
    for (const row of orderByProtection(rows, (id) => apps.row(apps.find(id)).settings)) {
      if (stream === 0) this.#reportRefusal(row);
      if (this.#tryWithinCapacity(() => take(row))) continue;
      // A displacement takes machines out of service. A grant may be narrower than the one in the table.
      const kind = changedGrantOf(row)?.kind;
      if (kind === "displaced" || kind === "moved") {
        if (this.#memory.withReserve(() => this.#tryWithinCapacity(() => take(row)))) continue;
      } else if (kind !== undefined)
        this.#memory.withReserve(() => this.#tryWithinCapacity(() => take({ ...row, row: null })));
      const goesDown =
        (isDown(row) || isRegionGone(row)) &&
        this.#memory.withReserve(() => this.#tryWithinCapacity(() => goDown(row)));
      if (!goesDown) this.stats.rowsLeftOut += 1;
    }
    this.#options.onRebuild?.(rows, watermark);
    const isComplete = this.rebuild();
    const leftOut = this.stats.rowsLeftOut - before;
    const bytesMax = this.#memory.bytes.length;
    if (leftOut > 0 || !isComplete) this.#options.onFull?.({ bytesMax, rows: leftOut });
  }

  /** See `RoutingTable.prepare`. */
  *prepare(event: ChangeStreamEvent, stream: StreamNumber): Generator<void> {
    if (event.kind === "rows" || this.#prepared.has(stream)) return;
    if (!this.#rows.streams.isResetting(stream)) return;
    yield* event.kind === "reset"
      ? inSteps(this.#rows.retag(stream))
      : this.#sweep(stream, event.watermark);
    this.#prepared.add(stream);
  }

  beginReset(stream: StreamNumber): void {
    this.#finishPreparing({ kind: "reset", reason: "" }, stream);
    this.#rows.streams.begin(stream);
  }

  /** Finishes a change stream reset by removing the rows that were not resent. */
  endReset(stream: StreamNumber, watermark: Watermark): void {
    this.#finishPreparing({ kind: "caughtUp", watermark }, stream);
    this.#rows.streams.end(stream);
    this.#grants.resetEnded();
  }

  #finishPreparing(event: ChangeStreamEvent, stream: StreamNumber): void {
    for (const _ of this.prepare(event, stream)) this.#options.onProgress?.();
    this.#prepared.delete(stream);
  }

  *#sweep(stream: StreamNumber, watermark: Watermark): Generator<void> {
    const found: RowKey[] = [];
    let records = 0;
    for (const keys of scanStaleRows(this.#memory, this.#rows, stream)) {
      for (const key of keys) found.push(key);
      const isFull = found.length >= SWEEP_STEP_ROWS;
      if (isFull) this.#removeStale(found.splice(0), stream, watermark);
      if (++records % SCAN_STEP_RECORDS === 0 || isFull) yield;
    }
    this.#removeStale(found, stream, watermark);
  }

  #removeStale(keys: readonly RowKey[], stream: StreamNumber, watermark: Watermark): void {
    // Switch to the global stream's fallback rows before removing stale rows, so that no hostname
    // is briefly without a route.
    const rows = stream === 0 ? [...this.#choice.uncovered(keys)] : [];
    if (rows.length > 0) this.applyRows({ rows, watermark }, stream);
    for (const { table, key } of keys) {
      const change = { table, key, row: null, actorId: "", version: 0 };
      if (this.#rows.removeIfStale(change, stream)) this.#grants.rowChanged(change);
    }
    this.rebuild();
  }

  /**
   * Rebuilds the candidate upstreams of all changed apps. Returns false if some keep their old
   * candidates because the table is full.
   */
  rebuild(): boolean {
    const { apps, machines, changes } = this.#rows;
    let isComplete = true;
    this.#grants.beforeRebuild();
    for (const app of apps.takeDirty()) {
      if (++this.stats.rebuilds % PROGRESS_STEP === 0) this.#options.onProgress?.();
      const isBuilt = this.#memory.withReserve(() =>
        this.#tryWithinCapacity(() => this.#candidates.build(app)),
      );
      // A reader must see the new revision by the time that the app is marked as clean.
      this.#directory.appChanged(app);
      if (isBuilt) {
        this.#appChanged(app);
        if (machines.first(app) !== 0 || changes.machinesByApp.has(app))
          this.#autostart.appChanged(app);
        apps.routes.removeIdle(app);
        apps.settle(app);
      } else {
        apps.postpone(app);
        isComplete = false;
      }
    }
    this.#cells.settle();
    changes.clear();
    // Candidates that were not rebuilt may still point to freed services, so that memory cannot be
    // reused yet.
    this.#memory.settle(this.#epochs, !isComplete);
    return isComplete;
  }

  #reportRefusal(change: RowChange): void {
    const { isMachineHost, onRefused } = this.#options;
    const { table, row, refusal } = change;
    if (refusal !== undefined) return onRefused?.(change, "owner", refusal);
    if (isMachineHost === undefined || table !== "services" || row === null) return;
    const host = parseAddress(splitVia(readService(row).address).address)?.host;
    if (host === undefined || isMachineHost(host)) return;
    onRefused?.(change, "network", `${host} is outside routing.machine_networks`);
  }

  readonly #take = (change: RowChange, stream: StreamNumber): void => {
    const { onRow } = this.#options;
    if (onRow !== undefined) onRow(change, this.#currentRow(change), stream);
    if (++this.stats.rowsApplied % PROGRESS_STEP === 0) this.#options.onProgress?.();
    const machine = this.#rows.apply(change, stream);
    if (machine !== 0) this.#clearBackoff(machine, isDown(change));
    if (change.table === "apps") this.#grants.rowChanged(change);
    if (change.table === "nodes") {
      this.#hostStatus.nodeChanged(change);
      this.#candidates.hostAddresses.nodeChanged(change);
    }
    if (change.table === "machines") this.#autostart.machineChanged(change);
  };

  /**
   * Clears the connect-failure backoff of a machine's services after one of its rows has changed.
   * A change that takes something out of service only allows a new start request. The machine is still
   * a candidate until the end of the batch, and waiting requests would be sent to its closed port.
   */
  #clearBackoff(machine: number, goesDown: boolean): void {
    if (machine === this.#cleared || (goesDown && machine === this.#wentDown)) return;
    const { services } = this.#rows;
    if (goesDown) this.#wentDown = machine;
    else this.#cleared = machine;
    for (let service = services.first(machine); service !== 0; service = services.next(service)) {
      const cell = this.#memory.words[service + SERVICE.cell] as number;
      if (goesDown) this.#services.autostart.clearRefusal(cell);
      else this.#services.clearBackoff(cell);
    }
  }

  #appChanged(app: number): void {
    const { apps, regions, streams } = this.#rows;
    this.#options.onApp?.(apps.id(app), this.#candidates.hasLocal(app));
    // The distance to a region is the distance to its gateways, so cached region candidates are
    // stale.
    if (streams.isUsed(1) && isGatewayApp(apps.id(app))) regions.changed();
  }

  /** Runs `work` and returns false if the routing table ran out of memory. */
  #tryWithinCapacity(work: () => unknown): boolean {
    try {
      work();
      return true;
    } catch (error) {
      if (error instanceof TableFullError) return false;
      throw error;
    }
  }
}

const PROGRESS_STEP = 1_000;
/** Removing this many rows takes about as long as an ordinary batch. */
const SWEEP_STEP_ROWS = 1_000;
