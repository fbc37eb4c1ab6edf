/**
 * Defines the interface for checkpoint storage, which is either a local directory or a prefix in an
 * S3-compatible bucket, and implements it for directories.
 *
 * A checkpoint appears atomically: a file is renamed into place, and an object becomes visible only
 * once its upload is complete. Names start with a timestamp, so they sort by age.
 */
import * as fs from "node:fs";
import { createReadStream, statSync } from "node:fs";
import { copyFile, mkdir, open, readdir, rename, rm, stat } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { fsyncPath } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import { copyPermissions } from "#base/file-permissions.ts";
import type { Progress } from "#base/progress.ts";
import type { CheckpointsConfig } from "../config.ts";
import type { CheckpointBytes } from "./checkpoint-file.ts";
import { checkpointError } from "./errors.ts";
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
 * Opens a location given as `s3://bucket/prefix`, a directory, or a file in either. A path that is
 * not a directory and does not end in `/` is treated as a file. Throws `USAGE` for any other URL.
 */
export async function openTarget(text: string, config: CheckpointsConfig): Promise<TargetLocation> {
  if (isStoreUrl(text)) {
    const { openS3 } = await import("./s3-target.ts");
    return openS3(text, config);
  }
  const path = resolve(text);
  if (text.endsWith("/") || (await isFolder(path))) {
    return { target: new FolderTarget(path), name: null };
  }
  return { target: new FolderTarget(dirname(path)), name: basename(path) };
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

/** Stores checkpoints in a local directory. */
class FolderTarget implements CheckpointTarget {
  readonly text: string;

  constructor(path: string) {
    this.text = path;
  }

  async list(): Promise<StoredCheckpoint[]> {
    return this.#try(async () => {
      const names = (await readdir(this.text)).filter((name) => NAME.test(name));
      const found = names.map(async (name) =>
        parseName(name, (await stat(join(this.text, name))).size),
      );
      return newestFirst(await Promise.all(found));
    });
  }

  async put(file: string, name: string, progress?: Progress): Promise<void> {
    const path = join(this.text, name);
    const part = `${path}.part-${process.pid}`;
    await this.#try(async () => {
      try {
        await this.#create();
        await this.#sweep();
        progress?.step("storing", (await stat(file)).size, part);
        await copyFile(file, part);
        // Fsync before the rename, or a power failure could leave the name without its data.
        await using copy = await open(part, "r+");
        await copy.sync();
        // Copy the newest checkpoint's permissions, so that its readers, such as other replicas,
        // can also read this one.
        const [newest] = NAME.test(name) ? await this.list() : [];
        if (newest !== undefined) copyPermissions(fs, part, join(this.text, newest.name));
        await rename(part, path);
        // The caller may delete older checkpoints next.
        fsyncPath(this.text);
      } finally {
        await rm(part, { force: true });
      }
    });
  }

  async #create(): Promise<void> {
    if (statSync(this.text, { throwIfNoEntry: false })?.isFile() === true)
      throw new Error(
        `${this.text} is a file, but checkpoints need a directory; move the file away`,
      );
    await mkdir(this.text, { recursive: true });
  }

  /**
   * Deletes partial files left by killed writers. Only old files are deleted, because a recent one
   * may be in use by another host.
   */
  async #sweep(): Promise<void> {
    for (const name of await readdir(this.text)) {
      if (!NAME.test(name.replace(/\.part-\d+$/, "")) || NAME.test(name)) continue;
      const file = join(this.text, name);
      // The writer may rename or delete the file at any moment.
      const changedMs = statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? Infinity;
      if (Date.now() - changedMs > PART_AGE_MS) await rm(file, { force: true });
    }
  }

  async *read(name: string): CheckpointBytes {
    try {
      yield* createReadStream(join(this.text, name), { highWaterMark: CHUNK_BYTES });
    } catch (error) {
      throw this.#error(error);
    }
  }

  async remove(name: string): Promise<void> {
    await this.#try(() => rm(join(this.text, name), { force: true }));
  }

  close(): void {
    // A directory target holds no open resources.
  }

  async #try<Value>(work: () => Promise<Value>): Promise<Value> {
    try {
      return await work();
    } catch (error) {
      throw this.#error(error);
    }
  }

  #error(error: unknown): Error {
    const { code } = error as NodeJS.ErrnoException;
    const kind =
      code === "ENOENT" || code === "ENOTDIR"
        ? "CHECKPOINT_NONE"
        : code === "EACCES" || code === "EPERM"
          ? "CHECKPOINT_DENIED"
          : "CHECKPOINT_STORE";
    return checkpointError(kind, errorText(error), error);
  }
}

async function isFolder(path: string): Promise<boolean> {
  try {
    return (await stat(path)).isDirectory();
  } catch (error) {
    // If the path is inaccessible, the later read reports the error.
    if (error instanceof Error) return false;
    throw error;
  }
}

const SUFFIX = ".db.zst";
const NAME =
  /^checkpoint-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z-(\d{1,5})-[0-9a-f]{8}(-manual)?\.db\.zst$/;
const CHUNK_BYTES = 1024 * 1024;
/** Age at which a partial file is treated as abandoned. No copy takes a day. */
const PART_AGE_MS = 86_400_000;
