/**
 * `patina collect`: moves a cluster to its next generation (cluster ID) and purges old tombstones.
 *
 * One host writes a collection file with `draw`, then every host applies that file with `run`. Both
 * steps are safe to repeat.
 */
import { setTimeout as wait } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import { HOUR_MS } from "#base/text/duration.ts";
import { lastClusterIdAt } from "#replica/database/backup.ts";
import {
  cancelCollection,
  drawHorizon,
  isCollectionRequested,
  readHorizon,
  assertSameGeneration,
  requestCollection,
} from "#replica/database/tombstone-collection.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print, remark } from "../../terminal/output.ts";
import { switchOver } from "../client/switchover.ts";
import { clusterIdTarget, databaseTarget, type GlobalOptions } from "../client/targets.ts";
import { runningOn } from "../run/upgrade.ts";

/** Writes a collection file that lists the tombstones older than `olderThan` hours. */
export function draw(
  file: string,
  options: GlobalOptions & { readonly olderThan: number; readonly generation?: number },
): void {
  const path = databaseTarget(options);
  const from = generationAt(path, options);
  const generation = options.generation ?? (from + 1) % CLUSTER_IDS;
  const before = new Date(Date.now() - options.olderThan * HOUR_MS);
  const { tombstones } = drawHorizon(path, file, { from, generation, before });
  const when = before.toISOString();
  print(
    `${file}: ${tombstones} rows deleted before ${when} will be purged when the cluster leaves` +
      ` generation ${from} (its current cluster ID) with patina collect run`,
  );
}

/**
 * Purges the tombstones listed in `file` and moves this host to the next generation. Throws
 * `STORE_HORIZON` if the file is for a different generation, or `USAGE` if the user does not
 * confirm. Nothing is changed in either case.
 */
export async function run(
  file: string,
  options: GlobalOptions & { readonly yes?: boolean },
): Promise<void> {
  const path = databaseTarget(options);
  const horizon = readHorizon(file);
  const { generation, tombstones } = horizon;
  const present = generationAt(path, options);
  if (present === generation)
    return print(
      `${path}: already at generation ${generation} (its cluster ID), so there is nothing to` +
        " do",
    );
  assertSameGeneration(horizon, present);
  const plan =
    `this moves ${path} to generation ${generation} and purges ${tombstones} deleted rows;` +
    " afterwards it replicates only with hosts of that generation";
  await confirm(plan, options);
  const isLive = runningOn(path, options) !== null;
  try {
    await switchOver(path, options, {
      stage: () => requestCollection(path, file),
      rollBack: () => cancelCollection(path),
    });
  } catch (error) {
    if (generationAt(path, options) !== generation) throw error;
    // The database has already been migrated, which cannot be rolled back.
    remark(
      "the new process exited after migrating the database; the migration succeeded, and the" +
        " previous process continues with the migrated database",
    );
  }
  if (!isLive) return;
  // The new process starts serving before it has opened the database, so wait for the purge.
  for (let waitedMs = 0; isCollectionRequested(path); waitedMs += POLL_INTERVAL_MS) {
    if (waitedMs > OPEN_LIMIT_MS)
      throw new PatinaError(
        "EDGE_SILENT",
        `timed out waiting for the new process to open ${path}; check its log`,
      );
    await wait(POLL_INTERVAL_MS);
  }
  const reached = generationAt(path, options);
  if (reached === generation)
    return print(`${path}: now at generation ${generation} (its new cluster ID)`);
  const text =
    `${path} is still at generation ${reached} because another restart interfered; run the` +
    " command again";
  throw new PatinaError("UPGRADE_ROLLED_BACK", text);
}

function generationAt(path: string, options: GlobalOptions): number {
  return lastClusterIdAt(path) ?? clusterIdTarget(options) ?? 0;
}

const POLL_INTERVAL_MS = 100;
/** Time to wait for the new process to open the database, enough to purge millions of rows. */
const OPEN_LIMIT_MS = 600_000;
const CLUSTER_IDS = 65_536;
