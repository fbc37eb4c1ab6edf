/** Accepts cache purges on every host, and applies the replicated ones on edges. */
import type { ActorId } from "#replica/types.ts";
import type { PurgeId } from "../../../filters/cache/purge-messages.ts";
import { ABSENT_HOSTS_ROLE } from "../objects/host-roles.ts";
import type { ControlService } from "../../service.ts";
import { createAppDirectory } from "./app-directory.ts";
import { cacheEdgeList, type ListEdges, withoutGoneEdges } from "./edge-list.ts";
import { startEdgePurges } from "./edge-purges.ts";
import { PURGE_ROUTE, type PurgeState } from "./purge-route.ts";
import { PurgeWaiter } from "./purge-waiter.ts";
import { PurgeWriter } from "./purge-writer.ts";

export const PURGES_SERVICE: ControlService<PurgeState> = {
  name: "purges",
  routes: [PURGE_ROUTE],
  needsMembership: true,
  describe: () => import("./operations.ts"),
  async start(context) {
    const { config, mode, replica, log, resources } = context;
    const { direct, store } = replica;
    const allEdges = cacheEdgeList(store);
    const hosts = context.find(ABSENT_HOSTS_ROLE)?.hosts;
    const isGone = (actorId: ActorId): boolean => hosts?.isGone(actorId) === true;
    const listEdges: ListEdges = async () =>
      (await allEdges()).filter(({ actorId }) => !isGone(actorId));
    const writer = new PurgeWriter({
      purgesPerMinute: config.cache.purges_per_minute,
      publish: (statements) => replica.publish(statements),
      nowMs: () => performance.now(),
      wallMs: () => Date.now(),
    });
    const edge = mode === "edge" ? await startEdgePurges({ ...context, writer }, listEdges) : null;
    const pollEdges =
      edge &&
      (async (id: PurgeId) => withoutGoneEdges(await edge.pollEdges(id), await allEdges(), isGone));
    const waiter = new PurgeWaiter({ direct, listEdges, pollEdges, log });
    resources.defer(() => waiter.stop());
    return {
      writer,
      waiter,
      waitsByApp: new Map(),
      directory: createAppDirectory(store),
    };
  },
};
