/** Merges an edge's saved usage totals, and serves the routes that report them. */
import { openUsage } from "../../usage/open-usage.ts";
import type { ControlService } from "../service.ts";
import { USAGE_ROUTES, type UsageState } from "./usage-routes.ts";

export const USAGE_SERVICE: ControlService<UsageState> = {
  name: "usage",
  routes: USAGE_ROUTES,
  describe: () => import("./operations.ts"),
  start({ config, cluster, shared: { usage: plan }, log }) {
    if (cluster === "global" || plan === undefined) return { loadBackend: null };
    return { loadBackend: openUsage({ plan, appsMax: config.usage.metrics_apps_max }, log) };
  },
};
