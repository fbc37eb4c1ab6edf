// @ts-check
/**
 * What a package carries so that most people need no compiler: SQLite's extensions and the addon as built
 * here, and cr-sqlite's sources for whoever has another one. Its npm package cannot be a dependency of
 * an installed Patina: its install script fails on the Node that comes along.
 */
import { copyFileSync, cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, relative, sep } from "node:path";
import { sha256OfFile } from "../setup/stamps.js";
import { ensureCrsqlite } from "../setup/crsqlite.js";
import {
  ADDON_OFF,
  packageFolder,
  pinnedNodePath,
  platformName,
  rootFolder,
} from "../setup/paths.js";
import { SetupError, printFailure } from "../setup/report.js";
import { ensureSocketsAddon } from "../setup/sockets-addon.js";
import { ensureSqlDeadline } from "../setup/sql-deadline.js";

/**
 * Fills the folder.
 * @param {{ target: string, isOptional: boolean }} options
 *   isOptional: leaves out what cannot be built here.
 */
export async function carryExtensions({ target, isOptional }) {
  carrySources(join(target, "crsqlite"));
  copyFileSync(join(rootFolder, "bin", "packing", "NOTICES.txt"), join(target, "NOTICES.txt"));
  const nodePath = pinnedNodePath();
  try {
    if (nodePath === null) throw new SetupError("there is no Node to try SQLite's extensions on.");
    const options = { root: rootFolder, nodePath };
    const folder = join(target, platformName());
    const libraries = {
      crsqlite: await ensureCrsqlite(options),
      "sql-deadline": await ensureSqlDeadline(options),
      "sockets-addon": await ensureSocketsAddon(options),
    };
    mkdirSync(folder);
    for (const [name, library] of Object.entries(libraries)) {
      if (library === ADDON_OFF) continue;
      copyFileSync(library, join(folder, name));
      writeFileSync(join(folder, `${name}.sha256`), `${sha256OfFile(library)}  ${name}\n`);
    }
  } catch (error) {
    if (!isOptional || !(error instanceof SetupError)) throw error;
    printFailure(error);
  }
}

/**
 * The sources that `crsqlite-recipe.js` reads, without SQLite's own: better-sqlite3 has them.
 * @param {string} target
 */
function carrySources(target) {
  const folder = packageFolder("@vlcn.io/crsqlite");
  if (folder === null) {
    throw new SetupError(
      "the npm package @vlcn.io/crsqlite is missing: `npm install --include=dev`.",
    );
  }
  cpSync(folder, target, {
    recursive: true,
    filter: (path) => isSource(relative(folder, path).split(sep).join("/")),
  });
  const manifest = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  const { name, version, license } = manifest;
  writeFileSync(join(target, "package.json"), `${JSON.stringify({ name, version, license })}\n`);
}

/** @param {string} path of a file or folder in cr-sqlite's npm package */
function isSource(path) {
  if (NOT_NEEDED.test(path)) return false;
  return !path.startsWith("rs/") || !/\.\w+$/.test(path) || /\.(?:rs|toml|lock)$/.test(path);
}

/** SQLite itself, tests, and what upstream builds and installs with; the generated bindings stay. */
const NOT_NEEDED = new RegExp(
  [
    "^(?:nodejs-|Makefile$|README|src/(?:sqlite$|fuzzer|tests\\.c))",
    "^rs/(?:integration_check|bundle/target)$",
    "\\.test\\.c$|/deps$|/sqlite_web$",
    "/build/(?!sqlite3_capi)[^/]+$",
  ].join("|"),
);
