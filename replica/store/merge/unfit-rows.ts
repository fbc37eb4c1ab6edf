/**
 * Records which versions (transactions) have changes that a local table has rejected, and for which rows.
 *
 * The changes themselves are stored and served as deferred changes. Their version is also marked as
 * truncated, so that this replica does not take the row's absence for a delete. The mark is removed when
 * all of the version's rows have been merged or deleted, unless the version has also lost changes to the
 * size limit.
 */
import type Database from "better-sqlite3";
import type { ColumnChange } from "../../types.ts";

export interface UnfitStats {
  /** Number of rows with changes that do not fit the local schema. */
  readonly rows: number;
  /** The error for one of those rows, which names its table. Null if there are none. */
  readonly reason: string | null;
}

/** A version as it is stored: the bytes of its actor ID, and its number. */
export type VersionKey = readonly [site: Uint8Array, version: bigint];

type RowName = Pick<ColumnChange, "table" | "pk">;

/** Part of `DeferredChanges`. All writes must run inside the caller's transaction. */
export class UnfitRows {
  readonly #statements: ReturnType<typeof prepareStatements>;
  readonly #onComplete: (version: VersionKey) => void;
  #size = 0;

  /** `onComplete` is called for a version that no longer lacks anything. */
  constructor(database: Database.Database, onComplete: (version: VersionKey) => void) {
    database.exec(TABLE);
    this.#statements = prepareStatements(database);
    this.#onComplete = onComplete;
  }

  /** Number of records. There is one for each pair of a row and a version. */
  get size(): number {
    return this.#size;
  }

  reload(): void {
    this.#size = Number(this.#statements.count.get());
  }

  /** Runs in O(records). */
  readStats(): UnfitStats {
    if (this.#size === 0) return { rows: 0, reason: null };
    const [rows, reason] = this.#statements.stats.get() ?? [0n, null];
    return { rows: Number(rows), reason };
  }

  has({ table, pk }: RowName): boolean {
    return this.#size > 0 && this.#statements.has.get(table, pk) !== undefined;
  }

  rowsOf(table: string): RowName[] {
    return this.#size === 0 ? [] : this.#statements.rowsOf.all(table);
  }

  /** `wasTruncated` specifies whether the version already had the mark, for any reason. */
  add(version: VersionKey, change: ColumnChange, reason: string, wasTruncated: boolean): void {
    const hasLost = wasTruncated && this.#statements.hasLost.get(...version) !== 0n;
    const { table, pk, cl } = change;
    const values = [table, pk, ...version, BigInt(cl), reason, BigInt(hasLost)];
    this.#size += this.#statements.insert.run(...values).changes;
  }

  /** Records that some of the version's changes were discarded, so that its mark has to stay. */
  markLost(version: VersionKey): void {
    if (this.#statements.hasLost.get(...version) === 0n) this.#statements.markLost.run(...version);
  }

  /** Removes the records of a row, or only those below a causal length (count of inserts and deletes). */
  clear({ table, pk }: RowName, belowCl = Number.MAX_SAFE_INTEGER): void {
    if (this.#size === 0) return;
    for (const [site, number, hasLost] of this.#statements.clear.all(table, pk, BigInt(belowCl))) {
      this.#size -= 1;
      const isLast = this.#statements.hasLost.get(site, number) === undefined;
      if (isLast && hasLost === 0n) this.#onComplete([site, number]);
    }
  }

  /** Removes the records of a range of versions. */
  forget(site: Uint8Array, start: bigint, end: bigint): void {
    if (this.#size > 0) this.#size -= this.#statements.forget.run(site, start, end).changes;
  }
}

const TABLE = `
CREATE TABLE IF NOT EXISTS __patina_unfit_rows (
  "table" TEXT NOT NULL,
  pk BLOB NOT NULL,
  site_id BLOB NOT NULL,
  version INTEGER NOT NULL,
  cl INTEGER NOT NULL,
  reason TEXT NOT NULL,
  has_lost INTEGER NOT NULL,
  PRIMARY KEY ("table", pk, site_id, version)
) WITHOUT ROWID, STRICT;
CREATE INDEX IF NOT EXISTS __patina_unfit_rows_version ON __patina_unfit_rows (site_id, version);
`;

function prepareStatements(database: Database.Database) {
  const unfit = "__patina_unfit_rows";
  const row = '"table" = ? AND pk = ?';
  const version = "site_id = ? AND version = ?";
  return {
    count: database.prepare(`SELECT count(*) FROM ${unfit}`).pluck(),
    stats: database
      .prepare<[], [bigint, string | null]>(
        `SELECT count(*), min(reason) FROM (SELECT reason FROM ${unfit} GROUP BY "table", pk)`,
      )
      .raw(),
    has: database.prepare(`SELECT 1 FROM ${unfit} WHERE ${row}`),
    rowsOf: database.prepare<[string], RowName>(
      `SELECT DISTINCT "table", pk FROM ${unfit} WHERE "table" = ?`,
    ),
    hasLost: database.prepare(`SELECT has_lost FROM ${unfit} WHERE ${version} LIMIT 1`).pluck(),
    insert: database.prepare(`INSERT OR IGNORE INTO ${unfit} VALUES (?, ?, ?, ?, ?, ?, ?)`),
    markLost: database.prepare(`UPDATE ${unfit} SET has_lost = 1 WHERE ${version}`),
    clear: database
      .prepare<[string, Uint8Array, bigint], [Uint8Array, bigint, bigint]>(
        `DELETE FROM ${unfit} WHERE ${row} AND cl < ? RETURNING site_id, version, has_lost`,
      )
      .raw(),
    forget: database.prepare(`DELETE FROM ${unfit} WHERE site_id = ? AND version BETWEEN ? AND ?`),
  };
}
