/** Publishes the objects of the file, Docker and Consul sources, if any are configured. */
import { DASHBOARD_SERVICE } from "../monitoring/dashboard/service.ts";
import { CHECKS_SERVICE } from "../apps/checks/service.ts";
import { OBJECTS_SERVICE } from "../apps/objects/service.ts";
import { PROBLEMS_SERVICE } from "../monitoring/problems/service.ts";
import type { ControlService } from "../service.ts";
import { UPLINK_SERVICE } from "../hosts/uplink/agent/service.ts";
import { HANDOVER_SERVICE } from "../deploys/handover-route.ts";

export const SOURCES_SERVICE: ControlService = {
  name: "sources",
  needsOwnName: true,
  async start(context) {
    const { config, cluster, find } = context;
    const { files, docker, consul } = config.sources;
    const objects = find(OBJECTS_SERVICE);
    const board = find(PROBLEMS_SERVICE);
    if (cluster === "global" || objects === null || board === null || !(files ?? docker ?? consul))
      return null;
    const { startSources } = await import("./sources.ts");
    const { publisher, addresses } = objects;
    const certifiedIp = config.uplink?.outbound_only
      ? "127.0.0.1"
      : find(UPLINK_SERVICE)?.identity?.ip;
    const probes = find(CHECKS_SERVICE)?.runner ?? null;
    const sources = await startSources({
      ...context,
      addresses,
      dashboard: find(DASHBOARD_SERVICE)?.site,
      certifiedIp,
      queries: find(UPLINK_SERVICE)?.apps,
      publisher,
      probes,
      board,
    });
    const handover = find(HANDOVER_SERVICE);
    if (handover !== null) handover.sources = sources;
    return sources;
  },
};
