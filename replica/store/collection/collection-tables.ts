/**
 * The local tables of tombstone collection. They are not replicated, but backups contain them.
 *
 * `__patina_collection` holds the state that `core/collection/collection-state.ts` defines.
 * `__patina_former_writes` remembers which version first wrote a row that was later republished
 * under a new actor ID. Only that version can show a peer that the row is not new.
 */
export const COLLECTION_TABLES = `
CREATE TABLE IF NOT EXISTS __patina_collection (name TEXT NOT NULL PRIMARY KEY, value TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS __patina_former_writes (
  clock TEXT NOT NULL,
  key INTEGER NOT NULL,
  cl INTEGER NOT NULL,
  site_id BLOB NOT NULL,
  version INTEGER NOT NULL,
  kind TEXT NOT NULL,
  PRIMARY KEY (clock, key, cl, site_id, version, kind)
) WITHOUT ROWID;
`;
