/**
 * Decides what an edge must purge when rows of the purges table change, by recording the last purge that
 * it has applied from each row. Whenever it cannot tell what it has missed, it purges more.
 *
 * An edge with `[global]` receives its own region's rows from both clusters, and applies the first copy.
 */
import type { PurgeMessage } from "../../../filters/cache/purge-channel.ts";
import type { PurgeId, PurgeRow, PurgeRowEvent } from "../../../filters/cache/purge-messages.ts";
import type { Cluster } from "../../../config/host-role.ts";
import {
  isWriterExpired,
  keyText,
  parseRecord,
  rowKeyOf,
  SLOTS,
  WHOLE_APP,
  type PurgeTarget,
  type RowKey,
} from "./purge-rows.ts";

/** `regional` and `global` are the row's `seq` in that cluster, or null if it has no such row. */
interface Entry extends RowKey, Record<Cluster, number | null> {
  appliedSeq: number;
}

export class PurgeLedger {
  readonly #entries = new Map<string, Entry>();
  /** The clusters whose existing rows are being read. The cache is emptied afterwards. */
  readonly #loading = new Set<Cluster>();

  /** Returns the message that the caller must send to the caches immediately, if any. */
  handle(cluster: Cluster, event: PurgeRowEvent, nowMs: number): PurgeMessage | null {
    if (event.kind === "start") {
      this.#loading.add(cluster);
      for (const entry of this.#entries.values()) this.#forget(entry, cluster);
      return null;
    }
    if (event.kind === "caughtUp") {
      this.#loading.delete(cluster);
      return { kind: "reset" };
    }
    const purges = event.rows.flatMap((row) =>
      this.#record(cluster, row, nowMs).map(([kind, value]) => ({ app: row.app, kind, value })),
    );
    return purges.length === 0 || this.#loading.has(cluster) ? null : { kind: "purges", purges };
  }

  hasApplied(id: PurgeId): boolean {
    const appliedSeq = this.#entries.get(keyText(rowKeyOf(id)))?.appliedSeq ?? 0;
    return this.#loading.size === 0 && appliedSeq >= id.seq;
  }

  /** Returns a row's `seq` in a cluster, or 0 if that cluster has no such row. */
  seqIn(cluster: Cluster, key: RowKey): number {
    return this.#entries.get(keyText(key))?.[cluster] ?? 0;
  }

  /** Returns the rows that may be deleted from a cluster. Takes time in proportion to all rows. */
  expiredRows(cluster: Cluster, nowMs: number, limit: number): RowKey[] {
    return this.#entries
      .values()
      .filter((entry) => entry[cluster] !== null && isWriterExpired(entry.writer, nowMs))
      .take(limit)
      .toArray();
  }

  #record(cluster: Cluster, row: PurgeRow, nowMs: number): readonly PurgeTarget[] {
    const { app, writer, slot, record } = row;
    const known = this.#entries.get(keyText(row));
    if (record === null) {
      if (known !== undefined) this.#forget(known, cluster);
      // An early delete, by SQL or by a host with a wrong clock, may hide a purge.
      return known !== undefined && isWriterExpired(writer, nowMs) ? [] : [WHOLE_APP];
    }
    const entry = known ?? { app, writer, slot, appliedSeq: 0, regional: null, global: null };
    this.#entries.set(keyText(row), entry);
    const { seq, targets } = parseRecord(record);
    entry[cluster] = seq;
    if (seq === 0) return [WHOLE_APP];
    if (seq <= entry.appliedSeq) return [];
    const hasMissedOne = seq - entry.appliedSeq > SLOTS;
    entry.appliedSeq = seq;
    return hasMissedOne ? [WHOLE_APP] : targets;
  }

  #forget(entry: Entry, cluster: Cluster): void {
    entry[cluster] = null;
    if (entry.regional === null && entry.global === null) this.#entries.delete(keyText(entry));
  }
}
