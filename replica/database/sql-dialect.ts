/** Makes this process's SQLite accept the SQL that Corrosion accepts (`scripts/setup/quoted-strings.c`). */
import Database from "better-sqlite3";
import { loadDeadlineExtension } from "../store/sql/sql-deadline.ts";

/**
 * Enables double-quoted string literals on all connections that any thread opens from now on. Opening a
 * store has the same effect, so only code that reads a schema or copies a database without one has to
 * call this. Throws `STORE_EXTENSION`.
 */
export function enableCorrosionDialect(deadlinePath: string): void {
  const database = new Database(":memory:");
  try {
    loadDeadlineExtension(database, deadlinePath);
  } finally {
    database.close();
  }
}
