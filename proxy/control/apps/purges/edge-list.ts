/** Lists a cluster's edges for the purges that are in progress, which share one read of `nodes`. */
import type { ActorId } from "#replica/types.ts";
import type { EdgeConfirmation } from "../../../filters/cache/purge-messages.ts";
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

/**
 * Omits this cluster's gone edges from the result of a poll. The poll may have used the global cluster,
 * whose failure detector is slower than a region's.
 */
export function withoutGoneEdges(
  polled: readonly EdgeConfirmation[],
  edges: Awaited<ReturnType<ListEdges>>,
  isGone: (actorId: ActorId) => boolean,
): EdgeConfirmation[] {
  const gone = new Set(edges.filter(({ actorId }) => isGone(actorId)).map(({ id }) => id));
  return polled.filter(({ node }) => !gone.has(node));
}

const AGE_MS_MAX = 250;
