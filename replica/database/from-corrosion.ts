/**
 * Converts a copy of a Corrosion database to Patina's format, in place and inside the caller's
 * transaction.
 *
 * The rows, their writers and each actor's version bookkeeping are preserved. A partially received
 * version becomes a gap, so that it is requested again. Subscriptions, members, and Corrosion's
 * records of Consul and of its schema files are dropped, because Patina recreates them.
 */
import type Database from "better-sqlite3";
import type { RangeSet } from "#base/range-set.ts";
import { hasTable } from "../store/sql/catalog.ts";
import { actorIdFromBytes } from "../core/wire/actor-id.ts";
import { adminError } from "../admin/errors.ts";
import { saveClusterId } from "../store/cluster-id.ts";
import { clockTables } from "../store/maintenance/empty-versions.ts";
import { actorBytes } from "../store/merge/ledger.ts";
import { quoteName } from "../store/sql/sql-text.ts";
import type { ActorId } from "../types.ts";
import {
  readCorrosionClusterId,
  listedVersions,
  rewriteClocks,
  writeGaps,
} from "./corrosion-format.ts";
import { createInternalTables } from "../store/database.ts";

/**
 * Converts the database to Patina's format. The connection must return integers as `bigint`. Throws
 * `BACKUP_SOURCE` for an unsupported Corrosion version.
 */
export function fromCorrosion(database: Database.Database): void {
  assertSupportedVersion(database);
  for (const name of SITE_TRIGGERS) database.exec(`DROP TRIGGER IF EXISTS ${name}`);
  const clusterId = readCorrosionClusterId(database);
  const missing = readMissing(database);
  for (const name of ownTables(database)) database.exec(`DROP TABLE ${quoteName(name)}`);
  createInternalTables(database);
  numberVersions(database);
  rewriteClocks(database, {
    moreColumns: "",
    indexed: "db_version",
    // cr-sqlite's metadata rows from before a row was deleted and reinserted belong to no version,
    // and are never sent to peers.
    version: "coalesce(v.local, 0)",
    more: "",
    join: "__patina_versions v ON v.actor = c.site_id AND v.version = c.db_version",
  });
  writeBookkeeping(database, missing);
  database.exec(`DROP TABLE crsql_db_versions;
UPDATE crsql_master SET value = ${CRSQLITE_VERSION} WHERE key = 'crsqlite_version';`);
  if (clusterId !== null) saveClusterId(database, clusterId);
}

function assertSupportedVersion(database: Database.Database): void {
  const sql = "SELECT value FROM crsql_master WHERE key = 'crsqlite_version'";
  const version = Number(database.prepare(sql).pluck().get());
  if (Math.floor(version / 10_000) === FORK) return;
  const text =
    `this Corrosion database uses cr-sqlite version ${version}, but only 170000 to 179999 are` +
    " supported";
  throw adminError("BACKUP_SOURCE", text);
}

/** Returns the missing and partially received versions of each actor. */
function readMissing(database: Database.Database): Map<ActorId, RangeSet> {
  const missing = listedVersions(database, [
    ["__corro_bookkeeping_gaps", "actor_id", "start", '"end"'],
    ["__corro_seq_bookkeeping", "site_id", "db_version", "db_version"],
  ]);
  for (const { site_id, version } of deferredVersions(database)) {
    missing
      .get(actorIdFromBytes(site_id))
      ?.remove({ start: Number(version), end: Number(version) });
  }
  return missing;
}

/**
 * Returns the versions that a Patina backup lists as missing only for Corrosion, because they have
 * unmerged changes to unknown tables or columns. See `to-corrosion.ts`.
 */
function deferredVersions(database: Database.Database): { site_id: Uint8Array; version: bigint }[] {
  if (!hasTable(database, "__patina_kept_changes")) return [];
  return database
    .prepare<[], { site_id: Uint8Array; version: bigint }>(
      "SELECT site_id, version FROM __patina_kept_changes" +
        " EXCEPT SELECT site_id, version FROM __patina_cut_versions",
    )
    .all();
}

/**
 * Returns the names of Corrosion's bookkeeping tables. Patina uses some of the same names with
 * different columns.
 */
function ownTables(database: Database.Database): string[] {
  const sql = "SELECT name FROM sqlite_master WHERE type = 'table' AND name GLOB '__corro_*'";
  return database.prepare<[], string>(sql).pluck().all();
}

/** Assigns a local `db_version` to every version that still has changes, oldest first. */
function numberVersions(database: Database.Database): void {
  const clocks = clockTables(database).map(
    (clock) =>
      `SELECT site_id, db_version, seq, ts FROM ${quoteName(clock)} WHERE col_version <> 0`,
  );
  if (clocks.length === 0) return;
  database.exec(`INSERT INTO __patina_versions (local, actor, version, last_seq, ts)
SELECT row_number() OVER (ORDER BY ts, site_id, db_version), site_id, db_version, last_seq, ts
FROM (SELECT site_id, db_version, max(seq) AS last_seq, max(CAST(ts AS INTEGER)) AS ts
  FROM (${clocks.join(" UNION ALL ")}) GROUP BY site_id, db_version)`);
}

/**
 * Writes each actor's head (highest known version) and gaps (missing versions). A partially
 * received version can be newer than every complete one, so each head is raised to cover the
 * actor's gaps.
 */
function writeBookkeeping(
  database: Database.Database,
  missing: ReadonlyMap<ActorId, RangeSet>,
): void {
  database.exec(`INSERT INTO __patina_heads (actor_id, head)
SELECT site_id, max(version) FROM (
  SELECT site_id, db_version AS version FROM crsql_db_versions WHERE db_version > 0
  UNION ALL
  SELECT s.site_id, v.version FROM __patina_versions v JOIN crsql_site_id s ON s.ordinal = v.actor)
GROUP BY site_id`);
  const raiseHead = database.prepare(
    "INSERT INTO __patina_heads (actor_id, head) VALUES (?, ?)" +
      " ON CONFLICT (actor_id) DO UPDATE SET head = max(head, excluded.head)",
  );
  for (const [actorId, { ranges }] of missing) {
    const last = ranges.at(-1);
    if (last !== undefined) raiseHead.run(actorBytes(actorId), BigInt(last.end));
  }
  writeGaps(database, missing);
}

/** Triggers that call a function which exists only in Corrosion's fork of cr-sqlite. */
const SITE_TRIGGERS = [
  "crsql_site_id_insert_trig",
  "crsql_site_id_update_trig",
  "crsql_site_id_delete_trig",
];
/** Minor version of Corrosion's cr-sqlite fork. 0.17 is the only one so far. */
const FORK = 17;
/** The value of `crsqlite_version` that cr-sqlite 0.16.3 writes. */
const CRSQLITE_VERSION = 160_300;
