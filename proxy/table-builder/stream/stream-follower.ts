/**
 * Follows the change stream (feed of row changes) of one replica that supplies the routing table.
 * When the replica replaces its store, the same follower continues with the new store.
 */
import { statSync } from "node:fs";
import { setImmediate as nextIteration } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ChangeStreamEvent, Watermark } from "#replica/types.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import type { RowChange, StreamNumber } from "#routing/types.ts";
import { bulkStream } from "./bulk-stream.ts";
import { readAhead } from "./read-ahead.ts";
import { RebuildHold } from "./rebuild-hold.ts";
import { ROUTING_TABLES } from "./routing-tables.ts";
import { readSourceBatches } from "./source-batches.ts";
import type { TableFeed } from "./table-feed.ts";

interface StreamFollowerOptions {
  /** The number that identifies this change stream in the routing table. */
  readonly stream: StreamNumber;
  /** Path of the source replica's database. */
  readonly databasePath: string;
  /** See `TableSource`. */
  readonly tables?: Readonly<Record<string, readonly string[]>>;
  readonly rowsOf?: (change: RowChange) => readonly RowChange[];
  readonly hasOwnerRule: boolean;
  readonly table: RoutingTable;
  readonly feed: TableFeed;
  readonly log: Logger;
  /** See `QuarantineState`. If null, batches are applied whole instead of row by row. */
  readonly cautiousUntil: number | null;
  /**
   * Returns a promise that resolves when the routing table is unfrozen, or null if it is not
   * frozen.
   */
  readonly held: () => Promise<void> | null;
  /** Runs `change` as soon as the routing table is not frozen. */
  readonly whenFree: (change: () => void) => void;
  /** Called after an event has been applied. */
  readonly onTaken: () => void;
  /** Called when a batch that was blamed for a stall has been applied row by row. */
  readonly onCautionEnded: () => void;
}

export class StreamFollower {
  readonly #options: StreamFollowerOptions;
  readonly #hold: RebuildHold;
  /** The store being followed, or null after `pause`. */
  #store: StoreClient | null = null;
  #events: AsyncIterableIterator<ChangeStreamEvent> | null = null;
  /** Settles when every event read from the change stream has been applied. */
  #following: Promise<void> = Promise.resolve();
  #taking: Promise<void> = Promise.resolve();
  /** Set while an operator's switchover removes the old rows. The stream's next event waits for it. */
  #changingOver: Promise<void> | null = null;
  #cautiousUntil: number | null;
  /** Whether `follow` has ever been called. */
  #hasFollowed = false;
  /** Whether a restart of the change stream from the beginning has been requested. */
  #isRefeedRequested = false;
  /**
   * True until the requested restart of the change stream arrives. Until then, the stream position
   * may cover quarantined rows that were never applied.
   */
  #isResetDue = false;

