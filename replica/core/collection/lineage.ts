/**
 * Records which replicas share a database's history through a snapshot. A copy has every defect of its
 * source, so their agreement in an audit confirms nothing.
 */
import type { ActorId, VersionRange } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";

export interface Lineage {
  /** The sources of this database, its copies, and their other copies, oldest first. */
  readonly relatives: readonly ActorId[];
  /** The versions of those sources that no peer had confirmed when the snapshot was taken. */
  readonly unconfirmed: readonly (VersionRange & { readonly actorId: ActorId })[];
}

export const NO_LINEAGE: Lineage = { relatives: [], unconfirmed: [] };

export function extendLineage(lineage: Lineage, added: Partial<Lineage>): Lineage {
  const { relatives = [], unconfirmed = [] } = added;
  const others = lineage.relatives.filter((actorId) => !relatives.includes(actorId));
  return {
    relatives: [...others, ...relatives].slice(-RELATIVES_MAX),
    unconfirmed: [...lineage.unconfirmed, ...unconfirmed].slice(-UNCONFIRMED_MAX),
  };
}

export function isUnconfirmed({ unconfirmed }: Lineage, one: VersionName): boolean {
  return unconfirmed.some(
    ({ actorId, start, end }) =>
      actorId === one.actorId && start <= one.version && one.version <= end,
  );
}

/** Returns the members that are not relatives, or all members if there are none. */
export function preferUnrelated(
  members: readonly ActorId[],
  relatives: readonly ActorId[],
): readonly ActorId[] {
  const related = new Set(relatives);
  const unrelated = members.filter((actorId) => !related.has(actorId));
  return unrelated.length > 0 ? unrelated : members;
}

/** More than the edges of a large region. */
export const RELATIVES_MAX = 256;
/** Each generation of copies adds at most one range. */
const UNCONFIRMED_MAX = 16;
