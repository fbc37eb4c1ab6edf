/**
 * Runs the store's background maintenance: WAL checkpoints, incremental vacuum and pruning of
 * overwritten versions from `__patina_versions`.
 */
import type Database from "better-sqlite3";
import { EmptyVersions } from "./empty-versions.ts";
import { IncrementalVacuum } from "./incremental-vacuum.ts";
import type { WalCheckpointStats } from "./wal-checkpointer.ts";
import { WalCheckpointer } from "./wal-checkpointer.ts";

export interface MaintenanceStats {
  readonly checkpoints: WalCheckpointStats;
  /** Number of fully overwritten versions pruned from `__patina_versions`. */
  readonly versionsCleared: number;
  /** Number of free pages in the database file. */
  readonly freePages: number;
}

/** Runs the maintenance tasks for one connection. Call `close` before closing the connection. */
export class Maintenance {
  readonly #checkpoints: WalCheckpointer;
  readonly #vacuum: IncrementalVacuum;
  readonly #versions: EmptyVersions;

  /** `position` must return the highest local `db_version`. */
  constructor(database: Database.Database, path: string, position: () => number) {
    this.#checkpoints = new WalCheckpointer(database, path);
    this.#vacuum = new IncrementalVacuum(database);
    this.#versions = new EmptyVersions(database, position);
  }

  get stats(): MaintenanceStats {
    return {
      checkpoints: { ...this.#checkpoints.stats },
      versionsCleared: this.#versions.cleared,
      freePages: this.#vacuum.freePages,
    };
  }

  /** Notifies the maintenance tasks that a transaction changed `changes` columns. */
  committed(changes: number): void {
    this.#checkpoints.committed(changes);
    this.#vacuum.committed(changes);
    this.#versions.committed();
  }

  /** Stops all maintenance tasks. Idempotent. */
  close(): void {
    this.#checkpoints.close();
    this.#vacuum.close();
    this.#versions.close();
  }
}
