-- Which regions run an app, in the global cluster. Written by an edge of the region.
-- Every edge has a row for each app and region, so there is no rowid and no index: whoever asks by
-- region reads all.
CREATE TABLE patina_region_apps (
  app_id TEXT NOT NULL,
  region TEXT NOT NULL,
  -- 0 = no machine takes requests; 1 = some do, all at their soft limits; 2 = some have room.
  room INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (app_id, region)
) WITHOUT ROWID;
