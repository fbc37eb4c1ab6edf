/**
 * Takes and restores checkpoints: compressed copies of a database, stored in a directory or in S3,
 * from which a replica can start.
 *
 * A checkpoint is taken while the replica is running. The database is copied in one read
 * transaction, stripped of the replica's identity, compressed together with a manifest, and only
 * then sent to the target. Temporary files are created next to the database, where there is likely
 * to be enough space, and are always removed.
 */
import { existsSync, mkdirSync } from "node:fs";
import { rm, readdir, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import type { Progress } from "#base/progress.ts";
import { probeProcess } from "#base/system-facts.ts";
import type { CheckpointsConfig } from "../config.ts";
import {
  copyWithoutIdentity,
  noDatabase,
  restoreDatabase,
  type RestoreIdentity,
} from "../database/backup.ts";
import type { ActorId } from "../types.ts";
import { adminError } from "../admin/errors.ts";
import { packCheckpoint, readManifest, unpackCheckpoint } from "./checkpoint-file.ts";
import {
  checkpointName,
  isStoreUrl,
  type CheckpointTarget,
  type StoredCheckpoint,
  type TargetLocation,
} from "./checkpoint-target.ts";
import { openTarget } from "./open-target.ts";
import { checkpointError } from "./errors.ts";
import type { Manifest } from "./manifest.ts";

/** A checkpoint that was taken or is about to be restored. */
interface NamedCheckpoint {
  /** The checkpoint's full path or URL. */
  readonly text: string;
  readonly name: string;
  readonly manifest: Manifest;
}

/**
 * Takes a checkpoint of the database at `source` and stores it at `target`, which is a directory, a
 * new file, or `s3://bucket/prefix`. `clusterId` is used if the database has no stored cluster ID.
 * Throws `BACKUP_SOURCE`, `BACKUP_TARGET`, `CHECKPOINT_STORE` or `CHECKPOINT_DENIED`, in which case
 * no checkpoint was added.
 */
export async function takeCheckpoint(options: {
  readonly source: string;
  readonly target: string;
  readonly clusterId: number;
  readonly config: CheckpointsConfig;
  /** Exempts the checkpoint from pruning. Default: false. */
  readonly isManual?: boolean;
  readonly progress?: Progress;
}): Promise<NamedCheckpoint & { readonly bytes: number }> {
  const { source, clusterId, config, isManual = false, progress } = options;
  if (!existsSync(source)) throw noDatabase(source);
  const { target, name: asked } = await openTarget(options.target, config);
  const scratch = `${source}.checkpoint-${process.pid}`;
  const copy = scratch;
  const packed = `${scratch}.zst`;
  try {
    await sweepScratch(source);
    if (asked !== null && existsSync(join(target.text, asked))) {
      throw adminError("BACKUP_TARGET", `${join(target.text, asked)} already exists`);
    }
    const taken = new Date().toISOString();
    const owner = copyWithoutIdentity({ source, target: copy, progress });
    const facts = { ...owner, clusterId: owner.clusterId ?? clusterId, taken };
    const manifest = await packCheckpoint({ database: copy, target: packed, facts, progress });
    const name = asked ?? checkpointName(manifest, isManual);
    const { size } = await stat(packed);
    await target.put(packed, name, progress);
    return { text: locationText(target, name), name, manifest, bytes: size };
  } finally {
    target.close();
    await rm(copy, { force: true });
    await rm(packed, { force: true });
  }
}

/**
 * Replaces the database at `target` with a checkpoint. `accept` is called with the manifest first
 * and can throw to reject it. Throws the errors of `restoreDatabase`, or `CHECKPOINT_NONE`,
 * `CHECKPOINT_DAMAGED`, `CHECKPOINT_FORMAT`, `CHECKPOINT_STORE` or `CHECKPOINT_DENIED`. The
 * database is unchanged after a failure.
 */
export async function restoreCheckpoint(options: {
  readonly place: TargetLocation & { readonly name: string };
  readonly target: string;
  readonly identity: RestoreIdentity;
  readonly accept: (manifest: Manifest) => void;
  /**
   * Path of the database that the restored file will eventually replace, if that is not `target`.
   * See `restoreDatabase`.
   */
  readonly insteadOf?: string;
  readonly progress?: Progress;
}): Promise<ActorId> {
  const { place, target, identity, accept, insteadOf = target, progress } = options;
  mkdirSync(dirname(target), { recursive: true });
  await sweepScratch(target);
  const { target: from, name } = place;
  return restoreDatabase({
    source: {
      kind: "checkpoint",
      unpack: async (file) => {
        const bytes = from.read(name);
        const text = locationText(from, name);
        await unpackCheckpoint({ bytes, name: text, target: file, accept, progress });
      },
    },
    target,
    identity,
    insteadOf,
    progress,
  });
}

/**
 * Reads an entire checkpoint and verifies all its checksums. Throws the same errors as
 * `restoreCheckpoint`.
 */
export function verifyCheckpoint(
  target: CheckpointTarget,
  name: string,
  progress?: Progress,
): Promise<Manifest> {
  const bytes = target.read(name);
  return unpackCheckpoint({ bytes, name: locationText(target, name), target: null, progress });
}

/** Reads only the manifest of a checkpoint. */
export function manifestOf(target: CheckpointTarget, name: string): Promise<Manifest> {
  return readManifest(target.read(name), locationText(target, name));
}

/**
 * Returns the name of the specified checkpoint, or else the name of the newest one for `clusterId`,
 * where null matches any cluster. A checkpoint with a future date was taken before the clock was set back,
 * so it is chosen only if there is no other. Throws `CHECKPOINT_NONE` if there is none.
 */
export async function chooseCheckpoint(
  { target, name }: TargetLocation,
  clusterId: number | null,
): Promise<string> {
  if (name !== null) return name;
  const all = await target.list();
  const own = all.filter((kept) => clusterId === null || kept.clusterId === clusterId);
  const newest = own.find(({ taken }) => Date.parse(taken) <= Date.now() + SKEW_MS) ?? own[0];
  if (newest !== undefined) return newest.name;
  const whose = clusterId === null ? "" : ` for cluster ${clusterId}`;
  throw checkpointError("CHECKPOINT_NONE", `there is no checkpoint${whose} in ${target.text}`);
}

/** Throws `CHECKPOINT_CLUSTER` if the checkpoint belongs to a different cluster. */
export function assertSameCluster(
  checkpoint: { readonly text: string; readonly manifest: Pick<Manifest, "clusterId"> },
  clusterId: number,
): void {
  const { text, manifest } = checkpoint;
  if (manifest.clusterId === clusterId) return;
  throw checkpointError(
    "CHECKPOINT_CLUSTER",
    `${text} belongs to cluster ${manifest.clusterId}, but this replica is in cluster` +
      ` ${clusterId} (gossip.cluster_id); pass --other-cluster to restore it anyway`,
  );
}

/** Returns the full path or URL of a checkpoint in a target. */
export function locationText(target: CheckpointTarget, name: string): string {
  return target.text.endsWith("/") ? `${target.text}${name}` : join(target.text, name);
}

/** Deletes the temporary files that killed processes left next to `database`. */
export async function sweepScratch(database: string): Promise<void> {
  const folder = dirname(database);
  for (const name of await readdir(folder)) {
    if (!name.startsWith(`${basename(database)}.`)) continue;
    const found = /^\.(?:checkpoint|restore|part)-(\d+)/.exec(
      name.slice(basename(database).length),
    );
    if (found === null || probeProcess(Number(found[1])) !== "absent") continue;
    await rm(join(folder, name), { force: true });
  }
}

/** Tolerated difference between the clocks of the hosts that take and restore a checkpoint. */
const SKEW_MS = 600_000;

export type { CheckpointTarget, StoredCheckpoint, TargetLocation };
export { isStoreUrl, openTarget };
