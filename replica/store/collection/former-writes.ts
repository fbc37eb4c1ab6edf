/** Classifies the writes of a row for a repair, and preserves them across a change of actor ID. */
import type Database from "better-sqlite3";
import { REPUBLISHED_TS_MARK } from "../../core/collection/repair-rules.ts";
import { quoteName } from "../sql/sql-text.ts";
import { COLLECTION_TABLES } from "./collection-tables.ts";
import { SENTINEL } from "../../types.ts";

/** SQL for the `StoredWrite.kind` of the clock row `c`, which belongs to the version `v`. */
export const WRITE_KIND_SQL =
  `CASE WHEN v.ts & 4294967295 = ${REPUBLISHED_TS_MARK} THEN 'republished'` +
  ` WHEN c.col_name = '${SENTINEL}' THEN iif(c.seq >= 0, 'insert', 'other')` +
  " WHEN c.col_version = 1 THEN 'first' ELSE 'other' END";

/** Records this replica's writes to live rows, before they are republished under a new actor ID. */
export function recordFormerWrites(database: Database.Database, clocks: readonly string[]): void {
  database.exec(COLLECTION_TABLES);
  for (const clock of clocks) {
    const name = quoteName(clock);
    database
      .prepare(
        "INSERT OR IGNORE INTO __patina_former_writes SELECT * FROM (SELECT ?, c.key, coalesce(" +
          `(SELECT col_version FROM ${name} WHERE key = c.key AND col_name = '${SENTINEL}'), 1) AS cl,` +
          ` s.site_id, v.version, ${WRITE_KIND_SQL} FROM ${name} c` +
          " JOIN __patina_versions v ON v.local = c.db_version JOIN crsql_site_id s ON s.ordinal = 0" +
          " WHERE c.site_id = 0 AND c.col_version <> 0) WHERE cl % 2 = 1",
      )
      .run(clock);
  }
}

/** Returns a timestamp that marks a version as republished. It is less than a second later than `ts`. */
export function republishedTs(ts: bigint): bigint {
  return ((ts >> 32n) << 32n) | REPUBLISHED_TS_MARK;
}
