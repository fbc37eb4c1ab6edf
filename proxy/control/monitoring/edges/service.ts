/** Tracks the current and former edges of the regional cluster, for the reads that cover all of them. */
import { MEMBERS_SERVICE } from "../../members/service.ts";
import type { ControlService } from "../../service.ts";
import type { ClusterEdges } from "./cluster-edges.ts";
import { Departures } from "./departures.ts";
import { EDGE_ROSTER_ROLE } from "./host-roles.ts";

export const EDGES_SERVICE: ControlService<ClusterEdges> = {
  name: "edges",
  async start({ config, cluster, replica, synced, log, find, resources }) {
    const members = find(MEMBERS_SERVICE);
    const roster = find(EDGE_ROSTER_ROLE)?.hosts;
    // Cluster tokens need a signer, which a cluster without TLS does not have.
    if (cluster === "global" || config.gossip.plaintext || members === null || !roster) return null;
    const departures = await Departures.open(`${config.db.path}.edges`, log);
    let saved = Promise.resolve();
    const update = (): void => {
      // A replica that is still receiving the cluster's rows would record every edge as having left.
      if (!resources.disposed && replica.completeness.isComplete)
        saved = departures.update(roster.edges, Date.now());
    };
    roster.onChange(update);
    void synced.then(update);
    return {
      members,
      roster,
      departures() {
        update();
        return departures.list(Date.now());
      },
      stop: () => saved,
    };
  },
};
