/**
 * Exports recent changes as sample files, from which `zstd --train` can build a dictionary for
 * `gossip.compression`. Each file holds exactly the bytes that would be compressed.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type Database from "better-sqlite3";
import { actorIdFromBytes } from "../core/wire/actor-id.ts";
import { chunkVersion } from "../core/wire/chunker.ts";
import { changeBytes } from "../core/wire/encoded-changeset.ts";
import { readCrrTables } from "../store/crsqlite/crr-tables.ts";
import { VersionRowReader } from "../store/crsqlite/version-rows.ts";

/**
 * Writes the changes of the latest `versionsMax` versions to `folder`, creating it if necessary,
 * and returns the number of files. The connection must have cr-sqlite loaded. Safe to call while
 * the replica is running.
 */
export function writeChangeSamples(
  database: Database.Database,
  { folder, versionsMax }: { readonly folder: string; readonly versionsMax: number },
): number {
  mkdirSync(folder, { recursive: true });
  let written = 0;
  database.defaultSafeIntegers(true);
  // Read everything from one consistent snapshot.
  database.transaction(() => {
    const rows = new VersionRowReader(database, readCrrTables(database));
    for (const one of database.prepare<[bigint], Version>(LATEST).iterate(BigInt(versionsMax))) {
      const { changes, lastSeq } = rows.read(Number(one.local), one.actor);
      if (changes.length === 0) continue;
      const actorId = actorIdFromBytes(one.site_id);
      const version = Number(one.version);
      const ts = BigInt.asUintN(64, one.ts);
      for (const [at, chunk] of chunkVersion({
        actorId,
        version,
        changes,
        lastSeq,
        ts,
      }).entries()) {
        writeFileSync(join(folder, `${actorId}_${version}_${at}.bin`), changeBytes(chunk));
        written += 1;
      }
    }
  })();
  return written;
}

interface Version {
  readonly local: bigint;
  readonly actor: bigint;
  readonly site_id: Uint8Array;
  readonly version: bigint;
  readonly ts: bigint;
}

const LATEST =
  "SELECT v.local, v.actor, s.site_id, v.version, v.ts FROM __patina_versions v" +
  " JOIN crsql_site_id s ON s.ordinal = v.actor ORDER BY v.local DESC LIMIT ?";
