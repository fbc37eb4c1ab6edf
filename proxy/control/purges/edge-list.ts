/** Lists a cluster's edges for the purges that are in progress, which share one read of `nodes`. */
import type { ActorId } from "../../../replica/types.ts";
import { readEdges, type MachineDrainsOptions } from "../objects/drain/machine-drains.ts";

export type ListEdges = () => Promise<
  readonly { readonly id: string; readonly actorId: ActorId }[]
>;

export function cacheEdgeList(store: MachineDrainsOptions["store"]): ListEdges {
  let cached: { readonly list: ReturnType<ListEdges>; readonly readAtMs: number } | null = null;
  return () => {
    const nowMs = performance.now();
    if (cached === null || nowMs - cached.readAtMs >= AGE_MS_MAX)
      cached = { list: readEdges(store), readAtMs: nowMs };
    return cached.list;
  };
}

const AGE_MS_MAX = 250;
