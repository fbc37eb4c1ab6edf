/** Reports what a replica must know about its database to send or to fetch a snapshot. */
import type Database from "better-sqlite3";
import { originsOf, type Horizon } from "../../core/collection/horizon.ts";
import type { ActorId } from "../../types.ts";
import { readHistory } from "../history/history-state.ts";
import { readColumnsByTable, type ColumnsByTable } from "./snapshot-tables.ts";

export interface SnapshotFacts {
  readonly bytes: number;
  readonly tables: ColumnsByTable;
  /** Whether a snapshot may replace the database, because it has started empty and has never caught up. */
  readonly isReplaceable: boolean;
}

export function readSnapshotFacts(
  database: Database.Database,
  own: { readonly actorId: ActorId; readonly horizon: Horizon },
): SnapshotFacts {
  const isReplaceable =
    readHistory(database, "joining_actor") === own.actorId &&
    (readHistory(database, "snapshot_installs") ?? 0) < INSTALLS_MAX &&
    // The horizon of a host that has collected tombstones by itself must be joined with the cluster's.
    !originsOf(own.horizon).includes(own.actorId);
  return { bytes: usedBytes(database), tables: readColumnsByTable(database), isReplaceable };
}

/** Returns the size of a database without its free pages. */
export function usedBytes(database: Database.Database): number {
  const read = (name: string): number => Number(database.pragma(name, { simple: true }));
  return (read("page_count") - read("freelist_count")) * read("page_size");
}

/** One kill during an installation may be a coincidence. After a second one, the replica uses sync. */
export const INSTALLS_MAX = 2;