  constructor(options: StreamFollowerOptions) {
    this.#options = options;
    const { stream, databasePath, table, log, whenFree } = options;
    this.#hold = new RebuildHold({
      databasePath,
      inUse: async () => ({
        ...(await runSteps(table.count(stream))),
        ...table.workerHosts(stream),
      }),
      changeOver: (event) =>
        whenFree(() => {
          this.#changingOver = this.#changeOver(event);
          this.#taking = this.#changingOver;
        }),
      log,
    });
    this.#cautiousUntil = options.cautiousUntil;
  }

  /** Settles when the latest event has been applied completely. */
  get taking(): Promise<void> {
    return this.#taking;
  }

  /** The store being followed, if any. */
  get store(): StoreClient | null {
    return this.#store;
  }

  /** Whether all rows are being read again, or are about to be. */
  get isRefeeding(): boolean {
    return this.#isResetDue || this.#options.feed.isResetting(this.#options.stream);
  }

  /** Whether a replica rebuild is keeping this source's old rows in use. */
  get isHeld(): boolean {
    return this.#hold.isOn;
  }

  /** Whether batches are applied row by row. */
  get isCautious(): boolean {
    return this.#cautiousUntil !== null;
  }

  /**
   * Overrides the `cautiousUntil` option. Has no effect after the first `follow`, because the
   * follower then leaves row-by-row mode by itself.
   */
  setCaution(cautiousUntil: number | null): void {
    if (!this.#hasFollowed) this.#cautiousUntil = cautiousUntil;
  }

  /** Restarts the change stream so that all rows are read again. */
  refeed(): void {
    this.#isRefeedRequested = true;
    this.#isResetDue = true;
    void this.#events?.return?.();
  }

  /**
   * Follows the store from the routing table's current position, until the store closes or `pause`
   * is called.
   */
  async follow(store: StoreClient): Promise<void> {
    this.#store = store;
    this.#hasFollowed = true;
    this.#following = this.#followAfter(this.#following, store);
    await this.#following;
  }

  /** Stops following the change stream. Events that were already read are still applied. */
  async pause(): Promise<void> {
    this.#store = null;
    this.#hold.stop();
    // The stream's open port would keep the thread alive.
    await this.#events?.return?.();
  }

  /**
   * Returns whether the routing table has every relevant change up to version `target`. The change
   * stream skips unrelated SQL tables, so a lower position can still be current. To check, this
   * opens a stream from that position and tests whether it has any rows.
   */
  async isAt(store: StoreClient, target: number): Promise<boolean> {
    const { feed, stream } = this.#options;
    const from = feed.isResetting(stream) ? null : feed.watermark(stream);
    // Versions from different databases are not comparable.
    if (from?.databaseId !== store.databaseId) return false;
    if (from.dbVersion >= target) return true;
    for await (const event of store.changes({ from, tables: this.#tables })) {
      return event.kind === "caughtUp";
    }
    return false;
  }

  async #followAfter(before: Promise<void>, store: StoreClient): Promise<void> {
    const { feed, stream, log } = this.#options;
    // Older events from the previous store may still be queued, and must be applied first. The
    // caller that followed that store handles its errors.
    await before.catch(() => undefined);
    try {
      let from = this.#isResetDue ? null : feed.startPoint(stream);
      while (this.#store === store) {
        await this.#followFrom(store, from);
        if (!this.#isRefeedRequested) return;
        from = null;
      }
    } catch (error) {
      const isLeft = this.#store !== store && error instanceof PatinaError;
      if (isLeft) return;
      if (!isStoreClosed(error)) log.error("change-stream-ended", errorText(error));
      throw error;
    } finally {
      // The last event may have started the wait for a replica rebuild, and its timer.
      if (this.#store === null) this.#hold.stop();
    }
  }

  async #followFrom(store: StoreClient, from: Watermark | null): Promise<void> {
    const { table, stream, held } = this.#options;
    const tables = this.#tables;
    const size = this.#bulkRowsMax(store, from) > 0 ? await runSteps(table.count(stream)) : null;
    if (size !== null && (this.#store !== store || this.#isRefeedRequested)) return;
    const isBulk = size !== null && size.machines + size.hostnames < this.#bulkRowsMax(store, from);
    const events = isBulk
      ? bulkStream(readSourceBatches(this.#options, this.#options.hasOwnerRule), (position) =>
          store.changes({ from: position, tables, isReplaying: true }),
        )
      : store.changes({ from, tables });
    this.#isRefeedRequested = false;
    this.#isResetDue = from === null;
    this.#events = events;
    await readAhead(events, {
      take: (event) => (this.#taking = this.#take(this.#translated(event))),
      held,
      onEarly: (event) => {
        if (event.kind !== "rows") return;
        for (const row of this.#translated(event).rows) table.applyRemovalEarly(row, stream);
      },
      eventsMax: EVENTS_AHEAD_MAX,
    });
  }

  /**
   * Returns the table size below which a new edge loads a large database in bulk, or 0 if it must not. Such rows
   * do not name their writer, which the quarantine and the history of an edge that is in service need.
   */
  #bulkRowsMax(store: StoreClient, from: Watermark | null): number {
    const { table, feed, stream, databasePath } = this.#options;
    if (from?.databaseId === store.databaseId || this.#isRefeedRequested) return 0;
    if (this.isCautious || feed.isQuarantining(stream) || !table.isInUse) return 0;
    const bytes = statSync(databasePath, { throwIfNoEntry: false })?.size ?? 0;
    return bytes >= BULK_BYTES_MIN ? bytes / BULK_BYTES_PER_ROW : 0;
  }

  get #tables(): readonly string[] {
    return Object.keys(this.#options.tables ?? ROUTING_TABLES);
  }

  #translated<Event extends ChangeStreamEvent>(event: Event): Event {
    const { rowsOf } = this.#options;
    if (rowsOf === undefined || event.kind !== "rows") return event;
    return { ...event, rows: event.rows.flatMap(rowsOf) };
  }

  /**
   * Applies an event, even if a pause or a reread of all rows has been requested since it was read.
   * Its removals may already have taken effect early, and only applying its rows clears them.
   */
  async #take(event: ChangeStreamEvent): Promise<void> {
    const { feed, stream, onTaken } = this.#options;
    if (this.#changingOver !== null) await this.#changingOver;
    if (event.kind === "reset") await this.#hold.begin();
    for (const part of this.#partsOf(event).flatMap((one) => this.#hold.take(one))) {
      if (part.kind !== "rows") for (const _ of feed.prepare(part, stream)) await nextIteration();
      feed.apply(part, stream);
      // Yield between rows, so that the watchdog times each row rather than the entire batch.
      if (part !== event) await nextIteration();
    }
    if (event.kind === "reset") this.#isResetDue = this.#isRefeedRequested;
    this.#endCaution(event);
    onTaken();
  }

  async #changeOver(event: ChangeStreamEvent): Promise<void> {
    const { feed, stream, onTaken } = this.#options;
    await this.#taking;
    await runSteps(feed.prepare(event, stream));
    feed.apply(event, stream);
    this.#changingOver = null;
    onTaken();
  }

  /**
   * Splits a batch that was blamed for a stall into single rows, so that another stall identifies
   * the row that causes it.
   */
  #partsOf(event: ChangeStreamEvent): readonly ChangeStreamEvent[] {
    if (this.#cautiousUntil === null || event.kind !== "rows") return [event];
    const { feed, stream } = this.#options;
    // Only the last row advances the change stream position.
    const before = feed.watermark(stream) ?? event.watermark;
    const { rows, watermark } = event;
    return rows.map((row, at) => {
      return { ...event, rows: [row], watermark: at === rows.length - 1 ? watermark : before };
    });
  }

  #endCaution(event: ChangeStreamEvent): void {
    const until = this.#cautiousUntil;
    if (until === null || event.kind === "reset") return;
    const isThrough = until > 0 && event.watermark.dbVersion >= until;
    if (!isThrough && event.kind !== "caughtUp") return;
    this.#cautiousUntil = null;
    this.#options.onCautionEnded();
  }
}

/** Runs one step in each event-loop iteration. */
async function runSteps<Result>(steps: Generator<void, Result>): Promise<Result> {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    await nextIteration();
  }
}

/**
 * Maximum number of events to buffer while the routing table is frozen, which lasts about 100 ms.
 */
const EVENTS_AHEAD_MAX = 1_024;
/** Size of a database whose rows take the change stream about a second. */
const BULK_BYTES_MIN = 8 * 2 ** 20;
/** A machine uses about 1,500 bytes, so a routing table below this ratio has less than a tenth of them. */
const BULK_BYTES_PER_ROW = 15_000;
