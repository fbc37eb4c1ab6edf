// @ts-check
/**
 * Compiles the package's JavaScript, keeping the layout of the TypeScript sources, and the type
 * declarations for `import "patina"`. Only files reachable from the entry points are included,
 * which excludes tests and tools.
 *
 * The compiler rewrites relative imports, but not file names in strings, such as those of worker
 * threads and child programs. This script follows every string that names a project file and
 * changes its extension to `.js`.
 */
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join, posix } from "node:path";
import { pathToFileURL } from "node:url";
import { runCommand } from "../setup/command.js";
import { pinnedNodePath, rootFolder } from "../setup/paths.js";
import { SetupError } from "../setup/report.js";

/** The package's entry points: the library and the command. */
const LIBRARY = "bin/library/library.js";
const COMMAND = "bin/setup/launch.js";

const OPENAPI_GENERATOR = "proxy/control/openapi/openapi-document.js";

/** Files and directories that are copied unchanged. */
const ASSETS = [
  "bin/setup/sql-deadline.c",
  "bin/setup/statement-journal.c",
  "bin/setup/quoted-strings.c",
  "proxy/sockets/native",
  "proxy/http3/native",
  "proxy/control/dashboard/web/assets",
  "replica/base/native",
  "replica/driver/quic/native",
  "replica/schema",
];

/**
 * @typedef {object} Place Maps a JavaScript path, relative to the root, to its source and
 * destination.
 * @property {(path: string) => string} source Returns the file to read, which may not exist.
 * @property {(path: string) => string} target Returns the file to write.
 */

/**
 * Writes the compiled code to `target`, which becomes its root directory.
 * @param {string} target
 */
export async function buildCode(target) {
  const compiled = join(target, "compiled");
  await compile("tsconfig.package.json", compiled);
  copyReached([COMMAND, LIBRARY], {
    source: (path) => {
      const built = join(compiled, path);
      return existsSync(built) ? built : join(rootFolder, path);
    },
    target: (path) => join(target, path),
  });
  await compile("tsconfig.types.json", compiled);
  const typesOf = (/** @type {string} */ path) => path.replace(/\.js$/, ".d.ts");
  copyReached([LIBRARY], {
    source: (path) => join(compiled, typesOf(path)),
    target: (path) => join(target, "types", typesOf(path)),
  });
  rmSync(compiled, { recursive: true });
  const reindent = join(rootFolder, "bin", "packing", "reindent.js");
  await runOnPinnedNode([reindent, target], "the compiled code could not be formatted.");
  for (const path of ASSETS)
    cpSync(join(rootFolder, path), join(target, path), { recursive: true });
  writeManifest(target);
  await writeJson(join(target, "config.schema.json"), [
    join(target, "bin", "cli.js"),
    "config-schema",
  ]);
  const generator = pathToFileURL(join(target, OPENAPI_GENERATOR)).href;
  await writeJson(join(target, "openapi.json"), [
    "--input-type=module",
    "--eval",
    `process.stdout.write(await (await import(${JSON.stringify(generator)})).printOpenApiDocument())`,
  ]);
}

/**
 * Runs the built code and saves the JSON that it prints, without indentation.
 * @param {string} path
 * @param {string[]} args
 */
async function writeJson(path, args) {
  const text = await runOnPinnedNode(args, `${basename(path)} could not be generated.`);
  writeFileSync(path, `${JSON.stringify(JSON.parse(text))}\n`);
}

/**
 * Runs the pinned Node, because the build may run on an older one. Returns its standard output.
 * @param {string[]} args
 * @param {string} failure The message of the SetupError that is thrown if it fails.
 */
async function runOnPinnedNode(args, failure) {
  const { isOk, stdout, output } = await runCommand(pinnedNodePath() ?? process.execPath, args);
  if (!isOk) throw new SetupError(failure, { output });
  return stdout;
}

/** @param {string} project @param {string} output */
async function compile(project, output) {
  const compiler = join(rootFolder, "node_modules", "typescript", "bin", "tsc");
  const args = [compiler, "-p", join(rootFolder, project), "--outDir", output];
  const built = await runCommand(process.execPath, args);
  if (built.isOk) return;
  throw new SetupError("the TypeScript does not compile (output above).", { output: built.output });
}

/**
 * Copies the entry points and every file reachable from them.
 * @param {readonly string[]} entries
 * @param {Place} place
 */
function copyReached(entries, place) {
  const seen = new Set(entries);
  // Iterating over a Set also visits the entries that are added during the loop.
  for (const path of seen) {
    const text = readFileSync(place.source(path), "utf8").replace(FILE_NAME, (whole, name) => {
      const found = readName(name, posix.dirname(path), place);
      if (found === null) return whole;
      seen.add(found.path);
      return JSON.stringify(found.name);
    });
    write(place.target(path), text);
  }
}

/**
 * Resolves a string to a project file and its name in the package. Returns null if it is not a
 * project file.
 * @param {string} name
 * @param {string} folder Directory of the file that contains the string.
 * @param {Place} place
 */
function readName(name, folder, place) {
  const built = name.replace(/\.ts$/, ".js");
  if (built.startsWith(BASE)) {
    const path = `replica/base/${built.slice(BASE.length)}`;
    const relative = posix.relative(folder, path);
    return { path, name: relative.startsWith(".") ? relative : `./${relative}` };
  }
  const path = [posix.join(folder, built), built].find((one) => existsSync(place.source(one)));
  return path === undefined ? null : { path, name: built };
}

/**
 * Writes the package.json that provides the version and marks the code as ES modules.
 * @param {string} target
 */
function writeManifest(target) {
  const manifest = JSON.parse(readFileSync(join(rootFolder, "package.json"), "utf8"));
  const { name, version, license, type, devDependencies } = manifest;
  const crsqlite = "@vlcn.io/crsqlite";
  const kept = { [crsqlite]: devDependencies[crsqlite] };
  write(
    join(target, "package.json"),
    `${JSON.stringify({ name, version, license, type, devDependencies: kept }, null, 2)}\n`,
  );
}

/** @param {string} path @param {string} text */
function write(path, text) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

const BASE = "#base/";

/**
 * Matches a string that may be a file name, such as `#base/errors.ts`, `./breadcrumbs.ts` or
 * `warm.js`.
 */
const FILE_NAME = /"(#?[\w./-]+\.(?:[jt]s|sql))"/g;
