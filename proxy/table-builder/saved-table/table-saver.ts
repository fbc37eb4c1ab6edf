/**
 * Saves the routing table snapshot periodically in the background, and once more at shutdown. A
 * failed write is logged as a warning, and only means that the next process starts from an older
 * snapshot.
 *
 * For a large table, it writes deltas until they add up to the size of the snapshot. Each delta includes the
 * previous one, so that is the point at which a new snapshot minimizes the bytes written.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { isAwaitingSnapshot, isJoining } from "../../../replica/database/join-files.ts";
import type { RouteBuilder } from "../route-builder.ts";
import { saveTableDelta, saveTableImage, tableFileOf } from "./table-file.ts";

interface TableSaverOptions {
  readonly builder: RouteBuilder;
  readonly databasePath: string;
  /** See `SavedTable`. */
  readonly guards: string | undefined;
  /** The `TableFeed.position` of the existing snapshot, or an empty string if there is none. */
  readonly savedPosition: string;
  /** Minimum interval between periodic snapshots. */
  readonly periodMs: number;
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

export class TableSaver {
  readonly #options: TableSaverOptions;
  #timer: NodeJS.Timeout | undefined;
  #saving: Promise<void> = Promise.resolve();
  /** The change stream position of the snapshot on disk. */
  #savedPosition: string;
  /** Size of the routing table, if it was saved since the timer last fired. */
  #bytes = 0;
  /** Size of the last snapshot that this instance has written, and of all deltas since. */
  #written = { snapshot: 0, deltas: 0 };
  #isFailing = false;
  #isStopped = false;
  /** Once this is false, a save does not open the database. */
  #isJoining = true;

  constructor(options: TableSaverOptions) {
    this.#options = options;
    this.#savedPosition = options.savedPosition;
    this.#schedule(options.periodMs);
  }

  /** Saves a snapshot now if the routing table has changed. */
  saveNow(): void {
    this.#saving = this.#saving.then(() => this.#save());
  }

  /** Stops the timer and saves a final snapshot if the routing table has changed. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    await this.#saving;
    await this.#save();
  }

  #schedule(waitMs: number): void {
    this.#timer = setTimeout(() => {
      this.#bytes = 0;
      this.saveNow();
      void this.#saving.then(() => {
        if (this.#isStopped) return;
        this.#schedule(Math.max(this.#options.periodMs, pauseAfter(this.#bytes)));
      });
    }, waitMs).unref();
  }

  /** Saves a snapshot if the routing table has changed. Never rejects. */
  async #save(): Promise<void> {
    const { builder, databasePath, guards, metrics, log } = this.#options;
    const { feed, table } = builder;
    if (feed.resumePoints === null || feed.position === this.#savedPosition) return;
    // The few rows of an unfinished join would make a restarted edge ready without routes.
    this.#isJoining &&= isJoining(databasePath);
    if (this.#isJoining || isAwaitingSnapshot(databasePath)) return;
    const path = tableFileOf(databasePath);
    let position = "";
    const take = () => {
      const watermarks = feed.resumePoints;
      position = watermarks === null ? "" : feed.position;
      if (watermarks === null) return null;
      const image = table.image();
      this.#bytes = image.lengths.reduce((sum, length) => sum + length, 0);
      return { watermarks, savedMs: Date.now(), guards, image };
    };
    try {
      const stillMs = await this.#write(path, take);
      // A change stream was reset in the meantime, so nothing was saved.
      if (position === "") return;
      this.#savedPosition = position;
      this.#isFailing = false;
      log.debug?.("table-saved", "saved the routing table snapshot", { file: path, stillMs });
      metrics.counter("patina_table_saves_total", { result: "done" }).add(1);
    } catch (error) {
      metrics.counter("patina_table_saves_total", { result: "failed" }).add(1);
      // Log only the first of consecutive failures, because a full disk stays full for a while.
      if (!this.#isFailing) log.warn?.("table-save-failed", errorText(error), { file: path });
      this.#isFailing = true;
      this.#written.snapshot = 0;
    }
  }

  /** Writes a delta or a snapshot, and returns the time for which the routing table was frozen. */
  async #write(path: string, take: Parameters<typeof saveTableImage>[1]): Promise<number> {
    const whileFrozen: RouteBuilder["whileFrozen"] = (work) =>
      this.#options.builder.whileFrozen(work);
    const { snapshot, deltas } = this.#written;
    if (snapshot >= DELTA_TABLE_BYTES_MIN && deltas < snapshot) {
      const bytesMax = Math.min(snapshot / 4, DELTA_BYTES_MAX);
      const delta = await saveTableDelta(path, take, whileFrozen, bytesMax);
      this.#written.deltas += delta?.bytes ?? 0;
      if (delta !== null) return delta.stillMs;
    }
    const stillMs = await saveTableImage(path, take, whileFrozen);
    this.#written = { snapshot: this.#bytes, deltas: 0 };
    return stillMs;
  }
}

/** A smaller routing table is always written completely, which takes fewer file operations. */
const DELTA_TABLE_BYTES_MIN = 2 ** 20;
/** Limits the time for which finding the differences freezes the routing table. */
const DELTA_BYTES_MAX = 2 * 2 ** 20;

/**
 * Returns the minimum delay in milliseconds after saving a routing table of this size. A save compares or
 * writes all of it, and this caps that work at 4 MB/s.
 */
export function pauseAfter(bytes: number): number {
  return bytes / 4_000;
}
