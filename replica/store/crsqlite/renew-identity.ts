/**
 * Assigns a database a new actor ID (replica identity) and transfers all rows of the old actor to
 * it. This is the fallback when the replica may have lost its own versions (transactions) and no
 * peer can report how many there were.
 *
 * The old actor becomes an ordinary remote actor, and every replica keeps the versions that it has
 * from it. Its rows and tombstones are republished as the new actor's first versions, with
 * unchanged column versions. A peer that has a newer value from a lost version therefore keeps it,
 * and no acknowledged write is reverted.
 *
 * The new actor ID is higher than the old one. When values and column versions are equal, the
 * higher site ID wins, so every replica attributes the rows to the new actor and serves the old
 * actor's versions as Empty (without changes). With a lower ID the result would depend on arrival
 * order, and a replica that synced from two peers could get Empty for the same row from both.
 *
 * An old copy of a database knows the last version that it has in common with the other copy. The new
 * actor then takes over only the later versions, whose numbers the old actor's other copy has used.
 *
 * This must run before cr-sqlite is loaded, because the extension reads its site ID only at load
 * time.
 */
import { randomUUID } from "node:crypto";
import type Database from "better-sqlite3";
import { hasTable } from "../sql/catalog.ts";
import { readState, writeState } from "../sql/state-table.ts";
import type { ReusedVersions } from "../../core/recovery/completeness.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import type { ActorId } from "../../types.ts";
import { recordFormerWrites, republishedTs } from "../collection/former-writes.ts";
import {
  createEarlyTables,
  markCopiedWrites,
  markEarlierWrites,
  readHistory,
  saveCompleteness,
  writeHistory,
} from "../history/history-state.ts";
import { clockTables } from "../maintenance/empty-versions.ts";
import { actorBytes } from "../merge/ledger.ts";
import { quoteName } from "../sql/sql-text.ts";
import { expireClaims } from "../write/origins.ts";

/**
 * Requests a new actor ID (replica identity) at the next startup. Works inside or outside a
 * transaction. With `lastCommon`, the old actor keeps its versions up to that one.
 */
export function requestRenewal(
  database: Database.Database,
  lastCommon?: number,
  reused?: ReusedVersions | null,
): void {
  if (reused) writeHistory(database, "reused_versions", JSON.stringify(reused));
  writeState(database, REQUESTED, lastCommon === undefined ? "yes" : BigInt(lastCommon));
}

export function isRenewalRequested(database: Database.Database): boolean {
  return readState(database, REQUESTED) !== undefined;
}

/**
 * Assigns a new actor ID (replica identity) if one was requested and returns it, otherwise returns
 * null. Must run before cr-sqlite is loaded. `ts` is the NTP64 timestamp of the republished
 * versions.
 */
export function renewIfRequested(database: Database.Database, ts: bigint): ActorId | null {
  if (!hasTable(database, "__patina_state")) return null;
  const requested = readState(database, REQUESTED);
  if (requested === undefined) return null;
  const lastCommon = typeof requested === "bigint" ? requested : null;
  return database.transaction(() => renew(database, ts, lastCommon)).immediate();
}

function renew(database: Database.Database, ts: bigint, lastCommon: bigint | null): ActorId {
  const former = database
    .prepare<[], Uint8Array>("SELECT site_id FROM crsql_site_id WHERE ordinal = 0")
    .pluck()
    .get();
  const actorId = generateHigherId(former === undefined ? "" : actorIdFromBytes(former));
  if (lastCommon === null) recordFormerWrites(database, clockTables(database));
  const ordinal = giveFormerAnOrdinal(database);
  database
    .prepare("INSERT INTO crsql_site_id (site_id, ordinal) VALUES (?, 0)")
    .run(actorBytes(actorId));
  const head =
    lastCommon === null || former === undefined
      ? republish(database, republishedTs(ts))
      : takeOverLater(database, { id: former, ordinal, lastCommon });
  writeHistory(database, "shared_head", 0);
  if (readHistory(database, "early_writes") !== undefined) {
    writeHistory(database, "early_writes", "replay");
  }
  if (head > 0n) {
    database
      .prepare("INSERT INTO __patina_heads (actor_id, head) VALUES (?, ?)")
      .run(actorBytes(actorId), head);
  }
  // Also delete the database ID. The new actor starts a new history, so change stream readers must
  // start over.
  database
    .prepare("DELETE FROM __patina_state WHERE key IN (?, 'own_versions_in_doubt', 'database_id')")
    .run(REQUESTED);
  return actorId;
}

/**
 * Moves the old actor to a new ordinal (its number in `crsql_site_id`). The clock rows stay at
 * ordinal 0 and thereby pass to the new actor.
 */
function giveFormerAnOrdinal(database: Database.Database): bigint {
  const greatest = database
    .prepare<[], bigint>("SELECT max(ordinal) FROM crsql_site_id")
    .pluck()
    .get();
  const ordinal = (greatest ?? 0n) + 1n;
  database.prepare("UPDATE crsql_site_id SET ordinal = ? WHERE ordinal = 0").run(ordinal);
  database.prepare("UPDATE __patina_versions SET actor = ? WHERE actor = 0").run(ordinal);
  return ordinal;
}

