/**
 * Selects the native libraries that match the code on disk. The name of a library that setup builds contains
 * a hash of its sources. After a checkout has been replaced in place, the effective config therefore names
 * the libraries of the previous build, which the new code may not be able to use.
 */
import { existsSync } from "node:fs";
import { dirname } from "node:path";
import { PatinaError } from "#base/errors.ts";
import {
  builtCrsqlitePath,
  builtHttp3AddonPath,
  builtSocketsAddonPath,
  builtSqlDeadlinePath,
} from "./library-paths.js";

/** The paths of the native libraries in an effective config. */
export interface LibraryPaths {
  readonly extensionPath: string;
  readonly deadlinePath: string;
  readonly addonPath?: string | undefined;
  readonly http3AddonPath?: string | undefined;
}

/**
 * Replaces each library that setup built with the build for the current sources, if that exists. A disabled
 * addon, and a library from the package or the operator, stay as they are.
 */
export function currentLibraries(paths: LibraryPaths, env = process.env): LibraryPaths {
  const select = (path: string, builtPath: (env: NodeJS.ProcessEnv) => string): string => {
    if (!BUILT_NAME.test(path)) return path;
    const built = builtPath(env);
    return dirname(built) === dirname(path) && existsSync(built) ? built : path;
  };
  const { extensionPath, deadlinePath, addonPath, http3AddonPath } = paths;
  return {
    extensionPath: select(extensionPath, builtCrsqlitePath),
    deadlinePath: select(deadlinePath, builtSqlDeadlinePath),
    addonPath: addonPath && select(addonPath, builtSocketsAddonPath),
    http3AddonPath: http3AddonPath && select(http3AddonPath, builtHttp3AddonPath),
  };
}

/**
 * Throws `UPGRADE_REFUSED` if a library was built for other sources and setup has not rebuilt it. An upgrade
 * must then fail, because its new process might serve without an addon.
 */
export function requireCurrentLibraries(paths: LibraryPaths, env = process.env): void {
  const libraries = [
    [paths.extensionPath, builtCrsqlitePath],
    [paths.deadlinePath, builtSqlDeadlinePath],
    [paths.addonPath, builtSocketsAddonPath],
    [paths.http3AddonPath, builtHttp3AddonPath],
  ] as const;
  for (const [path, builtPath] of libraries) {
    if (path === undefined || !BUILT_NAME.test(path)) continue;
    const built = builtPath(env);
    if (dirname(built) !== dirname(path) || existsSync(built)) continue;
    const fix = "use patina upgrade, which rebuilds it";
    throw new PatinaError("UPGRADE_REFUSED", `${path} was built for other sources; ${fix}`);
  }
}

const BUILT_NAME = /-[0-9a-f]{12}\.so$/;
