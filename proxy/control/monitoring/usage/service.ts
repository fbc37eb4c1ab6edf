/** Merges an edge's saved usage totals, and serves the routes that report them. */
import { existsSync } from "node:fs";
import { every } from "#base/periodic-task.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import { deletedAppsIn, readDeletions } from "../../apps/tokens/app-deletions.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import { EDGES_SERVICE } from "../edges/service.ts";
import { deletionLogOf, hasDeletions } from "./deletion-log.ts";
import { USAGE_ROUTES, type UsageState } from "./usage-routes.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { DeletedAppsOptions } from "../../../usage/deleted-apps.ts";
import type { UsageService, UsageServiceOptions } from "../../../usage/usage-service.ts";

export const USAGE_SERVICE: ControlService<UsageState> = {
  name: "usage",
  routes: USAGE_ROUTES,
  describe: () => import("./operations.ts"),
  async start(context) {
    const { config, cluster, log } = context;
    const plan = context.shared.usage;
    const edges = context.find(EDGES_SERVICE);
    if (cluster === "global" || plan === undefined) return { loadBackend: null, edges };
    const appsMax = config.usage.metrics_apps_max;
    const deletedApps = deletedAppsOf(context);
    const deletions = deletionLogOf(context.replica.store);
    const loadBackend = openUsage({ plan, appsMax, deletions, deletedApps }, log);
    return { loadBackend, edges, baselineOf: await followDeletions(context, loadBackend) };
  },
};

/** Records an app's usage as soon as its deletion arrives. Returns a function that reads that baseline. */
async function followDeletions(
  { replica: { store }, resources, log }: ControlContext,
  load: () => Promise<UsageService>,
): Promise<UsageState["baselineOf"]> {
  const update = async (isNeeded: boolean): Promise<void> => {
    if (isNeeded) await (await load()).baselines.update();
  };
  const follower = new TableFollower({
    store,
    table: "apps",
    readAll: async () => await update(await hasDeletions(store)),
    readKeys: (keys) => update(deletedAppsIn(JSON.parse(keys) as unknown[][]).length > 0),
    onError(error, times) {
      const text = `cannot record the usage of deleted apps; retrying: ${errorText(error)}`;
      if (times > 0) log.error("usage-not-merged", text, { times });
    },
  });
  resources.defer(() => follower.stop());
  await follower.start();
  void follower.restart();
  return async (app) => {
    const deletions = await readDeletions(store, [app]);
    if (deletions.get(app)?.length === 0) return {};
    const { baselines } = await load();
    // The follower may not have reached the deletion yet.
    await baselines.track([app]);
    return baselines.get(app);
  };
}

/** The routing table knows the apps of all regions, but not those whose row has only a name. */
function deletedAppsOf(context: ControlContext): DeletedAppsOptions | undefined {
  const { config, replica, synced, queryEdge } = context;
  if (config.usage.deleted_app_days === 0) return undefined;
  const startedMs = performance.now();
  let isSynced = false;
  void synced.then(() => (isSynced = true));
  return {
    retentionMs: config.usage.deleted_app_days * DAY_MS,
    nowMs: () => performance.now() - startedMs,
    async absentOf(apps) {
      const unrouted = isSynced ? await queryEdge({ kind: "absentApps", apps }) : null;
      if (unrouted === null) return null;
      const rows = await replica.query({ sql: WITHOUT_ROW, params: [JSON.stringify(unrouted)] });
      return rows.map(([app]) => String(app));
    },
  };
}

/**
 * Returns a function that loads the service, and merges the files of exited processes from now on. An
 * edge without traffic never loads the code.
 */
function openUsage(options: UsageServiceOptions, log: Logger): () => Promise<UsageService> {
  let service: Promise<UsageService> | undefined;
  const load = () =>
    (service ??= import("../../../usage/usage-service.ts").then(
      (module) => new module.UsageService(options),
    ));
  const compact = async (): Promise<void> => {
    if (existsSync(options.plan.directory)) await (await load()).compact();
  };
  const logFailure = (error: unknown): void => {
    log.error("usage-not-merged", `cannot merge the saved usage totals: ${errorText(error)}`);
  };
  every(COMPACT_EVERY_MS, compact, logFailure, { isLocal: true });
  return load;
}

const WITHOUT_ROW =
  "SELECT value FROM json_each(?) WHERE value NOT IN (SELECT id FROM patina_apps)";
const COMPACT_EVERY_MS = 600_000;
