/**
 * Stages a replacement database next to the active one and swaps it in the next time the store
 * opens. This lets a restore or rebuild replace a running replica's database without ever leaving
 * it with none.
 *
 * A database staged for a running replica is tied to one upgrade, whose ID is stored next to it. A
 * process started for any other reason ignores it, so a rejected or aborted operation never takes
 * effect later. If the new process fails to start serving, the old process puts its own database
 * back.
 *
 * The replaced database is retained as `<path>.before` until the next swap. A crash during the swap
 * is safe, because the staged file is moved last, and the next startup resumes the swap as long as
 * that file exists.
 */
import * as fs from "node:fs";
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { fsyncPath } from "#base/atomic-file.ts";
import { copyPermissions } from "#base/file-permissions.ts";
import { storeError, toFileError } from "../store/errors.ts";
import type { ActorId } from "../types.ts";
import { databaseFileId, replacedPath, stagedPath } from "./database-files.ts";
import { lockStore, storedActor } from "../store/database.ts";

/** Returns the temporary path at which this process builds a database before staging it. */
export function stagedPartPath(path: string): string {
  return `${partsOf(stagedPath(path))}${process.pid}`;
}

/**
 * Prepares to stage a database for the upgrade `upgradeId`, or for the next startup of any kind if
 * it is null. Removes the leftovers of an aborted attempt. Throws `STORE_LOCKED` if another attempt
 * is in progress.
 */
export function beginStage(path: string, upgradeId: string | null): void {
  clearStage(path);
  if (upgradeId === null) return;
  try {
    writeFileSync(upgradeIdPath(path), upgradeId);
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_FULL");
  }
}

/** Deletes the staged database. Throws `STORE_LOCKED` while it is being created or swapped in. */
export function clearStage(path: string): void {
  const staged = stagedPath(path);
  const lock = lockStore(staged);
  try {
    clearParts(staged);
    for (const suffix of ["", ...SIDECAR_SUFFIXES]) rmSync(`${staged}${suffix}`, { force: true });
    rmSync(upgradeIdPath(path), { force: true });
  } finally {
    lock.close();
  }
  rmSync(`${staged}.lock`, { force: true });
}

/**
 * Deletes the temporary files of aborted restores to `target`. The caller must hold the lock on
 * `target`.
 */
export function clearParts(target: string): void {
  const folder = dirname(target);
  for (const name of readdirSync(folder)) {
    const file = join(folder, name);
    if (file.startsWith(partsOf(target))) rmSync(file, { force: true });
  }
}

/** Returns the path prefix of the temporary files for a restore to `target`. */
export function partsOf(target: string): string {
  return `${target}.restore-`;
}

/**
 * Returns true if the staged database is meant for the process that the upgrade `upgradeId`
 * started.
 */
export function isStagedFor(path: string, upgradeId: string | undefined): boolean {
  return (
    !existsSync(upgradeIdPath(path)) || readFileSync(upgradeIdPath(path), "utf8") === upgradeId
  );
}

/**
 * Swaps in the staged database if there is one for this process, and returns true if it did. Call
 * this before opening the store. Throws `STORE_LOCKED` if another process has the database open, or
 * `STORE_FULL` if a file cannot be moved.
 */
export function activateStaged(path: string, upgradeId: string | undefined): boolean {
  const staged = stagedPath(path);
  if (!existsSync(staged)) return false;
  // If the active database has already been moved away, an interrupted swap must be finished
  // regardless of the upgrade ID.
  if (existsSync(path) && !isStagedFor(path, upgradeId)) return false;
  const locks = [lockStore(path), lockStore(staged)];
  try {
    if (!existsSync(staged)) return false;
    if (existsSync(`${staged}-wal`)) {
      const message = `${staged} was not closed cleanly; delete it and stage it again`;
      throw storeError("STORE_CORRUPT", message);
    }
    swapInStaged(path);
    return true;
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_FULL");
  } finally {
    for (const lock of locks) lock.close();
    rmSync(`${staged}.lock`, { force: true });
  }
}

/** Makes the staged database the active one, and retains the old one. The caller must hold the lock. */
export function swapInStaged(path: string): void {
  const staged = stagedPath(path);
  for (const suffix of [".run", ""]) {
    if (existsSync(`${staged}${suffix}`))
      copyPermissions(fs, `${staged}${suffix}`, `${path}${suffix}`);
  }
  // Move the main file last, because its absence signals that this step is complete.
  for (const suffix of existsSync(path) ? [...SIDECAR_SUFFIXES, ""] : []) {
    const file = `${path}${suffix}`;
    const renamed = `${replacedPath(path)}${suffix}`;
    if (existsSync(file)) renameSync(file, renamed);
    else rmSync(renamed, { force: true });
  }
  moveDatabase(staged, path);
  rmSync(upgradeIdPath(path), { force: true });
}

/**
 * Moves the closed database `source` to `target` atomically, and flushes the move to the disk. Any database
 * at `target` is overwritten. Its run marker stays, unless `source` has one.
 */
export function moveDatabase(source: string, target: string): void {
  const moveSidecar = (suffix: string): void => {
    if (existsSync(`${source}${suffix}`)) renameSync(`${source}${suffix}`, `${target}${suffix}`);
  };
  copyPermissions(fs, source, target);
  fsyncPath(source);
  // SQLite would apply the old WAL to the new file.
  for (const file of [`${target}-wal`, `${target}-shm`, `${source}-shm`])
    rmSync(file, { force: true });
  moveSidecar(".run");
  renameSync(source, target);
  moveSidecar("-wal");
  fsyncPath(dirname(target));
}

/**
 * Restores this process's previous database, identified by `fileId`, if another process replaced it
 * and has since exited. Returns true if it did. Call this before opening the store. Throws the same
 * errors as `activateStaged`.
 */
export function restorePrevious(path: string, fileId: bigint | null): boolean {
  const renamed = replacedPath(path);
  if (fileId === null || databaseFileId(renamed) !== fileId) return false;
  const lock = lockStore(path);
  try {
    const isSure = belongsToOtherActor(path, storedActor(renamed));
    rmSync(`${path}.run`, { force: true });
    // The other process may have published versions under the same actor ID. Deleting the `.run`
    // file, which records a clean close, makes the next startup recover those versions from peers.
    if (!isSure) rmSync(`${renamed}.run`, { force: true });
    moveDatabase(renamed, path);
    return true;
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_FULL");
  } finally {
    lock.close();
  }
}

/**
 * Deletes the stored subscriptions, whose change IDs refer to the replaced database. Clients must
 * subscribe again.
 */
export function dropSubscriptions(folder: string): void {
  if (!existsSync(folder)) return;
  for (const path of readdirSync(folder, { recursive: true, encoding: "utf8" })) {
    const isOne = /^[0-9a-f]{32}$/.test(basename(path));
    if (isOne) rmSync(join(folder, path), { recursive: true, force: true });
  }
}

function belongsToOtherActor(path: string, actorId: ActorId | null): boolean {
  try {
    return existsSync(path) && storedActor(path) !== actorId;
  } catch {
    // The file may be corrupt, which could be why the other process failed to start.
    return false;
  }
}

/** Returns the path of the file that holds the upgrade ID of the staged database. */
function upgradeIdPath(path: string): string {
  return `${stagedPath(path)}.for`;
}

/**
 * Suffixes of the files that accompany a database. `.run` is the run marker, which distinguishes a
 * cleanly closed database from a copy.
 */
const SIDECAR_SUFFIXES = ["-wal", "-shm", ".run"];
