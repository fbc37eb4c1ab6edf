/**
 * Records which cluster a database belongs to, so that its rows cannot leak into another cluster by
 * accident.
 *
 * The cluster ID comes from the config until the database is moved to another cluster, after which
 * the stored ID takes precedence. The database also records the configured ID that it was last used
 * with. Otherwise an old copy, or a replica that was offline for a long time, could bring back rows
 * that the rest of the cluster has since purged.
 */
import type Database from "better-sqlite3";
import { deleteState, readState, writeState } from "./sql/state-table.ts";
import { storeError } from "./errors.ts";

/**
 * Returns the ID of the cluster that the database was moved to, or null if the configured ID
 * applies.
 */
export function readClusterId(database: Database.Database): number | null {
  return read(database, MOVED);
}

export function saveClusterId(database: Database.Database, clusterId: number): void {
  writeState(database, MOVED, BigInt(clusterId));
}

/**
 * Returns the ID of the cluster that the database was moved to, or else the ID that it was last
 * used with. Returns null if neither is stored.
 */
export function lastClusterId(database: Database.Database): number | null {
  return read(database, MOVED) ?? read(database, LAST);
}

export function rememberClusterId(database: Database.Database, clusterId: number): void {
  writeState(database, LAST, BigInt(clusterId));
}

/**
 * Clears the last-used cluster ID, so that the database adopts the ID that it is next opened with.
 */
export function forgetClusterId(database: Database.Database): void {
  deleteState(database, LAST);
}

/**
 * Checks the configured cluster ID against the database, and records it if none is stored. Throws
 * `STORE_IDENTITY` if the database belongs to another cluster.
 */
export function checkClusterId(database: Database.Database, configured: number): void {
  const last = lastClusterId(database);
  if (last === null) rememberClusterId(database, configured);
  if (last === null || last === configured || readClusterId(database) !== null) return;
  throw storeError(
    "STORE_IDENTITY",
    `this database belongs to cluster ${last}, but gossip.cluster_id is ${configured}; run` +
      ` \`patina collect run\` with the collection file of cluster ${last} to keep its rows,` +
      ` or \`patina rebuild ${configured}\` to start over without them`,
    { details: { present: last, configured } },
  );
}

function read(database: Database.Database, key: string): number | null {
  const value = readState(database, key);
  return value === undefined ? null : Number(value);
}

/** Keys in `__patina_state`. */
const MOVED = "cluster_id";
const LAST = "last_cluster_id";
