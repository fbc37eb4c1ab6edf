/** Finds the node name of a host that has no other record of it, in the row that it published in `nodes`. */
import { existsSync } from "node:fs";
import Database from "better-sqlite3";
import { storedActor } from "../store/database.ts";
import { toFileError } from "../store/errors.ts";
import { movedTables, nameInFile } from "../store/schema/own-tables.ts";
import { readColumns } from "../store/schema/schema-files.ts";

/**
 * Returns null if the replica has published no name, or if the database is a copy that has never run in
 * this directory. Throws the same errors as `openDatabase`.
 */
export function publishedNodeName(path: string): string | null {
  const actorId = existsSync(path) && existsSync(`${path}.run`) ? storedActor(path) : null;
  if (actorId === null) return null;
  let database: Database.Database | null = null;
  try {
    database = new Database(path, { readonly: true });
    const table = nameInFile("nodes", movedTables(database));
    const columns = readColumns(database, table).map(({ name }) => name);
    if (!["id", "actor_id", "updated_at"].every((name) => columns.includes(name))) return null;
    const sql = `SELECT id FROM ${table} WHERE actor_id = ? AND id NOT GLOB '*[^A-Za-z0-9._-]*' ORDER BY updated_at DESC`;
    return database.prepare<[string], string>(sql).pluck().get(actorId) ?? null;
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_CORRUPT");
  } finally {
    database?.close();
  }
}
