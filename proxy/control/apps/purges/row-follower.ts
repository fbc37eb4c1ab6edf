/** Reads all rows of the purges table, and then each row that changes. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { PAGE_ROWS, TableFollower } from "#replica/store/thread/table-follower.ts";
import type { SqlValue } from "#replica/types.ts";
import type { PurgeRow, PurgeRowEvent } from "../../../filters/cache/purge-messages.ts";
import { PURGES_TABLE } from "./purge-rows.ts";

interface RowFollowerOptions {
  readonly store: Pick<StoreClient, "watchTable" | "select">;
  readonly onEvent: (event: PurgeRowEvent) => Promise<void> | void;
  readonly log: Logger;
}

export class RowFollower {
  readonly #options: RowFollowerOptions;
  readonly #follower: TableFollower;

  constructor(options: RowFollowerOptions) {
    const { log, store } = options;
    this.#options = options;
    this.#follower = new TableFollower({
      store,
      table: PURGES_TABLE,
      readAll: () => this.#readAll(),
      readKeys: async (keys) => {
        await this.#send({ kind: "rows", rows: (await store.select(BY_KEYS, [keys])).map(rowOf) });
      },
      onError: (error, times) => {
        // Starting again empties the cache, so no purge is lost.
        this.restart();
        const text = `cannot read the cache purges, so the cache may be stale; retrying: ${errorText(error)}`;
        if (times > 0) log.warn?.("purges-not-read", text, { times });
      },
    });
  }

  async start(): Promise<void> {
    await this.#follower.start();
    this.restart();
  }

  /** Sends all rows again. */
  restart(): void {
    void this.#follower.restart();
  }

  stop(): void {
    this.#follower.stop();
  }

  async #readAll(): Promise<void> {
    await this.#send({ kind: "start" });
    for (let after: SqlValue | undefined = 0n; after !== undefined;) {
      const page: SqlValue[][] = await this.#options.store.select(PAGE, [after]);
      if (page.length > 0) await this.#send({ kind: "rows", rows: page.map(rowOf) });
      after = page[PAGE_ROWS - 1]?.[4];
    }
    await this.#send({ kind: "caughtUp" });
  }

  async #send(event: PurgeRowEvent): Promise<void> {
    if (!this.#follower.isStopped) await this.#options.onEvent(event);
  }
}

function rowOf([app, writer, slot, record = null]: readonly SqlValue[]): PurgeRow {
  const text = record === null ? null : String(record);
  return { app: String(app), writer: String(writer), slot: Number(slot), record: text };
}

const PAGE = `SELECT app_id, writer, slot, CAST(record AS TEXT), rowid FROM ${PURGES_TABLE}
  WHERE rowid > ? ORDER BY rowid LIMIT ${PAGE_ROWS}`;
const BY_KEYS = `SELECT value ->> 0, value ->> 1, value ->> 2, CAST(record AS TEXT) FROM json_each(?)
  LEFT JOIN ${PURGES_TABLE} ON app_id = value ->> 0 AND writer = value ->> 1 AND slot = value ->> 2`;
