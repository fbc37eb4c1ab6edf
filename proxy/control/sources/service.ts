/** Publishes the objects of the file, Docker and Consul sources, if any are configured. */
import { OBJECTS_SERVICE } from "../objects/service.ts";
import { PROBLEMS_SERVICE } from "../problems/service.ts";
import type { ControlService } from "../service.ts";

export const SOURCES_SERVICE: ControlService = {
  name: "sources",
  async start({ config, cluster, replica, log, metrics, find }) {
    const { files, docker, consul } = config.sources;
    const objects = find(OBJECTS_SERVICE);
    const board = find(PROBLEMS_SERVICE);
    if (cluster === "global" || objects === null || board === null || !(files ?? docker ?? consul))
      return null;
    const { startSources } = await import("./sources.ts");
    const { publisher } = objects;
    return { stop: await startSources({ config, replica, publisher, board, log, metrics }) };
  },
};
