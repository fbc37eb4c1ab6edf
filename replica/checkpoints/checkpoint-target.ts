/**
 * Defines the interface for checkpoint storage, which is either a local directory or a prefix in an
 * S3-compatible bucket.
 *
 * A checkpoint appears atomically: a file is renamed into place, and an object becomes visible only
 * once its upload is complete. Names start with a timestamp, so they sort by age.
 */
import type { Progress } from "#base/progress.ts";
import type { CheckpointBytes } from "./checkpoint-file.ts";
import type { Manifest } from "./manifest.ts";

/** A stored checkpoint, as described by its name and size. */
export interface StoredCheckpoint {
  readonly name: string;
  /** Time at which the checkpoint was taken, in ISO 8601 with one-second precision. */
  readonly taken: string;
  readonly clusterId: number;
  readonly bytes: number;
  /** True if `patina backup` took the checkpoint. The schedule never deletes such a checkpoint. */
  readonly isManual: boolean;
}

/**
 * A storage location for checkpoints. Any method can throw `CHECKPOINT_STORE` or
 * `CHECKPOINT_DENIED`.
 */
export interface CheckpointTarget {
  /** The target's path or URL, for use in messages. */
  readonly text: string;
  /**
   * Lists the checkpoints, newest first. Entries that are not named like a checkpoint are ignored.
   */
  list(): Promise<StoredCheckpoint[]>;
  /** Stores a copy of `file` under `name`. */
  put(file: string, name: string, progress?: Progress): Promise<void>;
  /** Streams the contents of a checkpoint. Throws `CHECKPOINT_NONE` if it does not exist. */
  read(name: string): CheckpointBytes;
  remove(name: string): Promise<void>;
  /** Closes any open connections. */
  close(): void;
}

/**
 * A parsed checkpoint location: the target, and the checkpoint's name if the location specified
 * one.
 */
export interface TargetLocation {
  readonly target: CheckpointTarget;
  readonly name: string | null;
}

/** Returns true if the location is a URL rather than a local path. */
export function isStoreUrl(text: string): boolean {
  return /^[a-z0-9]+:\/\//i.test(text);
}

/** Appends a slash, so that `openTarget` treats the location as a directory even if it does not exist. */
export function asFolder(text: string): string {
  return text.endsWith("/") ? text : `${text}/`;
}

/**
 * Builds a checkpoint's name from its time, cluster ID and actor ID, so that clusters can share a
 * storage location and replicas never pick the same name. The suffix of a manual checkpoint also hides
 * it from the pruning of version 0.3.
 */
export function checkpointName(
  manifest: Pick<Manifest, "taken" | "clusterId" | "actor">,
  isManual: boolean,
): string {
  const time = manifest.taken.slice(0, 19).replaceAll(/[-:]/g, "");
  const actor = (manifest.actor ?? "00000000").slice(0, 8);
  return `checkpoint-${time}Z-${manifest.clusterId}-${actor}${isManual ? "-manual" : ""}${SUFFIX}`;
}

/** Parses a checkpoint's name. Returns null if the name does not have the expected form. */
export function parseName(name: string, bytes: number): StoredCheckpoint | null {
  const found = NAME.exec(name);
  if (found === null) return null;
  const [, year, month, day, hour, minute, second, clusterId, manual] = found;
  const taken = `${year}-${month}-${day}T${hour}:${minute}:${second}Z`;
  return { name, bytes, taken, clusterId: Number(clusterId), isManual: manual !== undefined };
}

/** Drops the null entries and sorts the checkpoints newest first. */
export function newestFirst(found: readonly (StoredCheckpoint | null)[]): StoredCheckpoint[] {
  const all = found.filter((one) => one !== null);
  return all.toSorted((one, other) => (one.name < other.name ? 1 : -1));
}

const SUFFIX = ".db.zst";
/** Matches a checkpoint's name. */
export const NAME =
  /^checkpoint-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z-(\d{1,5})-[0-9a-f]{8}(-manual)?\.db\.zst$/;
