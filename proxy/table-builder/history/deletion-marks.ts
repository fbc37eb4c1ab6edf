/**
 * Marks an app's history when the record of its deletion arrives. The record's time is not enough, because an
 * edge applies a deletion later than that, and its entries then describe the deleted objects.
 *
 * Each change of the next app sends the record again, which must not hide that app's history.
 */
import { LruCache } from "#base/lru-cache.ts";
import { DELETION_PREFIX, deletionKeyOf, deletionTimeOf } from "#model/rows/app-deletions.ts";
import type { RowChange } from "#routing/types.ts";
import type { HistoryLog } from "./history-log.ts";

export class DeletionMarks {
  readonly #log: HistoryLog;
  readonly #seen = new LruCache<string, true>(SEEN_MAX);
  /** The new deletions of the current batch. */
  readonly #timeByApp = new Map<string, number>();

  constructor(log: HistoryLog) {
    this.#log = log;
  }

  rowChanged({ table, key: [id], row }: RowChange): void {
    if (table !== "apps" || row === null || typeof id !== "string") return;
    if (!id.startsWith(DELETION_PREFIX) || this.#seen.get(id) === true) return;
    this.#seen.set(id, true);
    const { appId, deletionId } = deletionKeyOf(id);
    const time = Math.max(deletionTimeOf(deletionId), this.#timeByApp.get(appId) ?? 0);
    this.#timeByApp.set(appId, time);
  }

  batchApplied(nowMs: () => number): void {
    if (this.#timeByApp.size === 0) return;
    this.#log.markDeleted(this.#timeByApp, nowMs() - CATCH_UP_MS);
    this.#timeByApp.clear();
  }
}

const SEEN_MAX = 1_000;
/** The time within which an edge that catches up receives both a deletion's record and its other changes. */
const CATCH_UP_MS = 60_000;
