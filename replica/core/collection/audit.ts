/**
 * Compares a replica's old rows with those of a peer that has the same horizon.
 *
 * An insert that arrives more than a retention late can lose against a tombstone on some replicas,
 * and reach others after they have collected it. All of them then have the same versions, so sync
 * finds no difference. An audit finds it, and settles it with an ordinary replicated write.
 */
import { insertFloor } from "./causal-length.ts";
import { hasVersion, type Horizon } from "./horizon.ts";
import type { RowQuery, RowReport } from "./messages.ts";
import { isFragment, witnessesOf } from "./repair-rules.ts";
import type { CollectionStorage, RowRewrite, ScanCursor, StoredRow } from "./storage.ts";

export interface AuditResult {
  /** Number of rows that differ. */
  readonly rows: number;
  /** False if so many rows differ that a damaged database is the likely cause. Nothing is then changed. */
  readonly isApplied: boolean;
}

interface AuditedRow extends StoredRow {
  readonly fingerprint: number;
}

/** One pass over all tables. It may span several streams and horizons. */
export class Audit {
  readonly #storage: CollectionStorage;
  readonly #findings: { readonly row: StoredRow; readonly cl: number }[] = [];
  #differing = 0;
  #page: { readonly rows: readonly AuditedRow[]; readonly next: ScanCursor | null } | null = null;
  #cursor: ScanCursor | null = null;
  #isScanned = false;

  constructor(storage: CollectionStorage) {
    this.#storage = storage;
  }

  get result(): AuditResult {
    return { rows: this.#differing, isApplied: this.#differing <= FINDINGS_MAX };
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
      const cl = report === undefined ? null : correctionOf(row, report);
      if (cl === null) continue;
      this.#differing += 1;
      if (this.result.isApplied) this.#findings.push({ row, cl });
    }
    [this.#page, this.#cursor, this.#isScanned] = [null, next, next === null];
  }

  /** Returns the corrections of the rows that have not changed since they were checked. */
  corrections(): RowRewrite[] {
    if (!this.result.isApplied) return [];
    return this.#findings
      .filter(({ row }) => this.#storage.stateOf(row).cl === row.cl)
      .filter(({ row }) => namesOf(this.#storage.writesOf(row)) === namesOf(row.writes))
      .map(({ row: { table, pk }, cl }) => ({ table, pk, cl }));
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

/** A peer receives a republished write's original as overwritten, so it must have both. */
function auditedWitnessesOf(row: StoredRow): RowQuery["witnesses"] {
  return [...witnessesOf(row), ...row.writes.filter(({ kind }) => kind === "republished")];
}

/**
 * Returns the causal length that a row should get: the next one to delete it, the same to write its
 * values again, or 0 to remove it only here. Returns null if the row needs no correction.
 */
function correctionOf(row: AuditedRow, report: RowReport): number | null {
  if (report.cl > row.cl || report.witnesses < auditedWitnessesOf(row).length) return null;
  if (isFragment(row)) return report.cl < row.cl ? 0 : null;
  if (report.cl < row.cl) return row.cl + 1;
  if (row.fingerprint === 0 || report.fingerprint === 0) return null;
  if (report.isFragment) return row.cl + 1;
  return row.fingerprint === report.fingerprint ? null : row.cl;
}

function namesOf(writes: StoredRow["writes"]): string {
  const names = new Set(writes.map(({ actorId, version }) => `${actorId} ${version}`));
  return [...names].toSorted().join();
}

/** Maximum number of rows that one audit corrects. */
const FINDINGS_MAX = 100;
