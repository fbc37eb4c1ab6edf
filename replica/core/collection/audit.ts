/**
 * Compares a replica's old rows with those of a peer that has the same horizon.
 *
 * Replicas with the same versions can still differ, and sync cannot detect that. The cause may be a
 * delete that was collected before its insert arrived, but also a damaged database. Further peers cannot
 * tell which it is, because they may have copied either side. An audit therefore only reports the rows.
 */
import { unpackKey } from "../wire/packed-key.ts";
import { insertFloor } from "./causal-length.ts";
import { hasVersion, type Horizon } from "./horizon.ts";
import type { RowQuery, RowReport } from "./messages.ts";
import { isFragment, witnessesOf } from "./repair-rules.ts";
import type { CollectionStorage, RowName, ScanCursor, StoredRow } from "./storage.ts";

export interface AuditResult {
  /** Number of fragments that were removed from this replica. See `Audit.fragments`. */
  readonly removed: number;
  /** Number of rows that the peer lacks, or has with other values. They were kept. */
  readonly unresolved: number;
  /** The first of those rows, as returned by `describeRow`. */
  readonly unresolvedRows: readonly string[];
}

interface AuditedRow extends StoredRow {
  readonly fingerprint: number;
}

/** One pass over all tables. It may span several streams and horizons. */
export class Audit {
  readonly #storage: CollectionStorage;
  readonly #fragments: StoredRow[] = [];
  readonly #differing: StoredRow[] = [];
  /** Number of differences that did not fit into those lists. */
  #unlisted = 0;
  #page: { readonly rows: readonly AuditedRow[]; readonly next: ScanCursor | null } | null = null;
  #cursor: ScanCursor | null = null;
  #isScanned = false;

  constructor(storage: CollectionStorage) {
    this.#storage = storage;
  }

  /** Returns the next rows to check, or null if none are left. */
  nextQueries(horizon: Horizon): RowQuery[] | null {
    if (this.#isScanned) return null;
    const page = this.#storage.liveRows(this.#cursor, insertFloor(horizon.floorEpoch));
    const rows = page.rows.filter((row) => {
      const witnesses = auditedWitnessesOf(row);
      return witnesses.length > 0 && witnesses.every((one) => hasVersion(horizon, one));
    });
    const audited = rows.map((row) => ({
      ...row,
      fingerprint: fingerprintOf(row, horizon, this.#storage),
    }));
    this.#page = { rows: audited, next: page.next };
    return rows.map((row) => ({
      table: row.table,
      pk: row.pk,
      witnesses: auditedWitnessesOf(row),
    }));
  }

  /** Records the peer's reports for the last `nextQueries`. */
  settle(reports: readonly RowReport[]): void {
    if (this.#page === null) return;
    const { rows, next } = this.#page;
    for (const [at, row] of rows.entries()) {
      const report = reports[at];
      if (report === undefined || !differs(row, report)) continue;
      const list = isFragment(row) ? this.#fragments : this.#differing;
      if (list.length < FINDINGS_MAX) list.push(row);
      else this.#unlisted += 1;
    }
    [this.#page, this.#cursor, this.#isScanned] = [null, next, next === null];
  }

  /**
   * Returns the rows that consist only of updates, although this replica has every version of the
   * horizon, and that the peer lacks. Both replicas then show that the row's insert was deleted.
   */
  fragments(): StoredRow[] {
    return this.#fragments.filter((row) => this.#isUnchanged(row));
  }

  /** Returns the differences that are left to the operator. */
  unresolved(): Omit<AuditResult, "removed"> {
    const rows = this.#differing.filter((row) => this.#isUnchanged(row));
    const unresolvedRows = rows.slice(0, NAMED_MAX).map(describeRow);
    return { unresolved: rows.length + this.#unlisted, unresolvedRows };
  }

  #isUnchanged(row: StoredRow): boolean {
    const storage = this.#storage;
    return (
      storage.stateOf(row).cl === row.cl && namesOf(storage.writesOf(row)) === namesOf(row.writes)
    );
  }
}

/**
 * Returns a hash of a row's values, or 0 if replicas may legitimately differ in them: while a write is
 * recent, or while changes are waiting for a schema update.
 */
export function fingerprintOf(
  row: StoredRow,
  horizon: Horizon,
  storage: CollectionStorage,
): number {
  const isSettled = row.writes.length > 0 && row.writes.every((one) => hasVersion(horizon, one));
  return isSettled && !storage.hasDeferred() ? Math.max(1, storage.checksumOf(row)) : 0;
}

/** Returns a row's table and key for an operator, such as `services "m1" "web"`. */
export function describeRow({ table, pk }: RowName): string {
  const key = unpackKey(pk);
  const parts = (key.ok ? key.value : [pk]).map((part) => {
    if (part instanceof Uint8Array) return `x'${part.toHex()}'`;
    return typeof part === "string" ? JSON.stringify(part) : String(part);
  });
  return [table, ...parts].join(" ").slice(0, DESCRIPTION_LENGTH_MAX);
}

/** A peer receives a republished write's original as overwritten, so it must have both. */
function auditedWitnessesOf(row: StoredRow): RowQuery["witnesses"] {
  return [...witnessesOf(row), ...row.writes.filter(({ kind }) => kind === "republished")];
}

/** Whether a row differs from the peer's in a way that sync does not settle. */
function differs(row: AuditedRow, report: RowReport): boolean {
  if (report.cl > row.cl || report.witnesses < auditedWitnessesOf(row).length) return false;
  if (report.cl < row.cl) return true;
  if (isFragment(row) || row.fingerprint === 0 || report.fingerprint === 0) return false;
  return report.isFragment || row.fingerprint !== report.fingerprint;
}

function namesOf(writes: StoredRow["writes"]): string {
  const names = new Set(writes.map(({ actorId, version }) => `${actorId} ${version}`));
  return [...names].toSorted().join();
}

/** Maximum number of rows of each kind that one audit keeps in memory. */
const FINDINGS_MAX = 100;
/** Number of rows that the log and the status name. */
const NAMED_MAX = 10;
/** Long enough for a table's name and any hostname. */
const DESCRIPTION_LENGTH_MAX = 320;
