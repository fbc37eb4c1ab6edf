/** Manages the grants of restricted hosts, and checks those hosts and their machines on a member. */
import { toCoordinator } from "../../members/service.ts";
import type { ControlService } from "../../service.ts";
import { APPROVAL_ROUTES } from "./approval-routes.ts";
import { GRANT_ROUTES, type GrantsState } from "./grant-routes.ts";
import { Grants } from "./grants.ts";

export const GRANTS_SERVICE: ControlService<GrantsState> = {
  name: "grants",
  routes: [...GRANT_ROUTES, ...APPROVAL_ROUTES].map((route) =>
    route.method === "GET" ? route : { ...route, forwardTo: toCoordinator },
  ),
  needsMembership: true,
  describe: () => import("./operations.ts"),
  start({ config, cluster, mode, replica, synced, log, resources }) {
    if (cluster === "global" || config.uplink !== undefined) return null;
    const lacksRelay = mode === "edge" && config.relay.mode === "off";
    const edgeWithoutRelay = lacksRelay ? config.replica.node : undefined;
    const grants = new Grants({ replica, synced, log, edgeWithoutRelay });
    resources.defer(() => grants.stop());
    return { grants };
  },
};
