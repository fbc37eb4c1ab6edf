/** Raises alerts when a repair or an audit has removed rows, or has left differences unresolved. */
import { firstItems, listCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { CollectionStatus } from "../../core/collection/collection-types.ts";
import type { RemovedSummary } from "../../store/collection/removed-row.ts";

export class RemovalWatch {
  readonly #log: Logger;
  #removed: RemovedSummary = { rows: 0, lastAtMs: 0, isRecent: false, isTruncated: false };
  /** Removals up to this time have been reported, by this process or an earlier one. */
  #reportedMs = Date.now();
  #unresolved = "";

  constructor(log: Logger) {
    this.#log = log;
  }

  get removed(): RemovedSummary {
    return this.#removed;
  }

  /** Call this periodically. A repair that removes rows over several calls raises one alert. */
  update(
    removed: RemovedSummary,
    collection: Pick<CollectionStatus, "state" | "unresolved" | "unresolvedRows">,
  ): void {
    this.#removed = removed;
    // Both stored times are in the future after the clock was set back.
    const nowMs = Date.now();
    this.#reportedMs = Math.min(this.#reportedMs, nowMs);
    const isNew = removed.lastAtMs > this.#reportedMs && removed.lastAtMs <= nowMs;
    if (isNew && collection.state !== "repairing") {
      this.#reportedMs = removed.lastAtMs;
      this.#log.error(
        "rows-removed",
        "a repair or an audit has removed rows that its peers had deleted, which is expected after" +
          " a long outage; list the saved copies with patina collect removed, and publish any that" +
          " should still exist",
        { rows: removed.rows },
      );
    }
    const { unresolved: rows, unresolvedRows: examples } = collection;
    const unresolved = rows === 0 ? "" : JSON.stringify([rows, examples]);
    if (unresolved !== "" && unresolved !== this.#unresolved) {
      this.#log.error(
        "rows-unresolved",
        "an audit has found rows that differ from a peer's, and has kept them; on the owner of each row" +
          " that patina status names, publish it if it is missing there, delete it, and publish it again" +
          " if it should exist",
        { rows, examples },
      );
    }
    this.#unresolved = unresolved;
    const differing = `${rowsText(rows)} cannot be reconciled with a peer: ${firstItems(examples, rows)}`;
    listCondition(this.#log, "rows-unresolved", rows === 0 ? null : differing, { count: rows });
    const lost = `${rowsText(removed.rows)} removed by repairs or audits, most recently at ${new Date(removed.lastAtMs).toISOString()}`;
    listCondition(this.#log, "rows-removed", removed.isRecent && removed.rows > 0 ? lost : null, {
      count: removed.rows,
    });
  }
}

function rowsText(count: number): string {
  return count === 1 ? "1 row" : `${count} rows`;
}
