/** Collects the machines whose rows have changed, so that the deploy watcher reads only their apps. */
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { type RowKey, watchKeys } from "#replica/store/thread/table-follower.ts";

export interface ChangedMachines {
  readonly ids: readonly string[];
  /** The current apps of those machines that still exist. */
  readonly apps: readonly string[];
}

/** It follows the store only from the first `take`, because most edges have no app to watch. */
export class MachineChanges {
  readonly #store: Pick<StoreClient, "watchTable" | "select">;
  readonly #watches = new Map<string, { close(): void } | null>();
  /** Null while some changes are unknown. */
  #ids: Set<string> | null = null;
  #isStopped = false;

  constructor(store: Pick<StoreClient, "watchTable" | "select">) {
    this.#store = store;
  }

  /** Returns the changes since the previous call, or null if any machine may have changed. */
  async take(): Promise<ChangedMachines | null> {
    for (const table of TABLES.filter((name) => !this.#watches.has(name))) {
      const watch = await watchKeys(this.#store, table, { onKeys: (keys) => this.#add(keys) });
      if (this.#isStopped || this.#watches.has(table)) watch?.close();
      else this.#watches.set(table, watch);
    }
    const ids = this.#ids && [...this.#ids];
    this.#ids = new Set();
    if (ids === null) return null;
    const rows = ids.length === 0 ? [] : await this.#store.select(APPS, [JSON.stringify(ids)]);
    return { ids, apps: rows.map(([app]) => String(app)) };
  }

  stop(): void {
    this.#isStopped = true;
    for (const watch of this.#watches.values()) watch?.close();
  }

  #add(keys: readonly RowKey[]): void {
    if (this.#ids === null) return;
    for (const [id] of keys) this.#ids.add(String(id));
    if (this.#ids.size > IDS_MAX) this.#ids = null;
  }
}

/** The key of each of these SQL tables starts with the machine's ID. */
const TABLES = ["machines", "services", "checks"];
/** Limits the memory, and keeps the query at a few milliseconds. */
const IDS_MAX = 5_000;
const APPS =
  "SELECT DISTINCT app_id FROM patina_machines WHERE id IN (SELECT value FROM json_each(?))";
