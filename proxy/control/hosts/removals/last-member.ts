/** Ends the wait for a first sync on a joined host whose peers have all been removed. */
import type { Replica } from "#replica/replica.ts";
import { blockedNamesOf, type RemovalStatement } from "../../../removals/removal.ts";

/** A database that lacks data keeps waiting, because it does not know who the members are. */
export async function stopWaitingIfLast(
  replica: Pick<Replica, "actorId" | "completeness" | "expectNoPeer"> & {
    readonly store: Pick<Replica["store"], "select">;
    readonly direct: Pick<Replica["direct"], "members">;
  },
  removals: readonly RemovalStatement[],
): Promise<void> {
  const { actorId, completeness, direct, store } = replica;
  if (completeness.state !== "unconfirmed") return;
  const isRemovedByName = blockedNamesOf(removals);
  const rows = await store.select(MEMBERS, []);
  const remaining = rows.filter(([name]) => isRemovedByName.get(String(name)) !== true);
  if (remaining.length !== 1 || remaining[0]?.[1] !== actorId) return;
  // A live member without a row has only just joined.
  const listed = new Set(rows.map(([, id]) => id));
  if (!direct.members().every((id) => listed.has(id)) || completeness.state !== "unconfirmed")
    return;
  replica.expectNoPeer();
  await completeness.acceptLoss("every other member has been removed");
}

const MEMBERS = "SELECT id, lower(actor_id) FROM patina_nodes WHERE kind IN ('edge', 'worker')";
