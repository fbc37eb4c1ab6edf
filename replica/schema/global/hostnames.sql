-- In the global cluster this takes the place of ../hostnames.sql, whose columns it has. Every edge has all
-- hostnames of the platform here, so there is no rowid and no index.
CREATE TABLE hostnames (
  hostname TEXT NOT NULL PRIMARY KEY,
  app_id TEXT NOT NULL DEFAULT '',
  service TEXT,
  node_id TEXT NOT NULL DEFAULT '',
  updated_at INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
