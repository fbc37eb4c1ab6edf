/**
 * Answers the queries of a peer's repair. The peer takes a witness without a
 * row for a delete, so this replica vouches only for versions that it has merged completely and cannot
 * have lost.
 */
import type { VersionName } from "../quarantine.ts";
import { isLive } from "./causal-length.ts";
import { hasVersion, isCollectible, type Horizon } from "./horizon.ts";
import { isUnconfirmed, type Lineage } from "./lineage.ts";
import type { LostVersions } from "./lost-versions.ts";
import type { RowQuery, RowReport } from "./messages.ts";
import { isFragment } from "./repair-rules.ts";
import type { CollectionStorage, StoredRow } from "./storage.ts";

interface ReportContext {
  readonly storage: CollectionStorage;
  readonly lost: LostVersions;
  readonly horizon: Horizon;
  /** The horizon of which this replica has offered to have every version. */
  readonly base: Horizon;
  /** This replica's later versions may reuse numbers, if its database is an old copy. */
  readonly ownVersionMax: number;
  readonly lineage: Lineage;
}

/**
 * Returns a report for each query. Returns null if a row is absent and this replica cannot vouch for a
 * witness within the base, because the peer would then take a deleted row for an unsent insert.
 */
export function reportRows(
  queries: readonly RowQuery[],
  { storage, lost, horizon, base, ownVersionMax, lineage }: ReportContext,
): RowReport[] | null {
  const { bookkeeping } = storage;
  const truncated = new Set(storage.truncatedVersions().map(nameOf));
  const isDoubtful = (one: VersionName): boolean =>
    (one.actorId === storage.actorId && one.version > ownVersionMax) ||
    // A version enters the horizon only after a retention period, in which a reused number is detected.
    (isUnconfirmed(lineage, one) && !hasVersion(horizon, one)) ||
    (truncated.size > 0 && truncated.has(nameOf(one)));
  const isVouched = (one: VersionName): boolean =>
    !isDoubtful(one) && bookkeeping.contains(one.actorId, rangeOf(one));
  const isAwaited = (one: VersionName): boolean =>
    hasVersion(base, one) &&
    (isDoubtful(one) || !lost.isSettled(bookkeeping, one.actorId, rangeOf(one)));
  const reports: RowReport[] = [];
  for (const query of queries) {
    const state = storage.stateOf(query);
    // An unconfirmed delete of a row that this replica has never received may yet be withdrawn.
    const isUnrelated = isDoubtful(state) && !query.witnesses.some(isVouched);
    const cl = !isLive(state.cl) && (isUnrelated || isCollectible(horizon, state)) ? 0 : state.cl;
    // A version in doubt may have written the row after another witness, and lost it here.
    const isInDoubt = cl === 0 && query.witnesses.some(isDoubtful);
    const witnesses = isInDoubt ? 0 : query.witnesses.filter(isVouched).length;
    if (witnesses === 0 && !isLive(cl) && query.witnesses.some(isAwaited)) return null;
    const row = { ...query, cl, writes: isLive(cl) ? storage.writesOf(query) : [] };
    const fingerprint = truncated.size > 0 ? 0 : fingerprintOf(row, base, storage);
    reports.push({ cl, witnesses, isFragment: isLive(cl) && isFragment(row), fingerprint });
  }
  return reports;
}

/**
 * Returns a hash of a row's values, or 0 if replicas may legitimately differ in them: while a write is
 * recent, or while changes are waiting for a schema update.
 */
function fingerprintOf(row: StoredRow, horizon: Horizon, storage: CollectionStorage): number {
  const isSettled = row.writes.length > 0 && row.writes.every((one) => hasVersion(horizon, one));
  return isSettled && !storage.hasDeferred() ? Math.max(1, storage.checksumOf(row)) : 0;
}

function nameOf({ actorId, version }: VersionName): string {
  return `${actorId} ${version}`;
}

function rangeOf({ version }: VersionName): { start: number; end: number } {
  return { start: version, end: version };
}
