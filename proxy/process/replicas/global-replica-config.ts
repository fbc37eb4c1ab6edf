/**
 * Presents `[global]`, the config section for the cross-region cluster, as the config of an
 * ordinary replica. The global replica's threads, `patina check` and commands with `--global` all
 * use this view, so that they share the regional replica's code.
 */
import { dirname, join } from "node:path";
import { assert } from "#base/errors.ts";
import { globalApiOf } from "#replica/api/api-access.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { GLOBAL_SCHEMA } from "./schema-sources.ts";

/**
 * Columns that show whether a region has any machines for an app. Their changes replicate first.
 */
const GLOBAL_URGENT_COLUMNS = { patina_region_apps: ["room"], patina_regions: ["state"] };

/** Returns the global replica's config. `config` must have a `[global]` section. */
export function globalReplicaConfig(config: PatinaConfig, stateFolder: string): PatinaConfig {
  assert(config.global !== undefined, "the config has a [global] section");
  const { db, gossip, api, checkpoints } = config.global;
  return {
    ...config,
    db: {
      ...db,
      group: db.group ?? config.db.group,
      schema_paths: [GLOBAL_SCHEMA, ...db.schema_paths],
      subscriptions_path: db.subscriptions_path ?? defaultSubscriptionsPath(db.path, config.db),
    },
    gossip,
    api: globalApiOf(config.api, api),
    admin: { path: join(stateFolder, "global-admin.sock") },
    checkpoints: checkpoints ?? { ...config.checkpoints, target: undefined },
    replica: { ...config.replica, engine: "patina", urgent: GLOBAL_URGENT_COLUMNS },
    // In the global cluster, rows belong to regions, and any edge of a region may write them.
    routing: { ...config.routing, owner_writes_only: false },
    fault: { ...config.fault, stall_changes: [] },
    watchdog: { ...config.watchdog, state_folder: stateFolder },
  };
}

/** Rewrites a message about a replica so that it names the global one. */
export function aboutGlobalReplica(message: string): string {
  const startsWithKey = /^(?:db|gossip|api|checkpoints)\.[a-z_]/.test(message);
  return startsWithKey ? `global.${message}` : `global cluster: ${message}`;
}

/** Two replicas must not share the directory, or each would load and delete the other's subscriptions. */
function defaultSubscriptionsPath(databasePath: string, regional: PatinaConfig["db"]): string {
  const usual = join(dirname(databasePath), "subscriptions");
  const taken = regional.subscriptions_path ?? join(dirname(regional.path), "subscriptions");
  return usual === taken ? `${usual}-global` : usual;
}
