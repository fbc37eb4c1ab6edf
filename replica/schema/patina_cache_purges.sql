-- The latest cache purges of each app. The table stays empty until an app is purged.
-- proxy/control/apps/purges/purge-rows.ts defines its contents.
CREATE TABLE patina_cache_purges (
  app_id TEXT NOT NULL,
  -- Identifies the process that accepted the purge, so that no two hosts write the same row.
  writer TEXT NOT NULL,
  -- 0 to 15. A writer reuses its rows for an app in rotation.
  slot INTEGER NOT NULL,
  -- A JSON object with the purge's sequence number and targets.
  record TEXT NOT NULL DEFAULT '',
  PRIMARY KEY (app_id, writer, slot)
);
