/** Merges an edge's saved usage totals, and serves the routes that report them. */
import { existsSync } from "node:fs";
import type { ControlService } from "../service.ts";
import { USAGE_ROUTES, type UsageState } from "./usage-routes.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { UsageService, UsageServiceOptions } from "../../usage/usage-service.ts";

export const USAGE_SERVICE: ControlService<UsageState> = {
  name: "usage",
  routes: USAGE_ROUTES,
  describe: () => import("./operations.ts"),
  start({ config, cluster, shared: { usage: plan }, log }) {
    if (cluster === "global" || plan === undefined) return { loadBackend: null };
    return { loadBackend: openUsage({ plan, appsMax: config.usage.metrics_apps_max }, log) };
  },
};

/**
 * Returns a function that loads the service, and merges the files of exited processes from now on. An
 * edge without traffic never loads the code.
 */
function openUsage(options: UsageServiceOptions, log: Logger): () => Promise<UsageService> {
  let service: Promise<UsageService> | undefined;
  const load = () =>
    (service ??= import("../../usage/usage-service.ts").then(
      (module) => new module.UsageService(options),
    ));
  const compact = async (): Promise<void> => {
    try {
      if (existsSync(options.plan.directory)) await (await load()).compact();
    } catch (error) {
      log.error("usage-not-merged", `cannot merge the saved usage totals: ${errorText(error)}`);
    }
    setTimeout(() => void compact(), COMPACT_EVERY_MS).unref();
  };
  setTimeout(() => void compact(), FIRST_COMPACT_MS).unref();
  return load;
}

/** Long enough for startup to finish, and for the process that an upgrade has replaced to drain. */
const FIRST_COMPACT_MS = 60_000;
const COMPACT_EVERY_MS = 600_000;
