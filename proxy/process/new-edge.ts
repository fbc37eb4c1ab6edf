/** Detects a new edge, which has never had its cluster's data and therefore must not accept visitors yet. */
import { existsSync, rmSync } from "node:fs";
import { isAwaitingSnapshot, isJoining, isRestored } from "#replica/database/join-files.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { Cluster } from "../config/host-role.ts";
import { tableFileOf } from "../table-builder/saved-table/table-file.ts";
import { globalReplicaConfig } from "./replicas/global-replica-config.ts";
import type { LoadedTable } from "./table/table-client.ts";

interface Host {
  readonly config: PatinaConfig;
  readonly stateFolder: string;
}

/** Calls `load`, which loads the first routing table, and returns its result and whether the edge is new. */
export async function loadAndClassify(
  { config, stateFolder }: Host,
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
  if (await lacksData({ config, stateFolder }, "regional")) return { first, isNew: true };
  const global = config.global && globalReplicaConfig(config, stateFolder);
  const lacksOthers =
    config.replica.engine === "corrosion" ||
    (global !== undefined && (await lacksData({ config: global, stateFolder }, "global")));
  return { first, isNew: !hasBeenReady && lacksOthers && !isRestored(path) };
}

/** A host that knows no other member starts a cluster, so its empty database lacks nothing. */
async function lacksData(host: Host, cluster: Cluster): Promise<boolean> {
  const { db, gossip, renewal, signer } = host.config;
  if (existsSync(db.path)) return isAwaitingSnapshot(db.path) || isJoining(db.path);
  if (gossip.bootstrap.length > 0) return true;
  if ((renewal ?? signer) === undefined) return false;
  const { listKnownMembers } = await import("../control/hosts/discovery/known-members.ts");
  // The replica reads the same files, and reports one that is damaged.
  return await listKnownMembers({ ...host, cluster }).then(
    (members) => members.length > 0,
    () => true,
  );
}
