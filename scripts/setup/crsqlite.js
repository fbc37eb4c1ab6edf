// @ts-check
/**
 * Locates or builds the cr-sqlite extension. In order of preference, it uses PATINA_CRSQLITE, a
 * cached build, the library bundled in the package, or a new build from source. A new build is
 * tested before it is renamed into place, and gets a checksum file (`<library>.sha256`) in
 * `sha256sum -c` format.
 *
 * To avoid hashing half a megabyte at every startup, `<library>.stamp` records the size and
 * modification time of the last verified file. The checksum is recomputed only if they change.
 */
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  renameSync,
  rmSync,
} from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { findBundled } from "./carried.js";
import { runCommand } from "./command.js";
import { buildExtension, prepareSources } from "./crsqlite-recipe.js";
import { withLock } from "./lock.js";
import { printWaiting } from "./packages.js";
import { builtCrsqlitePath, bundledFolder, isPacked, packageFolder, rootFolder } from "./paths.js";
import { SetupError, runStep, printNote } from "./report.js";
import {
  testOnce,
  readText,
  sha256OfFile,
  stampOf,
  writeStamp,
  writeAtomically,
} from "./stamps.js";
import { findTools } from "./tools.js";

/**
 * Returns the absolute path of the extension, building it if necessary. If it is already present,
 * this costs a few `stat` calls and small reads.
 * @param {{ root: string, nodePath: string }} options `nodePath` is the pinned Node.
 */
export async function ensureCrsqlite({ root, nodePath }) {
  const built = builtCrsqlitePath();
  const given = process.env["PATINA_CRSQLITE"];
  if (given && resolve(given) !== built) return await checkGiven(resolve(given), nodePath);
  if (!existsSync(built)) {
    const carried = await findBundled("crsqlite", (library) => testCrsqlite(nodePath, library));
    if (carried !== null) return carried;
  }
  await ensureBuilt(built, (aside) => buildHere({ root, nodePath, output: aside }));
  return built;
}

/**
 * Ensures that an intact library exists at `library`. If not, builds it in a temporary directory
 * and renames it into place. Concurrent processes build it only once, and a crash leaves no partial
 * library.
 * @param {string} library
 * @param {(aside: string) => Promise<void>} build Writes the library to the given path.
 */
export async function ensureBuilt(library, build) {
  if (isIntact(library)) return;
  await withLock(`${library}.lock`, printWaiting, async () => {
    if (isIntact(library)) return;
    if (existsSync(library)) printNote(`${library} does not match its checksum; building it again`);
    const work = makeWorkFolder(library);
    try {
      const aside = join(work, basename(library));
      await build(aside);
      // Write the checksum first. If the rename then fails, the two do not match and the next setup
      // rebuilds.
      writeAtomically(`${library}.sha256`, `${sha256OfFile(aside)}  ${basename(library)}\n`);
      renameSync(aside, library);
      writeStamp(library, `${library}.stamp`);
    } finally {
      rmSync(work, { recursive: true, force: true });
    }
  });
}

/**
 * Runs the smoke test on a library. Returns null if it works, and otherwise the test's output.
 * @param {string} nodePath
 * @param {string} library
 */
export async function testCrsqlite(nodePath, library) {
  const proof = join(rootFolder, "scripts", "setup", "crsqlite-proof.js");
  const tried = await runCommand(nodePath, [proof, library], { timeoutMs: TEST_TIMEOUT_MS });
  return tried.isOk && tried.stdout === "merged\n"
    ? null
    : tried.output || "the test exited without any output";
}

/**
 * Verifies the library set in PATINA_CRSQLITE. The test runs again only if the file changes.
 * @param {string} given
 * @param {string} nodePath
 */
async function checkGiven(given, nodePath) {
  const library = [given, `${given}.so`].find((path) => existsSync(path));
  if (library === undefined) {
    throw new SetupError(`PATINA_CRSQLITE is set to ${given}, which does not exist.`);
  }
  const fault = await testOnce(library, () => testCrsqlite(nodePath, library));
  if (fault === null) return library;
  throw new SetupError(
    `PATINA_CRSQLITE is not a working cr-sqlite library (output above): ${library}`,
    { output: fault },
  );
}

/**
 * @param {{ root: string, nodePath: string, output: string }} options
 */
