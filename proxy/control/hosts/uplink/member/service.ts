/** Follows the status of restricted hosts on every member, and accepts their connections. */
import { DASHBOARD_SERVICE } from "../../../monitoring/dashboard/service.ts";
import { EXPIRY_SERVICE } from "../../expiry/service.ts";
import { GRANTS_SERVICE } from "../../grants/service.ts";
import { OBJECTS_SERVICE } from "../../../apps/objects/service.ts";
import { PROBLEMS_SERVICE } from "../../../monitoring/problems/service.ts";
import type { ControlService } from "../../../service.ts";
import { REQUEST_ROUTE } from "./request-route.ts";
import type { RestrictedHosts } from "./restricted-hosts.ts";

export const RESTRICTED_HOSTS_SERVICE: ControlService<RestrictedHosts> = {
  name: "restricted hosts",
  routes: [REQUEST_ROUTE],
  needsMembership: true,
  describe: () => import("./operations.ts"),
  async start(context) {
    const grants = context.find(GRANTS_SERVICE);
    const objects = context.find(OBJECTS_SERVICE);
    if (grants === null || objects === null || context.config.gossip.standalone) return null;
    const { RestrictedHosts } = await import("./restricted-hosts.ts");
    const hosts = new RestrictedHosts(context, {
      grants: grants.grants,
      backend: objects.backend,
      expiry: context.find(EXPIRY_SERVICE)?.hosts ?? null,
      isSuperseded: context.find(EXPIRY_SERVICE)?.isSuperseded ?? (() => false),
      findMove: context.find(EXPIRY_SERVICE)?.findMove ?? (() => null),
      board: context.find(PROBLEMS_SERVICE),
    });
    await hosts.start();
    const sessions = context.find(DASHBOARD_SERVICE)?.sessions;
    if (sessions) sessions.list = () => hosts.sessions();
    return hosts;
  },
};
