/** Lists the versions that may enter a horizon. */
import { RangeSet } from "#base/range-set.ts";
import type { ActorId, VersionRange } from "../../types.ts";
import type { Versions } from "./horizon.ts";
import type { CollectionStorage } from "./storage.ts";

/** Returns the versions that are completely stored. */
export function storedVersions(storage: CollectionStorage): Versions {
  const { bookkeeping } = storage;
  const truncated = Map.groupBy(storage.truncatedVersions(), ({ actorId }) => actorId);
  const versions = new Map<ActorId, readonly VersionRange[]>();
  for (const actorId of bookkeeping.actors()) {
    const lacking = RangeSet.from(bookkeeping.gaps(actorId));
    const cut = truncated.get(actorId)?.map(({ version }) => version) ?? [];
    for (const version of [...bookkeeping.partialVersions(actorId), ...cut]) {
      lacking.insert({ start: version, end: version });
    }
    const present = lacking.missing({ start: 1, end: bookkeeping.head(actorId) });
    if (present.length > 0) versions.set(actorId, present);
  }
  return versions;
}
