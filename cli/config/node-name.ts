/**
 * Keeps a host's node name next to its database, so that the default of `replica.node` survives a change
 * of the computer's name. The host would otherwise no longer own the machines that it has published.
 *
 * The name is not stored in the database, because a host that restores another's backup must not get it.
 */
import { existsSync, readFileSync } from "node:fs";
import { hostname } from "node:os";
import { basename, dirname, extname, join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { cloneSuffixOf } from "#replica/store/copied-name.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { effectiveConfigFile, readEffectiveConfig } from "#proxy/process/effective-config.ts";

/**
 * Returns the name that the host last ran with, or null if that is unknown. A clone gets a new name instead
 * of the original's. Throws `CONFIG_INVALID` if the saved name is damaged.
 */
export function savedNodeName(databasePath: string, stateFolder: string): string | null {
  const file = nodeNameFile(databasePath);
  const name = readName(file);
  if (name === null) return nameOfLastRun(databasePath, stateFolder);
  const suffix = cloneSuffixOf(databasePath, name);
  // A cloned VM often has the original's hostname too.
  if (suffix !== null)
    return `${defaultNodeName().slice(0, NAME_CHARACTERS_MAX - suffix.length - 1)}-${suffix}`;
  if (NODE_NAME.test(name)) return name;
  const fix = "write this host's name into it, or set replica.node";
  throw new PatinaError("CONFIG_INVALID", `${file}: does not contain a node name; ${fix}`);
}

/**
 * Saves the configured name, and returns a warning if it has changed. A failure is only a warning too,
 * because startup must work on a full disk.
 */
export function saveNodeName({ db, replica }: PatinaConfig): string[] {
  const file = nodeNameFile(db.path);
  const former = readName(file) ?? "";
  if (former === replica.node) return [];
  const warnings = NODE_NAME.test(former) ? [renameWarning(former, replica.node)] : [];
  try {
    writeAtomicallySync(file, `${replica.node}\n`, { durable: true, mode: 0o644 });
    return warnings;
  } catch (error) {
    const effect = "without replica.node, the name may change with the computer's name";
    return [
      ...warnings,
      `patina: cannot save the node name in ${file}: ${errorText(error)}; ${effect}`,
    ];
  }
}

/** Like `saveNodeName`, but leaves the name to another process that has the database. Startup then fails. */
export async function saveNodeNameAtStartup(config: PatinaConfig): Promise<string[]> {
  const { path } = config.db;
  if (readName(nodeNameFile(path)) === config.replica.node) return [];
  return existsSync(path) && (await isInUse(path)) ? [] : saveNodeName(config);
}

/** Converts the system's hostname to a valid `replica.node`. */
export function defaultNodeName(): string {
  const node = hostname()
    .replaceAll(/[^A-Za-z0-9._-]/g, "-")
    .replace(/^[._-]+/, "")
    .slice(0, NAME_CHARACTERS_MAX);
  return node === "" ? "host" : node;
}

async function isInUse(databasePath: string): Promise<boolean> {
  const { lockStore } = await import("#replica/store/database.ts");
  try {
    lockStore(databasePath).close();
    return false;
  } catch (error) {
    // The edge process reports every other reason why the lock cannot be acquired.
    if (error instanceof PatinaError) return error.code === "STORE_LOCKED";
    throw error;
  }
}

function renameWarning(former: string, node: string): string {
  return (
    `patina: replica.node has changed from ${former} to ${node}, so this host no longer updates or deletes` +
    ` the objects of ${former}. Unless another host still runs as ${former}, take over its apps and hostnames` +
    ` (patina apps take-over --from ${former}, and likewise for hostnames), and remove its machines` +
    ` (patina machines list --node ${former}, then patina machines rm --take-over)`
  );
}

/** The file is not named `patina.db.*`, so that it survives the deletion of a damaged database. */
function nodeNameFile(databasePath: string): string {
  return join(dirname(databasePath), `${basename(databasePath, extname(databasePath))}.node-name`);
}

function readName(file: string): string | null {
  try {
    return readFileSync(file, "utf8").trim();
  } catch (error) {
    // A client command may run as a user who cannot read the data directory.
    if (ABSENT.has((error as NodeJS.ErrnoException).code ?? "")) return null;
    const text = `${file}: cannot be read: ${errorText(error)}`;
    throw new PatinaError("CONFIG_UNREADABLE", text, { cause: error });
  }
}

/** Returns the name in the effective config, which is the only file in which version 0.2 has it. */
function nameOfLastRun(databasePath: string, stateFolder: string): string | null {
  if (!existsSync(databasePath)) return null;
  try {
    const { db, replica } = readEffectiveConfig(effectiveConfigFile(stateFolder)).config;
    // The volume may have been mounted at another path.
    const isSame = basename(db.path) === basename(databasePath);
    return isSame && NODE_NAME.test(replica.node) ? replica.node : null;
  } catch (error) {
    // The file is missing, unreadable or damaged. Startup then looks for the name in the database.
    if (error instanceof Error) return null;
    throw error;
  }
}

/** Maximum length of `replica.node`. */
const NAME_CHARACTERS_MAX = 63;
const NODE_NAME = /^[A-Za-z0-9][\w.-]{0,62}$/;
const ABSENT: ReadonlySet<string> = new Set([
  "ENOENT",
  "ENOTDIR",
  "EACCES",
  "ENAMETOOLONG",
  "ELOOP",
]);
