/**
 * Warns about file permissions that are more open or more restrictive than the config implies.
 *
 * Files created under another umask may be world-readable. Another program may depend on that, so
 * Patina prints the command that fixes it instead of changing the permissions.
 */
import { constants, readdirSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { shellWord } from "#base/text/shell-word.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import {
  aboutGlobalReplica,
  globalReplicaConfig,
} from "#proxy/process/replicas/global-replica-config.ts";
import { closedFolderWarning, type DatabaseGroups } from "./database-group.ts";
import { isWorldReadable, modeOf, OTHERS_ENTER } from "./readable-secrets.ts";

/** Returns the permission warnings to print at startup, one per line. */
export function permissionWarnings(
  options: DatabaseGroups & { readonly config: PatinaConfig; readonly stateFolder: string },
): string[] {
  const { config, stateFolder, databaseGroup, globalDatabaseGroup = databaseGroup } = options;
  const global = config.global && globalReplicaConfig(config, stateFolder);
  const closedOf = ({ db }: PatinaConfig, group: number | undefined): string | null =>
    group === undefined ? null : closedFolderWarning(db.path, group);
  const closedGlobal = global === undefined ? null : closedOf(global, globalDatabaseGroup);
  const open = [config, global].flatMap((one) =>
    one === undefined ? [] : openFiles(one, stateFolder),
  );
  const command = `chmod -R o= ${[...new Set(open)].join(" ")}`;
  return [
    open.length === 0
      ? null
      : "some of Patina's files are readable by every user on this host; unless that is" +
        ` intended, run: ${command}`,
    closedOf(config, databaseGroup),
    closedGlobal === null ? null : aboutGlobalReplica(closedGlobal),
  ].filter((warning) => warning !== null);
}

/** Returns a replica's world-readable files and directories as shell words. */
function openFiles(config: PatinaConfig, stateFolder: string): string[] {
  const { path, subscriptions_path } = config.db;
  const folder = dirname(path);
  const name = basename(path);
  // Matches `patina.db-wal` and `patina.db.run`, but not `patina.db2`.
  const isOfDatabase = (other: string): boolean =>
    other.startsWith(name) && /^(?:$|[-.])/.test(other.slice(name.length));
  const isDatabaseOpen = namesIn(folder)
    .filter(isOfDatabase)
    .some((other) => isOpen(join(folder, other)));
  // Use a glob, because the WAL is created after this warning and inherits the database's mode.
  const ofDatabase = isDatabaseOpen ? [shellWord(path), `${shellWord(path)}[-.]*`] : [];
  // An S3 target does not exist as a local path, so `isOpen` filters it out.
  const { target = stateFolder } = config.checkpoints;
  const folders = [stateFolder, subscriptions_path ?? join(folder, "subscriptions"), target]
    // Skip a directory that contains the database, because it may also contain unrelated files.
    .filter((one) => !path.startsWith(join(one, "/")))
    .filter(isOpen);
  return [...ofDatabase, ...folders.map(shellWord)];
}

/** Returns true if the file, or any file in the directory, is world-readable. */
function isOpen(path: string): boolean {
  const mode = modeOf(path) ?? 0;
  if ((mode & constants.S_IFMT) !== constants.S_IFDIR) return isWorldReadable(path);
  return (mode & OTHERS_ENTER) !== 0 && namesIn(path).some((name) => isOpen(join(path, name)));
}

/** Lists a directory. Returns an empty array if it does not exist or cannot be read. */
function namesIn(folder: string): string[] {
  try {
    return readdirSync(folder);
  } catch (error) {
    const { code = "" } = error as NodeJS.ErrnoException;
    if (["ENOENT", "ENOTDIR", "EACCES"].includes(code)) return [];
    throw error;
  }
}
