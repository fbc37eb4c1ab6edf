/** Opens the storage that a location names, and implements it for local directories. */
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
import {
  type CheckpointTarget,
  isStoreUrl,
  NAME,
  newestFirst,
  parseName,
  type StoredCheckpoint,
  type TargetLocation,
} from "./checkpoint-target.ts";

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

const CHUNK_BYTES = 1024 * 1024;
/** Age at which a partial file is treated as abandoned. No copy takes a day. */
const PART_AGE_MS = 86_400_000;
