/**
 * Saves the routing table snapshot periodically in the background, and once more at shutdown. A
 * failed write is logged as a warning, and only means that the next process starts from an older
 * snapshot.
 *
 * Each save is followed by a pause, which limits the load on the disk. An urgent save may start one pause
 * early, and delays the next save by as much. It can also use the pauses of the last half minute in which
 * nothing was saved, because a deploy needs several saves in a row. Customers can cause urgent saves, but not
 * raise their average rate.
 *
 * For a large table, it writes deltas until they add up to the size of the snapshot. Each delta includes the
 * previous one, so that is the point at which a new snapshot minimizes the bytes written.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { withinLimit } from "#base/time-limit.ts";
import { isAwaitingSnapshot, isJoining } from "#replica/database/join-files.ts";
import type { RouteBuilder } from "../route-builder.ts";
import { saveTableDelta, saveTableImage, tableFileOf } from "./table-file.ts";
import type { TightenedRows } from "./tightened-rows.ts";

interface TableSaverOptions {
  readonly builder: RouteBuilder;
  readonly databasePath: string;
  readonly tightened: Pick<TightenedRows, "list" | "saved">;
  /** See `SavedTable`. */
  readonly guards: string | undefined;
  /** The `TableFeed.position` of the existing snapshot, or an empty string if there is none. */
  readonly savedPosition: string;
  /** Minimum interval between periodic snapshots. */
  readonly periodMs: number;
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

/** A caller of `awaitSave`, with the `TableFeed.position` at its call. */
interface Waiter {
  readonly position: string;
  readonly resolve: (isSaved: boolean) => void;
}

export class TableSaver {
  readonly #options: TableSaverOptions;
  /** Null while the save that the timer has started is in progress. */
  #timer: NodeJS.Timeout | null = null;
  /** Monotonic times from which the next periodic save and the next urgent one may start. */
  #allowedMs = { periodic: -Infinity, urgent: -Infinity };
  #isUrgent = false;
  readonly #waiters = new Set<Waiter>();
  #saving: Promise<void> = Promise.resolve();
  /** The change stream position of the snapshot on disk. */
  #savedPosition: string;
  /** Size of the routing table at the last save. */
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
    this.#schedule();
  }

  /** Saves a snapshot now if the routing table has changed. Only for events that no customer can cause. */
  saveNow(): void {
    this.#saving = this.#saving.then(() => this.#save());
  }

  /** Starts an urgent save, immediately unless the previous one has used up the budget. */
  saveSoon(): void {
    if (this.#isUrgent) return;
    this.#isUrgent = true;
    if (this.#timer !== null) this.#schedule();
  }

  /**
   * Starts an urgent save, and resolves with true once the file has the routing table as it is now. Resolves
   * with false if the save fails or takes longer than `limitMs`.
   */
  async awaitSave(limitMs: number): Promise<boolean> {
    const { position } = this.#options.builder.feed;
    if (position === this.#savedPosition) return true;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const waiter = { position, resolve };
    this.#waiters.add(waiter);
    this.saveSoon();
    return await withinLimit(promise, limitMs, false).finally(() => this.#waiters.delete(waiter));
  }

  /** Stops the timer and saves a final snapshot if the routing table has changed. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    clearTimeout(this.#timer ?? undefined);
    await this.#saving;
    await this.#save();
  }

  #schedule(): void {
    clearTimeout(this.#timer ?? undefined);
    if (this.#isStopped) return;
    const nowMs = performance.now();
    const waitMs = this.#isUrgent
      ? Math.max(0, this.#allowedMs.urgent - nowMs)
      : Math.max(this.#options.periodMs, this.#allowedMs.periodic - nowMs);
    this.#timer = setTimeout(() => {
      this.#timer = null;
      this.#isUrgent = false;
      const saving = this.#saving.then(() => this.#save(() => this.#chargeBudget()));
      this.#saving = saving.then(() => this.#schedule());
    }, waitMs).unref();
  }

  #chargeBudget(): void {
    const urgent = Math.max(this.#allowedMs.periodic, performance.now() - CREDIT_MS);
    const pauseMs = Math.max(this.#options.periodMs, pauseAfter(this.#bytes));
    this.#allowedMs = { urgent, periodic: urgent + pauseMs };
  }

  /** Saves a snapshot if the routing table has changed, and then calls `onAttempt`. Never rejects. */
  async #save(onAttempt?: () => void): Promise<void> {
    const { builder, databasePath, guards, tightened, metrics, log } = this.#options;
    const { feed, table } = builder;
    if (feed.resumePoints === null || feed.position === this.#savedPosition) return;
    // The few rows of an unfinished join would make a restarted edge ready without routes.
    this.#isJoining &&= isJoining(databasePath);
    if (this.#isJoining || isAwaitingSnapshot(databasePath)) return;
    const path = tableFileOf(databasePath);
    let position = "";
    let earlier: ReadonlySet<Waiter> = new Set();
    const take = () => {
      earlier = new Set(this.#waiters);
      const watermarks = feed.resumePoints;
      position = watermarks === null ? "" : feed.position;
      if (watermarks === null) return null;
      const image = table.image();
      this.#bytes = image.lengths.reduce((sum, length) => sum + length, 0);
      return { watermarks, savedMs: Date.now(), guards, tightened: tightened.list(), image };
    };
    try {
      const stillMs = await this.#write(path, take);
      // A change stream was reset in the meantime, so nothing was saved.
      if (position === "") return;
      this.#savedPosition = position;
      this.#isFailing = false;
      tightened.saved();
      for (const one of this.#waiters)
        if (earlier.has(one) || one.position === position) one.resolve(true);
      log.debug?.("table-saved", "saved the routing table snapshot", { file: path, stillMs });
      metrics.counter("patina_table_saves_total", { result: "done" }).add(1);
    } catch (error) {
      metrics.counter("patina_table_saves_total", { result: "failed" }).add(1);
      // Log only the first of consecutive failures, because a full disk stays full for a while.
      if (!this.#isFailing) log.warn?.("table-save-failed", errorText(error), { file: path });
      this.#isFailing = true;
      this.#written.snapshot = 0;
      for (const { resolve } of this.#waiters) resolve(false);
    } finally {
      onAttempt?.();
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

/** Maximum idle time that later urgent saves can use instead of pausing. A deploy takes three or four saves. */
const CREDIT_MS = 30_000;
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
