// @ts-check
/** Manages Node's compile cache for an installed package. */
import { existsSync, lstatSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { enableCompileCache } from "node:module";
import { join } from "node:path";
import { cacheFolder, isPacked, rootFolder } from "./paths.js";

/**
 * Enables the cache for this process, its threads and its children, because the archive starts without the
 * launcher. It is outside the package, which may be read-only. Node continues without a cache if the
 * directory cannot be written.
 */
export function enablePackageCache() {
  if (!isPacked) return;
  const { env } = process;
  const directory = join(cacheFolder(), "compile-cache");
  if (env["NODE_COMPILE_CACHE"] === undefined) {
    env["NODE_COMPILE_CACHE"] = directory;
    enableCompileCache();
  }
  // A directory that the operator chose may contain other programs' files.
  if (env["NODE_COMPILE_CACHE"] === directory) pruneCompileCache({ directory, root: rootFolder });
}

/**
 * Deletes old entries when the installation in `root` first uses the cache. Node keys entries by path and
 * never deletes any, so each upgrade would add a set. It recreates those that are still needed.
 * @param {{ directory: string, root: string }} options
 */
export function pruneCompileCache({ directory, root }) {
  try {
    const { ino, ctimeMs } = statSync(join(root, "package.json"));
    const stamp = join(directory, `pruned-${ino}-${Math.trunc(ctimeMs)}.stamp`);
    if (existsSync(stamp)) return;
    writeFileSync(stamp, "", { flag: "wx" });
    // Node has a directory for each of its versions and sets of flags.
    for (const entry of readdirSync(directory, { withFileTypes: true })) {
      if (entry.isDirectory()) deleteOldFiles(join(directory, entry.name));
    }
  } catch {
    // The cache is missing or read-only, and the command works without it.
  }
}

/** @param {string} directory */
function deleteOldFiles(directory) {
  for (const name of readdirSync(directory)) {
    const path = join(directory, name);
    const stats = lstatSync(path, { throwIfNoEntry: false });
    if (stats?.isFile() && Date.now() - stats.mtimeMs > KEPT_MS) rmSync(path, { force: true });
  }
}

/** Installations that are used side by side, as during an upgrade, keep each other's recent entries. */
const KEPT_MS = 7 * 24 * 60 * 60 * 1000;
