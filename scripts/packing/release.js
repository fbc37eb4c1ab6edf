// @ts-check
/**
 * `npm run release`: writes the npm package, the archives, the Debian packages, the list of components
 * and their checksums to `release/`. docs/internals/releasing.md describes the flags.
 */
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { runCommand } from "../setup/command.js";
import { ensurePackages } from "../setup/packages.js";
import { platformName, rootFolder } from "../setup/paths.js";
import {
  EXIT_SETUP_FAILED,
  SetupError,
  printFailure,
  printNote,
  runStep,
} from "../setup/report.js";
import { sha256OfFile } from "../setup/stamps.js";
import { assembleTree, writeArchive } from "./archive.js";
import { BUNDLE_ARM64_VARIABLE } from "./arm64-bundle.js";
import { arm64ModulesPath, ensureArm64Emulation } from "./arm64-emulation.js";
import { formatComponents, listComponents } from "./components.js";
import { debianVersionOf, writeDebianPackage } from "./debian-package.js";
import { findNodeProblem, requireOneNodeVersion } from "./node-version.js";
import { requirePortable } from "./portability.js";

/** A build continues without these addons, but a release must have them. */
const ADDONS = ["sockets-addon", "http3-addon"];
const target = join(rootFolder, "release");
const { values } = parseArgs({
  options: {
    "this-platform": { type: "boolean" },
    "npm-only": { type: "boolean" },
    "require-latest-node": { type: "boolean" },
    snapshot: { type: "boolean" },
  },
});
const isForBoth = values["this-platform"] !== true;

rmSync(target, { recursive: true, force: true });
try {
  const version = readVersion();
  requireOneNodeVersion();
  const nodeProblem = await findNodeProblem();
  if (nodeProblem !== null && values["require-latest-node"]) throw new SetupError(nodeProblem);
  if (nodeProblem !== null) printNote(`warning: ${nodeProblem}`);
  // The packages contain the Node in node_modules, which a changed lock file does not update.
  await ensurePackages({ root: rootFolder, isDev: true });
  // The build would do this too, but npm pack hides its progress.
  if (isForBoth) await ensureArm64Emulation();
  mkdirSync(target);
  await runStep(`building Patina ${version}`, pack);
  await requirePortable(join(rootFolder, "dist"));
  const files = [`patina-${version}.tgz`, `patina-${version}-components.csv`];
  writeFileSync(
    join(target, `patina-${version}-components.csv`),
    formatComponents(listComponents()),
  );
  if (values["npm-only"] !== true) {
    for (const one of listTargets()) {
      await runStep(`packaging for ${one.architecture}`, () => writePackages(version, one));
    }
    files.push(...readdirSync(target).filter((file) => !files.includes(file)));
  }
  const checksums = files.map((file) => `${sha256OfFile(join(target, file))}  ${file}\n`);
  writeFileSync(join(target, "SHA256SUMS"), checksums.join(""));
  for (const file of [...files, "SHA256SUMS"]) process.stdout.write(`${join(target, file)}\n`);
} catch (error) {
  // An incomplete release must not be published by mistake.
  rmSync(target, { recursive: true, force: true });
  if (!(error instanceof SetupError)) throw error;
  printFailure(error);
  process.exitCode = EXIT_SETUP_FAILED;
}

/**
 * Returns the version in package.json. Throws SetupError if this is not a snapshot and the changelog
 * does not begin with that version.
 */
function readVersion() {
  const read = (/** @type {string} */ file) => readFileSync(join(rootFolder, file), "utf8");
  /** @type {string} */
  const version = JSON.parse(read("package.json")).version;
  if (values.snapshot || /^## (.*)$/m.exec(read("CHANGELOG.md"))?.[1] === version) return version;
  throw new SetupError(
    `the first section of CHANGELOG.md must have the heading "${version}". To build packages` +
      " without releasing them, run `npm run release -- --snapshot`.",
  );
}

/** @returns {import("./archive.js").Target[]} */
function listTargets() {
  const architecture = process.arch === "x64" ? "amd64" : process.arch;
  const modules = join(rootFolder, "node_modules");
  const own = { platform: platformName(), architecture, modules, cc: "cc" };
  const arm64 = { platform: "linux-arm64", architecture: "arm64", cc: "aarch64-linux-gnu-gcc" };
  return isForBoth ? [own, { ...arm64, modules: arm64ModulesPath() }] : [own];
}

/**
 * Writes the archive and the Debian package of one architecture.
 * @param {string} npmVersion
 * @param {import("./archive.js").Target} one
 */
async function writePackages(npmVersion, one) {
  const { architecture } = one;
  // dpkg sorts a snapshot after the release and after earlier snapshots.
  const time = new Date(performance.timeOrigin).toISOString().replace(/\D/g, "").slice(0, 14);
  const name = values.snapshot ? `${npmVersion}+${time}` : npmVersion;
  const version = debianVersionOf(name);
  const scratch = join(target, "scratch");
  const tree = join(scratch, `patina-${name}`);
  await assembleTree(tree, { tarball: join(target, `patina-${npmVersion}.tgz`), target: one });
  await requirePortable(tree);
  await writeArchive(tree, join(target, `patina-${name}-linux-${architecture}.tar.gz`));
  const source = { tree, root: join(scratch, "debian"), version, architecture };
  // GitHub replaces a prerelease's `~` in the name of an asset, which SHA256SUMS would then not match.
  const file = `patina_${version.replaceAll("~", ".")}_${architecture}.deb`;
  await writeDebianPackage(join(target, file), source);
  rmSync(scratch, { recursive: true });
}

async function pack() {
  const args = ["pack", "--ignore-scripts=false", "--pack-destination", target];
  const env = { ...process.env, [BUNDLE_ARM64_VARIABLE]: isForBoth ? "1" : "0" };
  const { isOk, output } = await runCommand("npm", args, { cwd: rootFolder, env });
  if (!isOk) throw new SetupError("npm pack failed (output above).", { output });
  const missing = [platformName(), ...(isForBoth ? ["linux-arm64"] : [])]
    .flatMap((platform) => ADDONS.map((name) => join(platform, name)))
    .filter((path) => !existsSync(join(rootFolder, "dist", "carried", path)));
  if (missing.length === 0) return;
  throw new SetupError(
    `the package lacks ${missing.join(" and ")}. Unset PATINA_SOCKETS_ADDON and` +
      " PATINA_HTTP3_ADDON, and check the output above for build errors.",
    { output },
  );
}
