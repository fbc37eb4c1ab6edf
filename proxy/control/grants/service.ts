/** Manages the grants of restricted hosts, and checks those hosts and their machines on a member. */
import type { ControlService } from "../service.ts";
import { GRANT_ROUTES, type GrantsState } from "./grant-routes.ts";
import { Grants } from "./grants.ts";

export const GRANTS_SERVICE: ControlService<GrantsState> = {
  name: "grants",
  routes: GRANT_ROUTES,
  needsMembership: true,
  describe: () => import("./operations.ts"),
  start({ config, cluster, replica, synced, log }) {
    if (cluster === "global" || config.uplink !== undefined) return null;
    const grants = new Grants({ replica, synced, log });
    return { grants, stop: () => grants.stop() };
  },
};
