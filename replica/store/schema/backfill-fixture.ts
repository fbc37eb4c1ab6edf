/** Reproduces the schema change that once made a cluster retransmit an entire table. */
import { crsqlitePath } from "#scripts/setup/paths.js";
import { renewTriggers } from "../crsqlite/crr-triggers.ts";
import type { RenewTriggers } from "./schema-apply.ts";

/**
 * Does what cr-sqlite did at the time. In addition to recreating the triggers, it writes replication
 * metadata (a clock row) for the new column `note` in every row.
 */
export const backfillClocks: RenewTriggers = (database, table) => {
  renewTriggers(database, table, crsqlitePath());
  database.exec(
    `INSERT INTO ${table}__crsql_clock (key, col_name, col_version, db_version, site_id, seq)
     SELECT __crsql_key, 'note', 1, crsql_next_db_version(), 0, crsql_increment_and_get_seq()
     FROM ${table}__crsql_pks`,
  );
};
