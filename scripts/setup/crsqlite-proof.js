// @ts-check
/**
 * Smoke test for a cr-sqlite library: loads it into SQLite and merges one change between two
 * in-memory databases. Prints "merged" and exits with 0 on success. It runs as a child process on
 * the pinned Node, because a broken library can crash the process that loads it.
 */
import Database from "better-sqlite3";

const library = process.argv[2];
if (library === undefined) throw new Error("usage: crsqlite-proof.js LIBRARY");

const [source, target] = [openReplica(library), openReplica(library)];
source.prepare("INSERT INTO t (id, v) VALUES ('a', 1)").run();
const columns = `"table", pk, cid, val, col_version, db_version, site_id, cl, seq`;
const insert = target.prepare(`INSERT INTO crsql_changes (${columns}) VALUES (?,?,?,?,?,?,?,?,?)`);
for (const change of source.prepare(`SELECT ${columns} FROM crsql_changes`).raw().all()) {
  insert.run(.../** @type {unknown[]} */ (change));
}
const row = target.prepare("SELECT v FROM t WHERE id = 'a'").pluck().get();
if (row !== 1n) throw new Error(`the merged row has v = ${String(row)}, not 1`);
for (const database of [source, target]) {
  database.prepare("SELECT crsql_finalize()").get();
  database.close();
}
process.stdout.write("merged\n");

/** @param {string} path */
function openReplica(path) {
  const database = new Database(":memory:");
  // Read integers as BigInt, because a JavaScript number would be bound as REAL when written back.
  database.defaultSafeIntegers(true);
  // Pass the entry point, so that the file can have any name. The type definitions lack this
  // parameter.
  /** @type {any} */ (database).loadExtension(path, "sqlite3_crsqlite_init");
  database.exec("CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, v INTEGER)");
  // Use the two-argument form. The one-argument form reads past the end of an unterminated string.
  database.prepare("SELECT crsql_as_crr('main', 't')").get();
  return database;
}
