/**
 * Follows the changed rows of one replicated table by their keys. It does not use the change stream, whose
 * readers make the store read the changed rows of every table.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { Repeats } from "#base/repeats.ts";
import { OWN_TABLES, reservedName } from "../schema/own-tables.ts";
import type { StoreClient } from "./store-client.ts";

/** The values of a row's primary key. */
export type RowKey = readonly unknown[];

type WatchedStore = Pick<StoreClient, "watchTable">;

interface KeyWatcher {
  onKeys(keys: readonly RowKey[]): void;
  /** Saves parsing in a busy table: a batch of keys is skipped unless its JSON text matches. */
  readonly only?: RegExp;
}

/**
 * Reports the keys of a table's changed rows. The name of a built-in table refers to that table, even if a
 * user's table has the same name. Resolves to null if the table does not exist.
 */
export function watchKeys(
  store: WatchedStore,
  table: string,
  watcher: KeyWatcher,
): Promise<{ close(): void } | null> {
  return store.watchTable(OWN_TABLES.has(table) ? reservedName(table) : table, {
    onLines(text) {
      if (watcher.only?.test(text) === false) return;
      const lines = JSON.parse(`[${text.trimEnd().replaceAll("\n", ",")}]`) as KeyLine[];
      watcher.onKeys(lines.map(({ notify }) => notify[1]));
    },
    // The store closes only when this thread stops or is replaced.
    onClose: () => undefined,
  });
}

interface KeyLine {
  readonly notify: readonly [kind: string, key: RowKey];
}

interface TableFollowerOptions {
  readonly store: WatchedStore;
  readonly table: string;
  /** Reads every row. It runs after each call of `restart`. */
  readonly readAll: () => Promise<void>;
  /** Reads the rows whose keys are in `keys`, which is a JSON array of arrays. */
  readonly readKeys: (keys: string) => Promise<void>;
  /** Reports a failed read, which is retried. `times` is the number of failures to log, and can be 0. */
  readonly onError: (error: unknown, times: number) => void;
}

/** Runs one read at a time, so that the results stay in order. */
export class TableFollower {
  readonly #options: TableFollowerOptions;
  /** The keys of changed rows that have not been read yet, as JSON arrays. */
  readonly #unread = new Set<string>();
  readonly #failures = new Repeats();
  #watch: { close(): void } | null = null;
  #needsAllRows = false;
  #isReading = false;
  #reading = Promise.resolve();
  #isStopped = false;

  constructor(options: TableFollowerOptions) {
    this.#options = options;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** Starts to follow changes. Returns false if the table does not exist. */
  async start(): Promise<boolean> {
    const { store, table } = this.#options;
    this.#watch = await watchKeys(store, table, { onKeys: (keys) => this.add(keys) });
    if (this.#isStopped) this.#watch?.close();
    return this.#watch !== null;
  }

  /** Reads all rows. Resolves when no row is left to read, and is never rejected. */
  restart(): Promise<void> {
    this.#needsAllRows = true;
    return this.#read();
  }

  /** Reads these rows as if they had changed. */
  add(keys: readonly RowKey[]): void {
    for (const key of keys) this.#unread.add(JSON.stringify(key));
    void this.#read();
  }

  stop(): void {
    this.#isStopped = true;
    this.#watch?.close();
  }

  #read(): Promise<void> {
    if (!this.#isReading) this.#reading = this.#readUntilDone();
    return this.#reading;
  }

  async #readUntilDone(): Promise<void> {
    const { onError, readAll, readKeys } = this.#options;
    this.#isReading = true;
    while (!this.#isStopped && (this.#needsAllRows || this.#unread.size > 0)) {
      const isAll = this.#needsAllRows;
      const keys = isAll ? [] : this.#unread.values().take(PAGE_ROWS).toArray();
      this.#needsAllRows = false;
      for (const key of keys) this.#unread.delete(key);
      try {
        await (isAll ? readAll() : readKeys(`[${keys.join()}]`));
      } catch (error) {
        if (this.#isStopped) break;
        this.#needsAllRows ||= isAll;
        for (const key of keys) this.#unread.add(key);
        onError(error, this.#failures.count(performance.now()));
        await sleep(RETRY_MS, undefined, { ref: false });
      }
    }
    this.#isReading = false;
  }
}

/** Number of rows per read, which keeps the store thread available for writes. */
export const PAGE_ROWS = 200;
const RETRY_MS = 1_000;
