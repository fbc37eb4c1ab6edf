/**
 * Does the work of the table thread: loads the initial rows, builds the routing table and saves
 * snapshots. It keeps running when a store is closed or handed over, and then follows the next
 * store.
 */
import type { ImageRow, RowChange } from "#routing/types.ts";
import { ServingMarker } from "#watchdog/serving-marker.ts";
import { OUTDATED_ROUTES } from "../data-plane/updates.ts";
import { blockedNamesOf } from "../removals/removal.ts";
import { RemovalStore } from "../removals/removal-store.ts";
import { ThreadBus } from "../threads/thread-bus.ts";
import { loadFirstRows, type FirstTable } from "./saved-table/first-table.ts";
import { guardsKey } from "./routing-guards.ts";
import { HistoryFile } from "./history/history-file.ts";
import { RouteBuilder, type RouteBuilderOptions } from "./route-builder.ts";
import { SaveFollower } from "./saved-table/save-follower.ts";
import { type SavedTable, tableFileOf } from "./saved-table/table-file.ts";
import { TableSaver } from "./saved-table/table-saver.ts";
import { TightenedRows } from "./saved-table/tightened-rows.ts";

/** Specifies how to initialize a routing table. */
export interface TableInit {
  /** The snapshot's metadata, if the table's memory has already been loaded from one. */
  readonly saved: SavedTable | null;
  /** Where to load rows from if `saved` is null. */
  readonly rows: "none" | "database";
}

export class TableWorker {
  readonly builder: RouteBuilder;
  /** The source of the initial rows, or null if the table started empty. */
  readonly first: FirstTable | null;
  readonly #options: RouteBuilderOptions;
  #removals: RemovalStore | null = null;
  #saver: TableSaver | null = null;
  #historyFile: HistoryFile | null = null;
  #marker: ServingMarker | null = null;
  #follower: SaveFollower | null = null;
  readonly #tightened: TightenedRows;
  /** See `TableSaver`. */
  #savedPosition = "";

  constructor(options: RouteBuilderOptions, { saved, rows }: TableInit) {
    this.#options = options;
    let isLoaded = false;
    this.builder = new RouteBuilder({
      ...options,
      onRow: (change, previous) => isLoaded && this.#rowChanged(change, previous),
    });
    const { config, quarantine } = options;
    this.#tightened = new TightenedRows({
      table: this.builder.table,
      defaults: config.proxy.app_defaults,
      onTightened: () => this.#saver?.saveSoon(),
    });
    if (saved !== null) {
      this.builder.feed.resume(saved.watermarks);
      this.#savedPosition = this.builder.feed.position;
      this.#followRemovals();
      this.first = { source: "file", savedMs: saved.savedMs };
    } else {
      this.#followRemovals();
      const { cautiousUntil } = quarantine;
      const source = { databasePath: config.db.path, routing: config.routing, cautiousUntil };
      this.first = rows === "none" ? null : loadFirstRows(this.builder, source);
    }
    isLoaded = true;
    this.builder.history.start();
  }

  /** Whether the routing table contains at least one machine. */
  get isOfUse(): boolean {
    return this.builder.table.machineCount > 0;
  }

  /** Starts saving periodic snapshots of the routing table and its history, and the `ServingMarker`. */
  startSaving(): void {
    // A replacement thread can receive this call twice if it was made while the previous thread was
    // exiting.
    if (this.#saver !== null) return;
    const { config, metrics, log, stateFolder } = this.#options;
    const savedPosition = this.#savedPosition;
    // Another process may overwrite the snapshot before this one starts saving again.
    this.#savedPosition = "";
    this.#historyFile = new HistoryFile(`${config.db.path}.history`, this.builder.history.log, log);
    this.#saver = new TableSaver({
      builder: this.builder,
      databasePath: config.db.path,
      savedPosition,
      tightened: this.#tightened,
      guards: guardsKey(config.routing),
      periodMs: config.proxy.table_save_ms,
      metrics,
      log,
    });
    if (this.#tightened.list() !== undefined) this.#saver.saveSoon();
    if (stateFolder !== undefined)
      this.#marker = new ServingMarker(stateFolder, () => this.#hasOtherEdge(), log);
  }

  /** Follows the snapshots of another process, until the routing table follows a database. */
  followSaves(): void {
    const { config, table, beat, log } = this.#options;
    const bus = new ThreadBus(config);
    this.#follower?.stop();
    this.#follower = new SaveFollower({
      builder: this.builder,
      path: tableFileOf(config.db.path),
      table,
      beat,
      log,
      onOutdated: (routes) => bus.publish(OUTDATED_ROUTES, routes),
    });
  }

  /** Saves a snapshot now if the routing table has changed. */
  saveNow(): void {
    this.#saver?.saveNow();
  }

  /** See `TableSaver.awaitSave`. */
  async awaitSave(limitMs: number): Promise<boolean> {
    return (await this.#saver?.awaitSave(limitMs)) ?? false;
  }

  /** Saves a final snapshot of the routing table and stops saving until the next `startSaving`. */
  async stopSaving(): Promise<void> {
    const savers = [this.#saver, this.#historyFile, this.#marker];
    this.#saver = null;
    this.#marker = null;
    this.#historyFile = null;
    await Promise.all(savers.map(async (saver) => await saver?.stop()));
  }

  /**
   * Stops following the change streams and saves a final snapshot. The routing table stays usable.
   */
  async stop(): Promise<void> {
    this.#removals?.close();
    this.#follower?.stop();
    await this.builder.stop();
    await this.stopSaving();
  }

  #rowChanged(change: RowChange, previous: ImageRow | null): void {
    this.#tightened.rowChanged(change, previous);
    const isNewEdge =
      change.table === "nodes" && previous === null && change.row?.["kind"] === "edge";
    // The routing table has not applied the row yet.
    if (isNewEdge) queueMicrotask(() => void this.#marker?.update());
  }

  #hasOtherEdge(): boolean {
    const { node } = this.#options.config.replica;
    return this.builder.table.inspector
      .hosts()
      .some(({ id, kind, cluster }) => kind === "edge" && cluster === "regional" && id !== node);
  }

  #followRemovals(): void {
    const { stateFolder, config } = this.#options;
    if (stateFolder === undefined) return;
    const removals = (this.#removals = new RemovalStore(stateFolder));
    const apply = (): void => {
      this.builder.setRemovedHosts(blockedNamesOf(removals.all));
      // The next process serves from the snapshot before it has read the removals.
      this.saveNow();
    };
    removals.watch(config, apply);
    apply();
  }
}
