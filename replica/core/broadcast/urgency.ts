/**
 * Identifies urgent changes, which are those that can take a machine out of service.
 *
 * An edge can afford to learn late that a machine has started, but it must stop routing to a
 * machine that is down. Every row deletion is therefore urgent, as is every update of the
 * configured columns. The first write to such a column (`colVersion` 1, in a new or recreated row)
 * is not urgent. Otherwise, loading a thousand machines would fill the urgent queue and defeat its
 * purpose. A cordon is the exception, because it is a new row that closes an existing machine.
 *
 * One urgent chunk makes its entire version urgent. For a local version, all chunks are known up
 * front. A received version becomes urgent when its first urgent chunk arrives.
 */
import { evictOldest } from "#base/bounded-map.ts";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { SENTINEL, type Changeset, type ColumnChange, type FullChangeset } from "../../types.ts";
import { unpackKey } from "../wire/packed-key.ts";

/** Listed instead of a table's columns, this makes all of its writes urgent, including inserts. */
export const EVERY_WRITE = "*";

/** Whether one of the changes is urgent, which makes its whole transaction urgent. */
export function hasUrgentChange(
  changes: readonly ColumnChange[],
  urgentColumns: Readonly<Record<string, readonly string[]>>,
): boolean {
  for (const change of changes) {
    const { table, cid, cl, colVersion } = change;
    if (cid === SENTINEL) {
      if (cl % 2 === 0) return true;
    } else if (Object.hasOwn(urgentColumns, table)) {
      const columns = urgentColumns[table] ?? [];
      if (columns.includes(EVERY_WRITE)) return true;
      if (columns.includes(cid) && (colVersion > 1 || isCordon(change))) return true;
    }
  }
  return false;
}

function isCordon({ table, pk, val }: ColumnChange): boolean {
  if (table !== "checks" || val !== "critical") return false;
  const key = unpackKey(pk);
  return key.ok && key.value[2] === CORDON_CHECK.name;
}

/**
 * Returns the urgent versions among `changesets`, which must include all chunks of each version.
 */
export function urgentVersionsOf(
  changesets: readonly Changeset[],
  urgentColumns: Readonly<Record<string, readonly string[]>>,
): Set<number> {
  const versions = new Set<number>();
  for (const changeset of changesets) {
    if (changeset.kind === "empty") continue;
    if (hasUrgentChange(changeset.changes, urgentColumns)) versions.add(changeset.version);
  }
  return versions;
}

/**
 * Whether a chunk is urgent. `turned` marks the first urgent chunk of a multi-chunk version, whose
 * earlier chunks may still be queued as ordinary.
 */
type UrgencyVerdict = "no" | "yes" | "turned";

/**
 * Classifies received chunks as urgent or not, remembering the last 1,000 multi-chunk versions that
 * had an urgent chunk.
 */
export class UrgentVersions {
  readonly #urgentColumns: Readonly<Record<string, readonly string[]>>;
  /** Keys of the urgent multi-chunk versions, oldest first. */
  readonly #versions = new Set<string>();

  constructor(urgentColumns: Readonly<Record<string, readonly string[]>>) {
    this.#urgentColumns = urgentColumns;
  }

  classify(changeset: FullChangeset): UrgencyVerdict {
    const { actorId, version, changes, seqs, lastSeq } = changeset;
    const isUrgent = hasUrgentChange(changes, this.#urgentColumns);
    if (seqs.start === 0 && seqs.end === lastSeq) return isUrgent ? "yes" : "no";
    const key = `${actorId} ${version}`;
    if (this.#versions.has(key)) return "yes";
    if (!isUrgent) return "no";
    this.#versions.add(key);
    evictOldest(this.#versions, URGENT_VERSIONS_MAX);
    return "turned";
  }
}

/** An arbitrary bound. Only a few multi-chunk versions are in transit at any time. */
const URGENT_VERSIONS_MAX = 1000;
