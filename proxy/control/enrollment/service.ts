/** Admits hosts and renews gossip certificates. The regional replica does so for both clusters. */
import { GRANTS_SERVICE } from "../grants/service.ts";
import type { ControlService } from "../service.ts";

export const ENROLLMENT_SERVICE: ControlService = {
  name: "enrollment",
  async start({ config, cluster, stateFolder, replica, log, find }) {
    if (cluster === "global" || (config.signer ?? config.renewal) === undefined) return null;
    const { startEnrollment } = await import("./enrollment.ts");
    const grants = find(GRANTS_SERVICE)?.grants;
    const restrictedObstacle = grants && ((name: string) => grants.obstacleTo(name));
    return await startEnrollment({ config, stateFolder, replica, log, restrictedObstacle });
  },
};
