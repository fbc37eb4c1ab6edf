/** Detects a new edge, which has never had its cluster's data and therefore must not accept visitors yet. */
import { existsSync, rmSync } from "node:fs";
import { isAwaitingSnapshot, isJoining, isRestored } from "../../replica/database/join-files.ts";
import type { PatinaConfig } from "../config/config.ts";
import { tableFileOf } from "../table-builder/saved-table/table-file.ts";
import type { LoadedTable } from "./table/table-client.ts";

/** Calls `load`, which loads the first routing table, and returns its result and whether the edge is new. */
export async function loadAndClassify(
  config: PatinaConfig,
  load: () => Promise<LoadedTable | null>,
): Promise<{ readonly first: LoadedTable | null; readonly isNew: boolean }> {
  const { path } = config.db;
  const tableFile = tableFileOf(path);
  // After a restart during the first sync, the file of a deleted database would pass for the new one's.
  if (!existsSync(path)) rmSync(tableFile, { force: true });
  // A new edge first saves its routing table when it is ready. Loading renames a damaged file.
  const hasBeenReady = existsSync(tableFile);
  const first = await load();
  if (first?.source === "file") return { first, isNew: false };
  if (lacksData(config)) return { first, isNew: true };
  const { replica, global } = config;
  const lacksOthers = replica.engine === "corrosion" || (global !== undefined && lacksData(global));
  return { first, isNew: !hasBeenReady && lacksOthers && !isRestored(path) };
}

interface ClusterConfig {
  readonly db: { readonly path: string };
  readonly gossip: { readonly bootstrap: readonly string[] };
}

/** A host without bootstrap addresses starts a cluster, so its empty database lacks nothing. */
function lacksData({ db: { path }, gossip }: ClusterConfig): boolean {
  if (!existsSync(path)) return gossip.bootstrap.length > 0;
  return isAwaitingSnapshot(path) || isJoining(path);
}
