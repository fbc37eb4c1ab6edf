/** Names the temporary files of a join from a snapshot. */
import { existsSync } from "node:fs";
import { join } from "node:path";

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
