/** Starts and stops machines on demand. The global cluster has no machines, so it does not run this. */
import { RemovalStore } from "../../removals/removal-store.ts";
import { CHECKS_SERVICE } from "../apps/checks/service.ts";
import { EXPIRY_SERVICE } from "../hosts/expiry/service.ts";
import type { ControlService } from "../service.ts";
import { UPLINK_SERVICE } from "../hosts/uplink/agent/service.ts";
import { RESTRICTED_HOSTS_SERVICE } from "../hosts/uplink/member/service.ts";
import { AutostartDriver } from "./autostart-driver.ts";

export const AUTOSTART_SERVICE: ControlService<AutostartDriver> = {
  name: "autostart",
  start({ config, cluster, stateFolder, replica, shared, queryEdge, log, metrics, find }) {
    const checks = find(CHECKS_SERVICE);
    if (cluster === "global" || checks === null) return null;
    return new AutostartDriver({
      config: config.autostart,
      node: config.replica.node,
      replica,
      uplink: find(UPLINK_SERVICE),
      restrictedHosts: find(RESTRICTED_HOSTS_SERVICE),
      expiry: find(EXPIRY_SERVICE)?.hosts ?? null,
      watchRemovals: (onChange) => {
        const removals = new RemovalStore(stateFolder);
        removals.watch(config, onChange);
        return removals;
      },
      checks: checks.runner,
      cells: shared.cells,
      queryTable: queryEdge,
      log,
      metrics,
    });
  },
};