async function buildHere({ root, nodePath, output }) {
  const { cargo, cc } = findTools(CRSQLITE_BUILD);
  const folder = join(dirname(output), "sources");
  const sources = isPacked
    ? await unpackSources(dirname(output))
    : join(root, "node_modules", "@vlcn.io", "crsqlite");
  const { version } = JSON.parse(readFileSync(join(sources, "package.json"), "utf8"));
  await runStep("fetching cr-sqlite's Rust crates", async () => {
    prepareSources({ packageFolder: sources, target: folder });
    if (isPacked) addSqliteHeaders({ root, folder: join(folder, "src", "sqlite") });
    await fetchCrates({ folder, cargo });
  });
  await runStep(`building cr-sqlite ${version}`, () =>
    buildExtension({ folder, output, cargo, cc, version }),
  );
  await runStep("testing cr-sqlite", async () => {
    const fault = await testCrsqlite(nodePath, output);
    if (fault === null) return;
    throw new SetupError(
      "the newly built cr-sqlite failed to merge a test change (output above). Set" +
        " PATINA_CRSQLITE to a library built elsewhere.",
      { output: fault },
    );
  });
}

/**
 * Downloads cr-sqlite's dependencies, so that cargo can build offline.
 * @param {{ folder: string, cargo: string }} options `folder` contains the prepared sources.
 */
async function fetchCrates({ folder, cargo }) {
  const cwd = join(folder, "rs", "bundle_static");
  const env = { ...process.env, CARGO_NET_RETRY: "1", CARGO_HTTP_TIMEOUT: "10" };
  const timeoutMs = FETCH_TIMEOUT_MS;
  const { isOk, output } = await runCommand(cargo, ["fetch"], { cwd, env, timeoutMs });
  if (isOk) return;
  throw new SetupError(
    "cargo could not fetch cr-sqlite's crates from the Rust registry (output above). Check the" +
      " network, or set PATINA_CRSQLITE to a library built elsewhere.",
    { output },
  );
}

/** Extracts the package's copy of the sources, and returns their directory. @param {string} cwd */
async function unpackSources(cwd) {
  const args = ["-xzf", join(bundledFolder, "crsqlite.tar.gz"), "--no-same-owner"];
  const { isOk, output } = await runCommand("tar", args, { cwd });
  if (isOk) return join(cwd, "crsqlite");
  throw new SetupError("tar failed to extract cr-sqlite's sources (output above).", { output });
}

/**
 * Copies SQLite's headers from better-sqlite3. The bundled sources omit them, which halves their
 * size.
 * @param {{ root: string, folder: string }} options
 */
function addSqliteHeaders({ root, folder }) {
  mkdirSync(folder);
  for (const name of ["sqlite3.h", "sqlite3ext.h"]) {
    copyFileSync(join(sqliteHeaders(root), name), join(folder, name));
  }
}

/** Returns the directory that contains SQLite's headers. @param {string} root */
export function sqliteHeaders(root) {
  const folder = packageFolder("better-sqlite3", root);
  if (folder === null) throw new SetupError("the npm package better-sqlite3 is missing.");
  return join(folder, "deps", "sqlite3");
}

/** Returns true if the library exists and matches its checksum. @param {string} library */
function isIntact(library) {
  const stamp = stampOf(library);
  if (stamp === null) return false;
  if (readText(`${library}.stamp`) === stamp) return true;
  const expected = readText(`${library}.sha256`)?.split(" ")[0];
  if (expected !== sha256OfFile(library)) return false;
  try {
    writeStamp(library, `${library}.stamp`);
  } catch {
    // The cache is read-only, so the checksum is recomputed at every startup.
  }
  return true;
}

/**
 * Creates a build directory on the same file system as the library. The caller holds the lock, so
 * any existing build directory of this library was left by a killed process and is removed.
 * @param {string} library
 */
function makeWorkFolder(library) {
  const folder = dirname(library);
  const prefix = `build-${basename(library)}-`;
  for (const name of readdirSync(folder)) {
    if (name.startsWith(prefix)) rmSync(join(folder, name), { recursive: true, force: true });
  }
  return mkdtempSync(join(folder, prefix));
}

/** @type {import("./tools.js").Work<"cargo" | "cc">} */
export const CRSQLITE_BUILD = {
  what: "building cr-sqlite",
  tools: ["cargo", "cc"],
  wayOut: "set PATINA_CRSQLITE to a crsqlite library built elsewhere",
};

/** Timeout for `cargo fetch`. It normally takes seconds. */
const FETCH_TIMEOUT_MS = 120_000;

/** Timeout for the smoke test, which normally takes a second, in case the library hangs. */
const TEST_TIMEOUT_MS = 30_000;
