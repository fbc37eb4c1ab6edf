/** Names and identifies the files that `staged-database.ts` swaps, without loading the store. */
import { statSync } from "node:fs";

/** Returns the path at which a replacement for the database at `path` is staged. */
export function stagedPath(path: string): string {
  return `${path}.next`;
}

/** Returns the path at which the replaced database is retained. */
export function replacedPath(path: string): string {
  return `${path}.before`;
}

/**
 * Returns the inode of the database file at `path`, which changes when the file is replaced.
 * Returns null if there is no file.
 */
export function databaseFileId(path: string): bigint | null {
  return statSync(path, { bigint: true, throwIfNoEntry: false })?.ino ?? null;
}
