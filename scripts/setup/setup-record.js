// @ts-check
/**
 * Records the result of setup for an installed package, so that later commands need not load and repeat setup.
 * The record is valid while the package and every file that setup has tested are unchanged.
 */
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { cacheFolder, isPacked, rootFolder } from "./paths.js";

/**
 * @typedef {object} SetupResult The paths of the pinned Node and the native libraries.
 * @property {string} nodePath
 * @property {string} crsqlite
 * @property {string} sqlDeadline
 * @property {string} socketsAddon
 * @property {string} http3Addon
 */

/** Returns the recorded result, or null if setup must run. @returns {SetupResult | null} */
export function readSetupRecord() {
  const file = setupRecordFile();
  if (file === null) return null;
  try {
    const text = readFileSync(file, "utf8");
    const { result, tested } = JSON.parse(text);
    return text === describeSetup(result, tested) ? result : null;
  } catch {
    // The record or one of its files is missing or damaged, which setup repairs.
    return null;
  }
}

/** Returns null if setup must always run: in a checkout, and if a variable selects a native library. */
export function setupRecordFile() {
  if (!isPacked || VARIABLES.some((name) => process.env[name])) return null;
  return join(cacheFolder(), `setup-${statSync(MANIFEST).ino}.json`);
}

/**
 * Returns the text of a record. Throws if a file does not exist, as for an addon that is off.
 * @param {SetupResult} result
 * @param {readonly string[]} tested The files that setup has tested, apart from those in `result`.
 */
export function describeSetup(result, tested) {
  const stamps = [MANIFEST, ...Object.values(result), ...tested].map((path) => {
    // A new hard link, as from a package manager's store, changes only `ctime`.
    const { size, mtimeMs, birthtimeMs } = statSync(path);
    return [path, size, mtimeMs, birthtimeMs];
  });
  return JSON.stringify({ result, tested, stamps, node: process.versions.node });
}

const MANIFEST = join(rootFolder, "package.json");
const VARIABLES = [
  "PATINA_CRSQLITE",
  "PATINA_SQL_DEADLINE",
  "PATINA_SOCKETS_ADDON",
  "PATINA_HTTP3_ADDON",
];
