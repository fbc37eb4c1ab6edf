/**
 * Fills an almost empty routing table from a large database that it has not followed, such as a snapshot
 * that has just been installed. Reading the file directly is several times faster than a change stream
 * reset, which looks up the writer of each row and copies the row between threads.
 */
import { setImmediate as nextIteration } from "node:timers/promises";
import type { TableSnapshot } from "#replica/database/table-snapshot.ts";
import type { ChangeStreamEvent, Watermark } from "#replica/types.ts";

/**
 * Returns the events of a change stream reset. The rows come from `batches`, and everything after them
 * from `openChanges`.
 */
export function bulkStream(
  batches: Generator<TableSnapshot, void>,
  openChanges: (from: Watermark | null) => AsyncIterableIterator<ChangeStreamEvent>,
): AsyncIterableIterator<ChangeStreamEvent> {
  let changes: AsyncIterableIterator<ChangeStreamEvent> | null = null;
  let from: Watermark | null = null;
  let phase: "new" | "reading" | "closed" = "new";
  // An async generator would not handle `return` while it waits for the next change.
  return {
    [Symbol.asyncIterator]() {
      return this;
    },
    async next() {
      if (changes !== null) return changes.next();
      if (phase === "new") {
        phase = "reading";
        return { value: { kind: "reset", reason: "the database is new to the routing table" } };
      }
      await nextIteration();
      if (phase === "closed") return { done: true, value: undefined };
      const { value: batch } = batches.next();
      if (batch === undefined) return (changes = openChanges(from)).next();
      from = batch.watermark;
      // A position is valid only once the stream has caught up.
      return { value: { kind: "rows", rows: batch.rows, watermark: { ...from, dbVersion: 0 } } };
    },
    async return() {
      phase = "closed";
      batches.return();
      await changes?.return?.();
      return { done: true, value: undefined };
    },
  };
}
