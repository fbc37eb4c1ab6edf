/** Collects the problems of this host's sources, of the other hosts' sources, and of app settings. */
import type { GlobalClaims } from "../../table-builder/edge-query.ts";
import { readEdges } from "../objects/drain/machine-drains.ts";
import { OBJECTS_SERVICE } from "../objects/service.ts";
import type { ControlService } from "../service.ts";
import { ProblemBoard } from "./problem-board.ts";
import { SettingScan } from "./setting-scan.ts";

export const PROBLEMS_SERVICE: ControlService<ProblemBoard> = {
  name: "problems",
  start({ config, mode, cluster, replica, queryEdge, log, find }) {
    const objects = find(OBJECTS_SERVICE);
    if (cluster === "global" || objects === null) return null;
    const { node } = config.replica;
    const settings = new SettingScan({
      node,
      isEdge: mode === "edge",
      backend: objects.publisher.backend,
      query: (statement) => replica.query(statement),
      async hasElsewhere(app, hostname) {
        if (config.global === undefined) return false;
        const claims = await queryEdge({ kind: "globalClaims", app, hostname });
        return (claims as GlobalClaims | null)?.hostnameApp === app;
      },
    });
    const listEdges = async () => (await readEdges(replica.store)).map(({ actorId }) => actorId);
    return new ProblemBoard({ node, direct: replica.direct, listEdges, settings, log });
  },
};
