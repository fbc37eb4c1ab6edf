/** Decides when a host forgets a removal. */
import type { Replica } from "#replica/replica.ts";
import type { RemovalStore } from "../../../removals/removal-store.ts";
import { isTakeover, type Removal } from "../../../removals/removal.ts";

/**
 * Deletes the removals of each name for which all have expired. They stay while the name has machines
 * or an edge's `nodes` row, and is not a live member. Otherwise those machines would receive traffic
 * again, and that row would block autostop. An expired take-over is always deleted.
 */
export async function forgetExpired(
  store: RemovalStore,
  replica: Pick<Replica, "query" | "actorId"> & { direct: Pick<Replica["direct"], "members"> },
  nowMs: number,
): Promise<void> {
  for (const [name, removals] of Map.groupBy(store.all, (removal) => removal.name)) {
    const isOver = (one: Removal): boolean => isTakeover(one) && one.expiresAtMs <= nowMs;
    if (removals.some(isOver)) await store.forget(name, isOver);
    if (removals.some(({ expiresAtMs }) => expiresAtMs > nowMs)) continue;
    const [[hasRows, actorId] = []] = await replica.query({ sql: STATE, params: [name] });
    const isLive = [replica.actorId, ...replica.direct.members()].includes(String(actorId));
    if (Number(hasRows) === 0 || isLive) await store.forget(name);
  }
}

const STATE = `SELECT EXISTS (SELECT 1 FROM patina_machines WHERE node_id = ?1)
    OR EXISTS (SELECT 1 FROM patina_nodes WHERE id = ?1 AND kind = 'edge'),
  (SELECT lower(actor_id) FROM patina_nodes WHERE id = ?1)`;