/**
 * Renumbers the old actor's versions above `lastCommon` as the new actor's first ones, so that sync fetches
 * the other copy's versions with those numbers. Returns the number of versions.
 */
function takeOverLater(
  database: Database.Database,
  former: { readonly id: Uint8Array; readonly ordinal: bigint; readonly lastCommon: bigint },
): bigint {
  const run = (sql: string): unknown => database.prepare(sql).run(former);
  const head = database
    .prepare<[Uint8Array], bigint>("SELECT head FROM __patina_heads WHERE actor_id = ?")
    .pluck()
    .get(former.id);
  run(
    "UPDATE __patina_versions SET actor = 0, version = max(version - :lastCommon, 0)" +
      " WHERE actor = :ordinal AND (version > :lastCommon OR version = 0)",
  );
  for (const clock of clockTables(database)) {
    run(
      `UPDATE ${quoteName(clock)} SET site_id = :ordinal WHERE site_id = 0` +
        " AND db_version IN (SELECT local FROM __patina_versions WHERE actor = :ordinal)",
    );
  }
  run("UPDATE __patina_heads SET head = min(head, :lastCommon) WHERE actor_id = :id");
  run("DELETE FROM __patina_heads WHERE actor_id = :id AND head = 0");
  createEarlyTables(database);
  const mode = readHistory(database, "early_writes");
  const sent = (readHistory(database, "shared_head") ?? Infinity) - Number(former.lastCommon);
  if (mode === "none" || mode === "tentative") {
    if (sent === Infinity) markEarlierWrites(database);
    // The versions that were sent after the fork become early writes that the other copy has never seen.
    const sql =
      "INSERT INTO __patina_early_versions (local) SELECT local FROM __patina_versions" +
      " WHERE actor = 0 AND version <= ? ON CONFLICT DO UPDATE SET shared_at = NULL";
    database.prepare(sql).run(mode === "none" ? Infinity : sent);
  }
  markCopiedWrites(database);
  if (readHistory(database, "incomplete") === undefined)
    saveCompleteness(database, { cause: "copy" });
  // The other copy's versions may change the sources' objects. Writing those again makes them early writes.
  expireClaims(database);
  writeHistory(database, "former_actor", actorIdFromBytes(former.id));
  return (head ?? 0n) - former.lastCommon;
}

/**
 * Regroups all of this replica's own writes (cr-sqlite's clock rows of ordinal 0) into new versions
 * numbered from 1. Returns the number of versions.
 */
function republish(database: Database.Database, ts: bigint): bigint {
  const record = database.prepare(
    "INSERT INTO __patina_versions (local, actor, version, last_seq, ts) VALUES (?, 0, ?, ?, ?)",
  );
  const clocks = clockTables(database);
  let local = greatestLocal(database, clocks);
  let version = 0n;
  for (const clock of clocks) {
    const name = quoteName(clock);
    const keys = database
      .prepare<[], bigint>(`SELECT DISTINCT key FROM ${name} WHERE site_id = 0 ORDER BY key`)
      .pluck()
      .all();
    const columns = database
      .prepare<[bigint], string>(
        `SELECT col_name FROM ${name} WHERE key = ? AND site_id = 0 ORDER BY col_name <> '-1', seq`,
      )
      .pluck();
    const move = database.prepare(
      `UPDATE ${name} SET db_version = ?, seq = ? WHERE key = ? AND col_name = ?`,
    );
    for (let at = 0; at < keys.length; at += ROWS_PER_VERSION) {
      local += 1n;
      version += 1n;
      let seq = 0n;
      for (const key of keys.slice(at, at + ROWS_PER_VERSION)) {
        for (const column of columns.all(key)) {
          move.run(local, seq, key, column);
          seq += 1n;
        }
      }
      record.run(local, version, seq - 1n, BigInt.asIntN(64, ts));
    }
  }
  return version;
}

function greatestLocal(database: Database.Database, clocks: readonly string[]): bigint {
  const sources = ["SELECT max(local) AS n FROM __patina_versions"];
  for (const clock of clocks) sources.push(`SELECT max(db_version) FROM ${quoteName(clock)}`);
  const greatest = database
    .prepare<[], bigint | null>(`SELECT max(n) FROM (${sources.join(" UNION ALL ")})`)
    .pluck()
    .get();
  return greatest ?? 0n;
}

function generateHigherId(former: ActorId): ActorId {
  let drawn = randomUUID();
  for (let tries = 0; tries < TRIES_MAX && drawn <= former; tries += 1) {
    const other = randomUUID();
    if (other > drawn) drawn = other;
  }
  return drawn;
}

/** Key in `__patina_state` that marks a pending request for a new actor ID. */
const REQUESTED = "renewal_requested";
/**
 * Number of rows per republished version, similar to a bulk write. A version has to fit in memory.
 */
const ROWS_PER_VERSION = 1_000;
/**
 * Maximum attempts to generate a higher actor ID, after which the highest one generated is used.
 * Only about one ID in a million is so high that this happens.
 */
const TRIES_MAX = 1_000_000;
