/**
 * Keeps removals working while the table thread, which builds the routing table, is being
 * restarted.
 *
 * Runs on the replica thread. It follows the change stream from the routing table's current
 * position and disables machines, services and hostnames that go down, until the new table thread
 * takes over.
 */
import type { ChangeStreamEvent } from "#replica/types.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import type { StreamNumber } from "#routing/types.ts";
import { UnattendedTable } from "#routing/table/unattended-table.ts";
import { DOWN_TABLES } from "./routing-tables.ts";

export class UnattendedFeed {
  readonly #changes: StoreClient["changes"];
  /** The number that identifies this replica's change stream in the routing table. */
  readonly #number: StreamNumber;
  #stream: AsyncIterableIterator<ChangeStreamEvent> | null = null;

  constructor({ changes }: Pick<StoreClient, "changes">, stream: StreamNumber = 0) {
    this.#changes = changes;
    this.#number = stream;
  }

  /**
   * Applies removals until `stop` is called or the store closes. Resolves with the number of
   * changes that took something out of service.
   */
  async follow(plan: SharedTablePlan): Promise<number> {
    this.stop();
    const table = new UnattendedTable(plan, this.#number);
    const stream = this.#changes({ from: table.watermark, tables: DOWN_TABLES });
    this.#stream = stream;
    let downs = 0;
    for await (const event of stream) {
      if (event.kind === "rows")
        for (const row of event.rows) if (table.applyRemoval(row)) downs += 1;
      if (event.kind !== "caughtUp") continue;
      let looked = 0;
      for (const row of table.deleted(DOWN_TABLES)) {
        if (table.applyRemoval(row)) downs += 1;
        // Yield so that the replica thread can do its other work.
        if (++looked % ROWS_PER_TURN === 0) await new Promise((resolve) => setImmediate(resolve));
        if (this.#stream !== stream) return downs;
      }
    }
    return downs;
  }

  /** Stops following the change stream. Called when a new table thread has taken over. */
  stop(): void {
    void this.#stream?.return?.();
    this.#stream = null;
  }
}

const ROWS_PER_TURN = 1_000;
