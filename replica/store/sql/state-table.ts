/** Reads and writes `__patina_state`, a key-value table that is not replicated and that backups omit. */
import type Database from "better-sqlite3";

/** Returns undefined if the key is missing. The caller must validate the value. */
export function readState(database: Database.Database, key: string): unknown {
  return database.prepare("SELECT value FROM __patina_state WHERE key = ?").pluck().get(key);
}

export function writeState(database: Database.Database, key: string, value: unknown): void {
  database.prepare("INSERT OR REPLACE INTO __patina_state VALUES (?, ?)").run(key, value);
}

export function deleteState(database: Database.Database, key: string): void {
  database.prepare("DELETE FROM __patina_state WHERE key = ?").run(key);
}
