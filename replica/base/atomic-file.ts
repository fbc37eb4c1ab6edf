/**
 * Replaces files atomically. The new content is written to a temporary file in the same directory,
 * which is then renamed, so a reader sees either the complete old file or the complete new one. If
 * the write fails, the old file stays in place and the temporary file is removed.
 */
import * as fs from "node:fs";
import { chmod, chown, open, rename, rm, stat, type FileHandle } from "node:fs/promises";
import { dirname } from "node:path";
import { copyPermissions, copyPermissionsAsync } from "./file-permissions.ts";

export interface AtomicWriteOptions {
  /**
   * Whether the new file must also survive a power failure. This costs two fsyncs: one for the
   * content and one for the directory entry.
   */
  readonly durable: boolean;
  /** Mode of the new file. By default it inherits the owner and mode of the file it replaces. */
  readonly mode?: number;
  /**
   * Path of the temporary file. The default is `PATH.tmp`, so that the next write reuses a file
   * left by a crash. Writers that can run concurrently must each use a different path.
   */
  readonly temporaryPath?: string;
}

/** Writes the content to an open, readable file. Resolving with `false` cancels the replacement. */
type ContentWriter = (file: FileHandle) => Promise<unknown>;

/** Replaces or creates the file at `path`. Rejects with the file system's error. */
export async function writeAtomically(
  path: string,
  content: string | ContentWriter,
  { durable, mode, temporaryPath = `${path}.tmp` }: AtomicWriteOptions,
): Promise<void> {
  const file = await open(temporaryPath, "w+", mode);
  let isRenamed = false;
  try {
    try {
      if (typeof content === "string") await file.writeFile(content);
      else if ((await content(file)) === false) return;
      if (durable) await file.sync();
    } finally {
      await file.close();
    }
    if (mode === undefined) await copyPermissionsAsync({ stat, chmod, chown }, temporaryPath, path);
    await rename(temporaryPath, path);
    isRenamed = true;
  } finally {
    if (!isRenamed) await rm(temporaryPath, { force: true });
  }
  if (!durable) return;
  await using directory = await open(dirname(path), "r");
  await directory.sync();
}

/** Like `writeAtomically`, but blocks the thread until the file is replaced. */
export function writeAtomicallySync(
  path: string,
  content: string,
  { durable, mode, temporaryPath = `${path}.tmp` }: AtomicWriteOptions,
): void {
  const file = fs.openSync(temporaryPath, "w", mode);
  try {
    try {
      fs.writeFileSync(file, content);
      if (durable) fs.fsyncSync(file);
    } finally {
      fs.closeSync(file);
    }
    if (mode === undefined) copyPermissions(fs, temporaryPath, path);
    fs.renameSync(temporaryPath, path);
  } catch (error) {
    fs.rmSync(temporaryPath, { force: true });
    throw error;
  }
  if (durable) fsyncPath(dirname(path));
}

/** Flushes a file or a directory to the disk. */
export function fsyncPath(path: string): void {
  const file = fs.openSync(path, "r");
  try {
    fs.fsyncSync(file);
  } finally {
    fs.closeSync(file);
  }
}

/** Renames a damaged file to `PATH.damaged` for the operator to inspect, and returns that path. */
export function renameDamaged(path: string): string {
  const damagedPath = `${path}.damaged`;
  fs.renameSync(path, damagedPath);
  return damagedPath;
}
