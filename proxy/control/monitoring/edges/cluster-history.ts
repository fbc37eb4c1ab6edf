/**
 * Combines the histories of all edges.
 *
 * Every edge records a replicated change, each at the time when it applied it. That is hours later on an edge
 * that was down. The combined history lists the earliest copy. An edge therefore returns, with its page, the keys
 * of all its earlier entries: a change with such a key belongs to a later page, or precedes the requested period.
 */
import { changeKeyOf, positionOf } from "../../../table-builder/history/change-order.ts";
import type { HistoryPart } from "../../../table-builder/views/view-queries.ts";
import type { History, HistoryEntry } from "../../../table-builder/views/view-schemas.ts";
import type { Gather, Gathered } from "./cluster-edges.ts";

interface Placed {
  readonly position: string;
  readonly entry: HistoryEntry;
}

/** Returns one page of the changes that any edge has recorded. */
export async function combineHistory(gather: Gather<HistoryPart>, limit: number): Promise<History> {
  const found: Placed[] = [];
  let parameters = {};
  for (let round = 1; ; round++) {
    const { parts, missing } = await gather({ limit: round === 1 ? limit : PAGE_MAX, parameters });
    // Beyond the end of an edge's page, the list would lack that edge's entries.
    const end = parts
      .flatMap(([, { next }]) => (next === null ? [] : String(next)))
      .toSorted()
      .at(-1);
    found.push(...earliestCopies(parts).filter(({ position }) => position >= (end ?? "")));
    // The page is short if an edge that has caught up has filled its own with later copies.
    if (end !== undefined && found.length < limit && round < ROUNDS_MAX) {
      parameters = { cursor: end };
      continue;
    }
    const last = found.length > limit ? found[limit - 1] : undefined;
    const changes = found.slice(0, limit).map(({ entry }) => entry);
    return { changes, next: last?.position ?? end ?? null, missing_edges: missing };
  }
}

/** Returns the changes whose earliest copy is in one of the pages, newest first. */
function earliestCopies(parts: Gathered<HistoryPart>["parts"]): Placed[] {
  const byKey = new Map<string, Placed>();
  for (const [node, { changes }] of parts) {
    for (const entry of changes) {
      const key = changeKeyOf(entry);
      if (entry.time < (byKey.get(key)?.entry.time ?? Infinity))
        byKey.set(key, { position: positionOf(entry.time, key), entry: { ...entry, node } });
    }
  }
  for (const [, { earlier = [] }] of parts) for (const key of earlier) byKey.delete(key);
  return [...byKey.values()].toSorted((one, other) => (one.position < other.position ? 1 : -1));
}

/** Maximum number of changes in a page. */
export const PAGE_MAX = 1_000;
/** Enough to pass all 5,000 entries of an edge, in a cluster of up to 20 edges. */
const ROUNDS_MAX = 6;
