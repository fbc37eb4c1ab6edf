/**
 * Copies a region's purges to the global cluster, and thus to the edges of all regions.
 *
 * Every edge of the region runs a copier. The first copies immediately. Each of the others waits longer
 * than the one before it, and usually finds that nothing is left to copy. If an older copy overwrites a
 * newer one, the copiers copy the newer one again.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { Statement } from "#replica/types.ts";
import type { PurgeRow, PurgeRowEvent } from "../../../filters/cache/purge-messages.ts";
import type { PurgeLedger } from "./purge-ledger.ts";
import { isWriterExpired, keyText, upsertStatement, type RowKey } from "./purge-rows.ts";

interface PurgeCopierOptions {
  /** The ledger must have handled each event before the copier does. */
  readonly ledger: Pick<PurgeLedger, "seqIn">;
  /** Commits a transaction in the global cluster. Returns false if its replica is not ready. */
  readonly publish: (statements: readonly Statement[]) => Promise<boolean>;
  readonly log: Logger;
}

type RegionalRow = RowKey & { readonly record: string };

export class PurgeCopier {
  readonly #options: PurgeCopierOptions;
  readonly #regionalRows = new Map<string, RegionalRow>();
  /** The rows that the global cluster lacks, each with the time at which the copier noticed. */
  readonly #queue = new Map<string, number>();
  readonly #failures = new Repeats();
  #timer: NodeJS.Timeout | undefined;
  #delayMs = 0;
  #isRegionalLive = false;
  #isCopying = false;
  #isStopped = false;

  constructor(options: PurgeCopierOptions) {
    this.#options = options;
  }

  /** `rank` is the number of the region's live edges that copy before this one. */
  regionalChanged(event: PurgeRowEvent, rank: number): void {
    if (event.kind === "start") this.#regionalRows.clear();
    if (event.kind !== "rows") {
      this.#isRegionalLive = event.kind === "caughtUp";
      return;
    }
    this.#delayMs = Math.min(rank, RANK_MAX) * STEP_MS;
    for (const { record, ...key } of event.rows) {
      if (record === null) this.#regionalRows.delete(keyText(key));
      else this.#regionalRows.set(keyText(key), { ...key, record });
    }
    // A new purge is copied even if its writer's clock makes it look old.
    this.#enqueue(this.#isRegionalLive ? event.rows : unexpired(event.rows));
  }

  globalChanged(event: PurgeRowEvent): void {
    if (event.kind === "rows") this.#enqueue(unexpired(event.rows));
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #enqueue(rows: readonly RowKey[]): void {
    for (const key of rows.map(keyText)) {
      if (this.#missingRow(key) === null) this.#queue.delete(key);
      else this.#queue.getOrInsert(key, performance.now());
    }
    void this.#copy();
  }

  /** Returns a regional row if the global cluster lacks its latest purge. */
  #missingRow(key: string): RegionalRow | null {
    const { ledger } = this.#options;
    const row = this.#regionalRows.get(key);
    if (row === undefined) return null;
    return ledger.seqIn("regional", row) > ledger.seqIn("global", row) ? row : null;
  }

  /** Copies the rows that are due, and sets a timer for the next one. */
  async #copy(): Promise<void> {
    if (this.#isCopying || this.#isStopped) return;
    clearTimeout(this.#timer);
    const oldest = this.#queue.entries().take(BATCH_ROWS).toArray();
    if (oldest[0] === undefined) return;
    const due = oldest.filter(([, queuedMs]) => queuedMs + this.#delayMs <= performance.now());
    let waitMs = oldest[0][1] + this.#delayMs - performance.now();
    if (due.length > 0) {
      // A row that changes during the write must be queued again.
      for (const [key] of due) this.#queue.delete(key);
      this.#isCopying = true;
      const isCopied = await this.#publish(due.flatMap(([key]) => this.#missingRow(key) ?? []));
      this.#isCopying = false;
      if (isCopied) return await this.#copy();
      for (const [key, queuedMs] of due) this.#queue.set(key, queuedMs);
      waitMs = RETRY_MS;
    }
    this.#timer = setTimeout(() => void this.#copy(), Math.max(waitMs, 1)).unref();
  }

  async #publish(rows: readonly RegionalRow[]): Promise<boolean> {
    const { publish, log } = this.#options;
    try {
      const statements = rows.map((row) => upsertStatement(row, row.record));
      return statements.length === 0 || (await publish(statements));
    } catch (error) {
      const times = this.#isStopped ? 0 : this.#failures.count(performance.now());
      const text = `cannot copy cache purges to the global cluster; retrying: ${errorText(error)}`;
      if (times > 0) log.warn?.("purges-not-copied", text, { times });
      return false;
    }
  }
}

/** Omits the rows that are about to be deleted from both clusters. */
function unexpired(rows: readonly PurgeRow[]): PurgeRow[] {
  return rows.filter(({ writer }) => !isWriterExpired(writer, Date.now()));
}

/** Long enough for the previous edge's copy to arrive. */
const STEP_MS = 200;
const RANK_MAX = 10;
const RETRY_MS = 500;
const BATCH_ROWS = 100;
