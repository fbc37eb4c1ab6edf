// @ts-check
/**
 * Paths of the project root, the user's cache directory, the pinned Node and the native libraries.
 * This module only reads small files and has no side effects, so any code can use it, including a
 * test's global setup.
 */
import { existsSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import {
  PINNED_NODE,
  builtCrsqlitePath,
  builtHttp3AddonPath,
  builtSocketsAddonPath,
  builtSqlDeadlinePath,
  cacheFolder,
  platformName,
  rootFolder,
} from "../../proxy/process/library-paths.js";

export {
  ADDON_SOURCES,
  PINNED_NODE,
  SQL_DEADLINE_SOURCES,
  builtCrsqlitePath,
  builtHttp3AddonPath,
  builtSocketsAddonPath,
  builtSqlDeadlinePath,
  cacheFolder,
  homeDirectory,
  http3AddonSources,
  http3LibrariesFolder,
  platformName,
  rootFolder,
} from "../../proxy/process/library-paths.js";

/**
 * Directory in the npm package that contains the prebuilt libraries and cr-sqlite's sources (see
 * scripts/packing/). It does not exist in a checkout.
 */
export const bundledFolder = join(rootFolder, "carried");

/**
 * True in the npm package, where the code is compiled JavaScript and npm has installed the
 * dependencies.
 */
export const isPacked = existsSync(bundledFolder);

/** @typedef {"crsqlite" | "sql-deadline" | "sockets-addon" | "http3-addon"} ExtensionName */

/** Returns the path of a bundled library for this platform. @param {ExtensionName} name */
export function bundledPath(name) {
  return join(bundledFolder, platformName(), name);
}

/**
 * Returns the directory of Node's compile cache (NODE_COMPILE_CACHE), which may not exist.
 * @param {NodeJS.ProcessEnv} [env]
 */
export function compileCacheFolder(env = process.env) {
  return env["NODE_COMPILE_CACHE"] ?? join(cacheFolder(env), "compile-cache");
}

/**
 * Returns the Node binary that runs Patina: the one from this platform's npm package, or else the
 * current one if it is new enough. Returns null if neither is available.
 * @param {string} [root]
 * @returns {string | null}
 */
export function pinnedNodePath(root = rootFolder) {
  const packaged = packageFolder(`node-${platformName()}`, root);
  if (packaged !== null) return join(packaged, "bin", "node");
  return isVersionAtLeast(process.versions.node, PINNED_NODE) ? process.execPath : null;
}

/**
 * Returns an npm package's directory, or null. It searches parent directories as Node does, because
 * npm may hoist the dependencies of an installed Patina.
 * @param {string} name
 * @param {string} [root]
 */
export function packageFolder(name, root = rootFolder) {
  for (let folder = resolve(root); ; folder = dirname(folder)) {
    const candidate = join(folder, "node_modules", name);
    if (existsSync(candidate)) return candidate;
    if (dirname(folder) === folder) return null;
  }
}

/**
 * Returns the absolute path of the cr-sqlite extension, which may not exist. In order of
 * preference, this is PATINA_CRSQLITE (which bin/patina sets for its children), the cached build,
 * or the bundled library.
 * @param {NodeJS.ProcessEnv} [env]
 */
export function crsqlitePath(env = process.env) {
  const given = env["PATINA_CRSQLITE"];
  return given ? resolve(given) : builtOrBundled(builtCrsqlitePath(env), "crsqlite");
}

/**
 * Returns the path of the SQL deadline extension: PATINA_SQL_DEADLINE, the cached build or the
 * bundled library.
 * @param {NodeJS.ProcessEnv} [env]
 */
export function sqlDeadlinePath(env = process.env) {
  const given = env["PATINA_SQL_DEADLINE"];
  return given ? resolve(given) : builtOrBundled(builtSqlDeadlinePath(env), "sql-deadline");
}

/** The value of PATINA_SOCKETS_ADDON or PATINA_HTTP3_ADDON that disables the addon. */
export const ADDON_OFF = "off";

/**
 * Returns the path of the sockets addon: PATINA_SOCKETS_ADDON, the cached build or the bundled
 * library. Returns undefined if the addon is disabled or unavailable.
 * @param {NodeJS.ProcessEnv} [env]
 */
export function socketsAddonPath(env = process.env) {
  const given = env["PATINA_SOCKETS_ADDON"];
  if (given) return given.toLowerCase() === ADDON_OFF ? undefined : resolve(given);
  const path = builtOrBundled(builtSocketsAddonPath(env), "sockets-addon");
  return existsSync(path) ? path : undefined;
}

/**
 * Returns the path of the HTTP/3 addon: PATINA_HTTP3_ADDON, the cached build or the bundled library.
 * Returns undefined if the addon is disabled or unavailable.
 * @param {NodeJS.ProcessEnv} [env]
 */
export function http3AddonPath(env = process.env) {
  const given = env["PATINA_HTTP3_ADDON"];
  if (given) return given.toLowerCase() === ADDON_OFF ? undefined : resolve(given);
  const path = builtOrBundled(builtHttp3AddonPath(env), "http3-addon");
  return existsSync(path) ? path : undefined;
}

/** @param {string} built @param {ExtensionName} name */
function builtOrBundled(built, name) {
  const carried = bundledPath(name);
  return !existsSync(built) && existsSync(carried) ? carried : built;
}

/**
 * Returns true if `version` is at least `least`, comparing major, minor and patch numbers.
 * @param {string} version
 * @param {string} least
 */
export function isVersionAtLeast(version, least) {
  const numbers = (/** @type {string} */ text) => text.split(".").map((part) => parseInt(part, 10));
  const [have, need] = [numbers(version), numbers(least)];
  for (let i = 0; i < 3; i += 1) {
    const difference = (have[i] ?? 0) - (need[i] ?? 0);
    if (difference !== 0) return difference > 0;
  }
  return true;
}
