/** Queries SQLite's catalog of the main database. */
import type Database from "better-sqlite3";

export function hasTable(database: Database.Database, name: string): boolean {
  const sql = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = ?";
  return database.prepare(sql).get(name) !== undefined;
}
