/**
 * Does the work of the table thread: loads the initial rows, builds the routing table and saves
 * snapshots. It keeps running when a store is closed or handed over, and then follows the next
 * store.
 */
import { blockedNamesOf } from "../removals/removal.ts";
import { RemovalStore } from "../removals/removal-store.ts";
import { loadFirstRows, type FirstTable } from "./saved-table/first-table.ts";
import { guardsKey } from "./guards.ts";
import { HistoryFile } from "./history/history-file.ts";
import { RouteBuilder, type RouteBuilderOptions } from "./route-builder.ts";
import type { SavedTable } from "./saved-table/table-file.ts";
import { TableSaver } from "./saved-table/table-saver.ts";

/** Specifies how to initialize a routing table. */
export interface TableInit {
  /** The snapshot's metadata, if the table's memory has already been loaded from one. */
  readonly saved: SavedTable | null;
  /**
   * Where to load rows from if `saved` is null. `file` tries a snapshot in the older row format,
   * and `any` also tries the database.
   */
  readonly rows: "none" | "file" | "any";
}

export class TableWorker {
  readonly builder: RouteBuilder;
  /** The source of the initial rows, or null if the table started empty. */
  readonly first: FirstTable | null;
  readonly #options: RouteBuilderOptions;
  #removals: RemovalStore | null = null;
  #saver: TableSaver | null = null;
  #historyFile: HistoryFile | null = null;
  /** See `TableSaver`. */
  #savedPosition = "";

  constructor(options: RouteBuilderOptions, { saved, rows }: TableInit) {
    this.#options = options;
    this.builder = new RouteBuilder(options);
    if (saved !== null) {
      this.builder.feed.resume(saved.watermarks);
      this.#savedPosition = this.builder.feed.position;
      this.#followRemovals();
      this.first = { source: "file", savedMs: saved.savedMs };
      this.builder.history.start();
      return;
    }
    this.#followRemovals();
    const { config, log, quarantine } = options;
    const { cautiousUntil } = quarantine;
    const source = { databasePath: config.db.path, routing: config.routing, cautiousUntil, log };
    const isFileOnly = rows === "file";
    this.first = rows === "none" ? null : loadFirstRows(this.builder, { ...source, isFileOnly });
    this.builder.history.start();
  }

  /** Whether the routing table contains at least one machine. */
  get isOfUse(): boolean {
    return this.builder.table.machineCount > 0;
  }

  /** Starts saving periodic snapshots of the routing table and its history. */
  startSaving(): void {
    // A replacement thread can receive this call twice if it was made while the previous thread was
    // exiting.
    if (this.#saver !== null) return;
    const { config, metrics, log } = this.#options;
    const savedPosition = this.#savedPosition;
    // Another process may overwrite the snapshot before this one starts saving again.
    this.#savedPosition = "";
    this.#historyFile = new HistoryFile(`${config.db.path}.history`, this.builder.history.log, log);
    this.#saver = new TableSaver({
      builder: this.builder,
      databasePath: config.db.path,
      savedPosition,
      guards: guardsKey(config.routing),
      periodMs: config.proxy.table_save_ms,
      metrics,
      log,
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
    const savers = [this.#saver, this.#historyFile];
    this.#saver = null;
    this.#historyFile = null;
    await Promise.all(savers.map(async (saver) => await saver?.stop()));
  }

  /**
   * Stops following the change streams and saves a final snapshot. The routing table stays usable.
   */
  async stop(): Promise<void> {
    this.#removals?.close();
    await this.builder.stop();
    await this.stopSaving();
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
