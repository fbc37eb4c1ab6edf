/** Names the temporary files of a join from a snapshot, and detects a join that has not finished. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { readCompleteness, readHistory } from "../store/history/history-state.ts";

/** Returns the paths of the files of a join. They are all in one directory next to the database. */
export function joinPaths(databasePath: string) {
  const folder = `${databasePath}.join`;
  return {
    folder,
    /** The snapshot after it has been received and checked. */
    staged: join(folder, "staged.db"),
    /** The snapshot while the host's own data is added to it. */
    merged: join(folder, "merged.db"),
    /** A working copy of the host's own database. */
    own: join(folder, "own.db"),
  };
}

/** Returns whether a database lacks the cluster's data because it is waiting for a peer's snapshot. */
export function isAwaitingSnapshot(databasePath: string): boolean {
  return existsSync(joinPaths(databasePath).folder);
}

/**
 * Returns whether a database has started empty, and has yet to receive the cluster's data. That includes
 * a new database, which is open for a moment before the replica's first startup records that.
 */
export function isJoining(databasePath: string): boolean {
  return inspect(databasePath, (database) => {
    const { incomplete } = readCompleteness(database);
    if (incomplete !== null) return incomplete.cause === "empty";
    if (readHistory(database, "early_writes") !== undefined) return false;
    return database.prepare("SELECT 1 FROM __patina_versions").get() === undefined;
  });
}

/** Returns whether a database comes from a backup, and has not caught up with a peer since. */
export function isRestored(databasePath: string): boolean {
  return inspect(databasePath, (one) => readCompleteness(one).incomplete?.cause === "restored");
}

/** Returns the result of `test`, or false if the database cannot be read. */
function inspect(databasePath: string, test: (database: Database.Database) => boolean): boolean {
  if (!existsSync(databasePath)) return false;
  let database: Database.Database | undefined;
  try {
    database = new Database(databasePath, { readonly: true, timeout: 0 });
    return test(database);
  } catch (error) {
    // An edge must serve its saved routes even if its database is damaged or locked.
    if (error instanceof Database.SqliteError) return false;
    throw error;
  } finally {
    database?.close();
  }
}
