/**
 * Entry point of the child process that takes a checkpoint for a running replica, or restores one
 * for a new replica.
 *
 * It is a separate process with a low priority, so that its memory use and crashes do not affect
 * the edge.
 */
import { getPriority, setPriority } from "node:os";
import { PatinaError } from "#base/errors.ts";
import type { CheckpointsConfig } from "../config.ts";
import { storedClusterId } from "../database/backup.ts";
import { enableCorrosionDialect } from "../database/sql-dialect.ts";
import { asFolder } from "./checkpoint-target.ts";
import {
  chooseCheckpoint,
  openTarget,
  locationText,
  assertSameCluster,
  restoreCheckpoint,
  takeCheckpoint,
  type StoredCheckpoint,
} from "./checkpoints.ts";
import { serveChildJob } from "./child-job.ts";
import { isDue, scheduledOf, superfluous } from "./schedule.ts";

export type CheckpointJob = {
  readonly path: string;
  readonly deadlinePath: string;
  readonly target: string;
  /** Cluster ID from the config. A cluster ID stored in the database takes precedence. */
  readonly clusterId: number;
  readonly config: CheckpointsConfig;
} & (
  | {
      /**
       * Takes a checkpoint (backup) if the newest one is old enough, and deletes all but the newest
       * `keep`.
       */
      readonly kind: "keep";
    }
  | { /** Creates the missing database from the newest checkpoint. */ readonly kind: "boot" }
);

export type CheckpointJobResult =
  | {
      readonly kind: "kept";
      /** The newest checkpoint in the target after the job. */
      readonly newest: StoredCheckpoint;
      /** True if this job took that checkpoint. */
      readonly isNew: boolean;
      readonly removed: number;
    }
  | { readonly kind: "booted"; readonly from: string; readonly taken: string };

serveChildJob(async (job: CheckpointJob) => {
  // A restore keeps normal priority, because the replica cannot start until it finishes.
  if (job.kind === "keep") setPriority(Math.max(getPriority(), BACKGROUND));
  enableCorrosionDialect(job.deadlinePath);
  return await (job.kind === "keep" ? keep(job) : boot(job));
});

async function keep(job: CheckpointJob): Promise<CheckpointJobResult> {
  const { path: source, config } = job;
  const clusterId = storedClusterId(source) ?? job.clusterId;
  const folder = asFolder(job.target);
  const { target } = await openTarget(folder, config);
  const list = async (): Promise<StoredCheckpoint[]> =>
    scheduledOf(await target.list(), { clusterId, nowMs: Date.now(), ...config });
  try {
    const [newest] = await list().catch((error: unknown) => {
      // The first checkpoint creates the directory.
      if (error instanceof PatinaError && error.code === "CHECKPOINT_NONE") return [];
      throw error;
    });
    if (newest !== undefined && !isDue(newest, { nowMs: Date.now(), ...config })) {
      return { kind: "kept", newest, isNew: false, removed: 0 };
    }
    await takeCheckpoint({ source, target: folder, clusterId, config });
    const all = await list();
    const surplus = superfluous(all, config.keep);
    for (const { name } of surplus) await target.remove(name);
    const [taken] = all;
    if (taken === undefined)
      throw new Error(`the new checkpoint is missing from the listing of ${target.text}`);
    return { kind: "kept", newest: taken, isNew: true, removed: surplus.length };
  } finally {
    target.close();
  }
}

/** `missing` is the name of a checkpoint that the previous attempt chose, but could not find. */
async function boot(job: CheckpointJob, missing = ""): Promise<CheckpointJobResult> {
  const { path, config, clusterId } = job;
  const place = await openTarget(job.target, config);
  let name = missing;
  try {
    name = await chooseCheckpoint(place, clusterId);
    const from = locationText(place.target, name);
    let taken = "";
    await restoreCheckpoint({
      place: { target: place.target, name },
      target: path,
      identity: { kind: "new" },
      accept: (manifest) => {
        assertSameCluster({ text: from, manifest }, clusterId);
        ({ taken } = manifest);
      },
    });
    return { kind: "booted", from, taken };
  } catch (error) {
    // Another host may have replaced the checkpoint between the listing and the download.
    const isDeleted = error instanceof PatinaError && error.code === "CHECKPOINT_NONE";
    if (!isDeleted || name === missing) throw error;
    return await boot(job, name);
  } finally {
    place.target.close();
  }
}

/** Nice value for taking a checkpoint, so that it yields to other work on the host. */
const BACKGROUND = 15;
