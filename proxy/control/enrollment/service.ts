/** Admits hosts and renews gossip certificates. The regional replica does so for both clusters. */
import type { ControlService } from "../service.ts";

export const ENROLLMENT_SERVICE: ControlService = {
  name: "enrollment",
  async start({ config, cluster, stateFolder, replica, log }) {
    if (cluster === "global" || (config.signer ?? config.renewal) === undefined) return null;
    const { startEnrollment } = await import("./enrollment.ts");
    return await startEnrollment({ config, stateFolder, replica, log });
  },
};
