/**
 * Renames a built-in table to its reserved name, together with its indexes and cr-sqlite's clock
 * and lookaside tables for it, so that a user table can take the original name.
 *
 * No data is copied, so the move takes a few milliseconds even for a million rows. SQLite can
 * rename tables but not indexes. To avoid rebuilding the indexes, their catalog entries are edited
 * with `PRAGMA writable_schema`.
 */
import type Database from "better-sqlite3";
import { RESERVED_PREFIX, reservedName } from "../schema/own-tables.ts";
import { quoteName } from "../sql/sql-text.ts";

/**
 * Moves a built-in table to its reserved name. `renew` recreates its triggers. Must run inside the
 * caller's transaction.
 */
export function moveTable(
  database: Database.Database,
  ownTable: string,
  renew: (database: Database.Database, table: string) => void,
): void {
  const reserved = reservedName(ownTable);
  const triggersOf = (schema: string): string[] =>
    database
      .prepare<[string], string>(
        `SELECT name FROM ${schema}.sqlite_master WHERE type = 'trigger' AND tbl_name = ?`,
      )
      .pluck()
      .all(ownTable)
      .map((name) => `${schema}.${quoteName(name)}`);
  // The temporary triggers are recreated later, along with the other components that depend on the
  // tables.
  for (const trigger of [...triggersOf("main"), ...triggersOf("temp")]) {
    database.exec(`DROP TRIGGER ${trigger}`);
  }
  for (const part of ["", ...PARTS]) {
    const [from, to] = [quoteName(`${ownTable}${part}`), quoteName(`${reserved}${part}`)];
    database.exec(`ALTER TABLE ${from} RENAME TO ${to}`);
  }
  renameIndexes(database, ownTable);
  renew(database, reserved);
}

/**
 * Adds the reserved prefix to the table's indexes, including cr-sqlite's, so that `machines_app_id`
 * becomes `patina_machines_app_id`. An index with an unexpected form of CREATE statement, or whose
 * new name is taken, must be a user's. It is dropped, and the user has to declare it again for the
 * intended table.
 */
function renameIndexes(database: Database.Database, ownTable: string): void {
  const reserved = reservedName(ownTable);
  const indexes = database
    .prepare<string[], IndexRow>(
      "SELECT name, sql FROM sqlite_master WHERE type = 'index' AND sql IS NOT NULL" +
        ` AND tbl_name IN (${["", ...PARTS].map(() => "?").join(", ")})`,
    )
    .all(...["", ...PARTS].map((part) => `${reserved}${part}`));
  const names = new Set(database.prepare("SELECT name FROM sqlite_master").pluck().all());
  const canMove = ({ name, sql }: IndexRow): boolean =>
    HEADS.has(sql.slice(0, sql.indexOf(name))) && !names.has(`${RESERVED_PREFIX}${name}`);
  const moving = indexes.filter(canMove);
  for (const index of indexes) {
    if (!moving.includes(index)) database.exec(`DROP INDEX main.${quoteName(index.name)}`);
  }
  database.unsafeMode(true);
  database.pragma("writable_schema = ON");
  try {
    const rename = database.prepare(
      "UPDATE sqlite_master SET name = ?, sql = ? WHERE type = 'index' AND name = ?",
    );
    for (const { name, sql } of moving) {
      const renamed = `${RESERVED_PREFIX}${name}`;
      // Produce the exact text that SQLite would store for the renamed declaration, because the two
      // are compared later.
      const text = sql
        .replace(name, () => renamed)
        .replace(`ON ${quoteName(reserved)}`, `ON ${reserved}`);
      rename.run(renamed, text, name);
    }
  } finally {
    // RESET also makes SQLite reload the schema.
    database.pragma("writable_schema = RESET");
    database.unsafeMode(false);
  }
}

interface IndexRow {
  readonly name: string;
  readonly sql: string;
}

/** The expected prefixes of a stored CREATE INDEX statement, up to the index name. */
const HEADS: ReadonlySet<string> = new Set([
  "CREATE INDEX ",
  'CREATE INDEX "',
  'CREATE UNIQUE INDEX "',
]);
/** Suffixes of the companion tables that cr-sqlite creates for each replicated table. */
const PARTS = ["__crsql_clock", "__crsql_pks"];
