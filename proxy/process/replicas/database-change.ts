/**
 * Swaps in a database that a restore, a replica rebuild or a purge of deleted rows (tombstone
 * collection) has staged. This happens before the store opens, and only in the process for which it
 * was staged. If the upgrade is rolled back, the previous database is restored.
 */
import { dirname, join } from "node:path";
import type { Logger } from "#base/logger.ts";
import { cancelCollection } from "#replica/database/tombstone-collection.ts";
import { databaseFileId, replacedPath } from "#replica/database/database-files.ts";
import {
  dropSubscriptions,
  isStagedFor,
  restorePrevious,
  activateStaged,
} from "#replica/database/staged-database.ts";
import type { EffectiveConfig } from "../effective-config.ts";

export class DatabaseChange {
  readonly #effective: EffectiveConfig;
  /** File ID of the database that this process last closed, or null if it has closed none. */
  #closedFileId: bigint | null = null;

  constructor(effective: EffectiveConfig) {
    this.#effective = effective;
  }

  /** Records which database file is in use. Call it before closing the store. */
  recordClosing(): void {
    this.#closedFileId = databaseFileId(this.#effective.config.db.path);
  }

  /**
   * Restores the previous database or activates a staged one, as needed. Call it before opening the
   * store. Throws the errors of `restorePrevious` and `activateStaged`.
   */
  take(log: Logger): void {
    const { path } = this.#effective.config.db;
    const { upgradeId } = this.#effective.supervisor;
    if (restorePrevious(path, this.#closedFileId)) {
      const text =
        "the process that replaced the database did not start serving, so the previous" +
        " database was restored";
      this.#dropSubscriptions();
      log.warn?.("database-put-back", text);
    }
    // Cancel a tombstone collection staged for another process, because the store would run it when
    // it opens.
    if (!isStagedFor(path, upgradeId)) cancelCollection(path);
    if (!activateStaged(path, upgradeId)) return;
    const text = "replaced the database with the staged one";
    this.#dropSubscriptions();
    log.warn?.("database-replaced", text, { before: replacedPath(path) });
  }

  /** Deletes the stored API query subscriptions, whose change IDs refer to the other database. */
  #dropSubscriptions(): void {
    const { path, subscriptions_path } = this.#effective.config.db;
    dropSubscriptions(subscriptions_path ?? join(dirname(path), "subscriptions"));
  }
}
