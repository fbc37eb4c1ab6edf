/**
 * Recreates cr-sqlite's change tracking triggers for a table that has gained columns.
 *
 * `crsql_commit_alter` also recreates them, but then scans every row and clock to backfill after
 * any kind of ALTER. For a million rows that takes seconds, inside a write transaction. `ADD
 * COLUMN` needs no backfill, and Patina never drops columns or changes keys, so this module replaces
 * only the triggers. To get cr-sqlite's exact trigger text, it lets cr-sqlite generate them for an
 * empty table with the same definition in an in-memory database, and copies them.
 *
 * Based on cr-sqlite 0.16.3: `alter.rs`, `create_crr.rs`, `backfill.rs` and `triggers.rs`. A fuzz
 * test compares the result with cr-sqlite's own. Review `crsql_commit_alter` again when you upgrade
 * cr-sqlite.
 */
import Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { closeDatabase } from "../database.ts";
import { makeCrr } from "./make-crr.ts";
import { quoteName } from "../sql/sql-text.ts";

/**
 * Replaces a replicated table's triggers after columns were added. Must run inside the caller's
 * transaction.
 */
export function renewTriggers(
  database: Database.Database,
  table: string,
  extensionPath: string,
): void {
  const sql = database
    .prepare<[string], string>("SELECT sql FROM sqlite_master WHERE type = 'table' AND name = ?")
    .pluck()
    .get(table);
  assert(sql !== undefined, "the altered table must exist");
  for (const trigger of triggersFor({ table, sql, extensionPath })) {
    database.exec(`DROP TRIGGER IF EXISTS main.${quoteName(trigger.name)}`);
    database.exec(trigger.sql);
  }
  // Like `crsql_commit_alter`, record the current `db_version` as the lower bound for future
  // versions.
  database
    .prepare(
      "INSERT OR REPLACE INTO crsql_master (key, value)" +
        " VALUES ('pre_compact_dbversion', crsql_db_version())",
    )
    .run();
}

interface Trigger {
  readonly name: string;
  readonly sql: string;
}

function triggersFor(table: {
  readonly table: string;
  readonly sql: string;
  readonly extensionPath: string;
}): Trigger[] {
  const twin = new Database(":memory:");
  try {
    twin.loadExtension(table.extensionPath);
    twin.exec(table.sql);
    makeCrr(twin, table.table);
    const triggers = twin
      .prepare<[string], Trigger>(
        "SELECT name, sql FROM sqlite_master WHERE type = 'trigger' AND tbl_name = ? ORDER BY name",
      )
      .all(table.table);
    assert(
      triggers.length === TRIGGERS,
      "a replicated table must have insert, update and delete triggers",
    );
    return triggers;
  } finally {
    closeDatabase(twin);
  }
}

const TRIGGERS = 3;
