// @ts-check
/**
 * Bundles prebuilt SQLite extensions and the native addons into the package, so that most users
 * need no compiler. cr-sqlite's sources are bundled too, for other platforms. Its npm package
 * cannot be a runtime dependency, because its install script fails on the pinned Node version.
 */
import { copyFileSync, cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, relative, sep } from "node:path";
import { runCommand } from "../setup/command.js";
import { sha256OfFile } from "../setup/stamps.js";
import { ensureCrsqlite } from "../setup/crsqlite.js";
import { ensureHttp3Addon } from "../setup/http3-addon.js";
import { HTTP3_SOURCES, archiveName, ensureArchive } from "../setup/http3-sources.js";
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
 * Copies the libraries, sources and licence notices to `target`.
 * @param {{ target: string, isOptional: boolean }} options With `isOptional`, a failed build is
 * reported and skipped.
 */
export async function bundleExtensions({ target, isOptional }) {
  copySources(join(target, "crsqlite"));
  await compress(target, "crsqlite");
  copyFileSync(join(rootFolder, "scripts", "packing", "NOTICES.txt"), join(target, "NOTICES.txt"));
  try {
    const libraries = await bundleLibraries(target);
    if (libraries["http3-addon"] !== ADDON_OFF) await bundleHttp3Sources(join(target, "http3"));
  } catch (error) {
    if (!isOptional || !(error instanceof SetupError)) throw error;
    printFailure(error);
  }
}

/**
 * Builds and tests this platform's libraries if necessary, and copies them to a subdirectory of
 * `target`. Returns their original paths. Throws SetupError.
 * @param {string} target
 */
export async function bundleLibraries(target) {
  const nodePath = pinnedNodePath();
  if (nodePath === null) {
    throw new SetupError(
      "the pinned Node is not installed, so SQLite's extensions cannot be tested.",
    );
  }
  const options = { root: rootFolder, nodePath };
  const folder = join(target, platformName());
  const libraries = {
    crsqlite: await ensureCrsqlite(options),
    "sql-deadline": await ensureSqlDeadline(options),
    "sockets-addon": await ensureSocketsAddon(options),
    "http3-addon": await ensureHttp3Addon(options),
  };
  mkdirSync(folder);
  for (const [name, library] of Object.entries(libraries)) {
    if (library === ADDON_OFF) continue;
    const copy = join(folder, name);
    copyFileSync(library, copy);
    await stripSymbols(copy);
    writeFileSync(`${copy}.sha256`, `${sha256OfFile(copy)}  ${name}\n`);
  }
  return libraries;
}

/**
 * Removes a library's symbol table. The tables use about 100 kB for each architecture.
 * The build in the cache keeps its symbols for profilers and debuggers.
 * @param {string} library
 */
async function stripSymbols(library) {
  const { isOk, output } = await runCommand("strip", [library]);
  if (!isOk) throw new SetupError(`strip failed for ${library} (output above).`, { output });
}

/** Copies the archives of ngtcp2 and nghttp3, for other platforms. @param {string} target */
async function bundleHttp3Sources(target) {
  mkdirSync(target);
  for (const source of HTTP3_SOURCES) {
    copyFileSync(await ensureArchive(source), join(target, archiveName(source)));
  }
}

/**
 * Copies the sources that `crsqlite-recipe.js` needs. SQLite's own are omitted, because
 * better-sqlite3 includes them.
 * @param {string} target
 */
function copySources(target) {
  const folder = packageFolder("@vlcn.io/crsqlite");
  if (folder === null) {
    throw new SetupError(
      "the npm package @vlcn.io/crsqlite is missing. Run `npm install --include=dev`.",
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

/**
 * Replaces a directory with `<name>.tar.gz`, which saves 600 kB for cr-sqlite's sources.
 * @param {string} cwd The directory's parent.
 * @param {string} name
 */
async function compress(cwd, name) {
  const { isOk, output } = await runCommand("tar", ["-czf", `${name}.tar.gz`, name], { cwd });
  if (!isOk) throw new SetupError(`tar failed to archive ${name} (output above).`, { output });
  rmSync(join(cwd, name), { recursive: true });
}

/** @param {string} path A file or directory in cr-sqlite's npm package. */
function isSource(path) {
  if (NOT_NEEDED.test(path)) return false;
  return !path.startsWith("rs/") || !/\.\w+$/.test(path) || /\.(?:rs|toml|lock)$/.test(path);
}

/**
 * Matches SQLite itself, tests, and upstream's build and install scripts, but not the generated
 * bindings.
 */
const NOT_NEEDED = new RegExp(
  [
    "^(?:nodejs-|Makefile$|README|src/(?:sqlite$|fuzzer|tests\\.c))",
    "^rs/(?:integration_check|bundle/target)$",
    "\\.test\\.c$|/deps$|/sqlite_web$",
    "/build/(?!sqlite3_capi)[^/]+$",
  ].join("|"),
);
