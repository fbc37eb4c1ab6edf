// @ts-check
/**
 * Builds the package's JavaScript (see `bundle.ts`), its data files, and the type declarations for
 * `import "patina"`. Only files reachable from the entry points are included, which excludes tests and tools.
 */
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join, posix } from "node:path";
import { pathToFileURL } from "node:url";
import { runCommand } from "../setup/command.js";
import { pinnedNodePath, rootFolder } from "../setup/paths.js";
import { SetupError } from "../setup/report.js";

const LIBRARY_TYPES = "cli/library/library.d.ts";
const OPENAPI_GENERATOR = "proxy/control/openapi/openapi-document.js";

/** Files and directories that are copied unchanged. */
const ASSETS = [
  "scripts/setup/sql-deadline.c",
  "scripts/setup/statement-journal.c",
  "scripts/setup/quoted-strings.c",
  "proxy/sockets/native",
  "proxy/http3/native",
  "proxy/control/monitoring/dashboard/web/assets",
  "replica/base/native",
  "replica/driver/quic/native",
  "replica/schema",
];

/**
 * Writes the compiled code to `target`, which becomes its root directory.
 * @param {string} target
 */
export async function buildCode(target) {
  await buildRuntime(target);
  await writeTypes(target);
  await writeJson(join(target, "config.schema.json"), [
    join(target, "cli", "cli.js"),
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
 * Writes only the files that Patina needs to run.
 * @param {string} target
 */
export async function buildRuntime(target) {
  const bundler = join(rootFolder, "scripts", "packing", "bundle.ts");
  await runOnPinnedNode([bundler, target], "the code could not be bundled (output above).");
  for (const path of ASSETS)
    cpSync(join(rootFolder, path), join(target, path), { recursive: true });
  writeManifest(target);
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
 * Runs the pinned Node, because the build may run on another version. Returns its standard output.
 * @param {string[]} args
 * @param {string} failure The message of the SetupError that is thrown if it fails.
 */
async function runOnPinnedNode(args, failure) {
  const { isOk, stdout, output } = await runCommand(pinnedNodePath() ?? process.execPath, args);
  if (!isOk) throw new SetupError(failure, { output });
  return stdout;
}

/** Writes the library's declaration file and those that it imports. @param {string} target */
async function writeTypes(target) {
  const compiled = join(target, "compiled");
  const compiler = join(rootFolder, "node_modules", "typescript", "bin", "tsc");
  const args = [compiler, "-p", join(rootFolder, "tsconfig.types.json"), "--outDir", compiled];
  const { isOk, output } = await runCommand(process.execPath, args);
  if (!isOk) throw new SetupError("the TypeScript does not compile (output above).", { output });
  const paths = new Set([LIBRARY_TYPES]);
  // Iterating over a Set also visits the entries that are added during the loop.
  for (const path of paths) {
    const text = readFileSync(join(compiled, path), "utf8").replace(RELATIVE_IMPORT, (_, name) => {
      paths.add(posix.join(posix.dirname(path), `${name}.d.ts`));
      return `"${name}.js"`;
    });
    write(join(target, "types", path), text);
  }
  rmSync(compiled, { recursive: true });
}

/**
 * Writes the package.json that marks the code as ES modules, and provides the versions of Patina, Node
 * and cr-sqlite.
 * @param {string} target
 */
function writeManifest(target) {
  const manifest = JSON.parse(readFileSync(join(rootFolder, "package.json"), "utf8"));
  const { name, version, license, type, devDependencies, optionalDependencies } = manifest;
  const crsqlite = "@vlcn.io/crsqlite";
  const pins = { devDependencies: { [crsqlite]: devDependencies[crsqlite] }, optionalDependencies };
  write(
    join(target, "package.json"),
    `${JSON.stringify({ name, version, license, type, ...pins }, null, 2)}\n`,
  );
}

/** @param {string} path @param {string} text */
function write(path, text) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

const RELATIVE_IMPORT = /"(\.[\w./-]+)\.[jt]s"/g;
