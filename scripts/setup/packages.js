// @ts-check
/**
 * Keeps node_modules in sync with package-lock.json by running `npm ci`.
 *
 * A stamp file in node_modules records the hash of the lock file that was installed. `npm ci`
 * deletes the directory first, so an interrupted installation has no stamp and is repeated. A
 * directory without a stamp is accepted if npm's own record shows it to be complete, as after a
 * manual `npm install`.
 */
import { accessSync, constants, existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { cacheFolder, platformName } from "./paths.js";
import { findOnPath, runCommand } from "./command.js";
import { withLock } from "./lock.js";
import { SetupError, runStep, printNote } from "./report.js";
import { readText, sha256, writeAtomically } from "./stamps.js";

/**
 * Installs the npm packages if necessary. If they are up to date, this costs two small reads and
 * one hash.
 * @param {{ root: string, isDev: boolean }} options With `isDev`, development tools are required
 * too.
 */
export async function ensurePackages({ root, isDev }) {
  if (isUpToDate(root, isDev)) return;
  const lock = join(cacheFolder(), `packages-${sha256(root).slice(0, 12)}.lock`);
  await withLock(lock, printWaiting, async () => {
    if (isUpToDate(root, isDev)) return;
    await runStep("installing npm packages", () => install(root));
    writeStamp(root);
  });
}

/**
 * The tools that `ensurePackages` needs for an installation.
 * @type {import("./tools.js").Work<"npm">}
 */
export const PACKAGES_WORK = { what: "installing npm packages", tools: ["npm"], wayOut: null };

/** @param {number} ownerPid */
export function printWaiting(ownerPid) {
  printNote(`waiting for process ${ownerPid} to finish the setup`);
}

/**
 * Returns true if the installed packages match the lock file.
 * @param {string} root
 * @param {boolean} isDev
 */
export function isUpToDate(root, isDev) {
  const lockText = readText(join(root, "package-lock.json"));
  if (lockText === null) throw new SetupError(`${join(root, "package-lock.json")} is missing.`);
  if (isDev && !existsSync(join(root, "node_modules", "vitest"))) return false;
  if (isForOtherPlatform(root)) return false;
  const stamp = readText(join(root, "node_modules", STAMP));
  if (stamp !== null && parse(stamp)?.lockSha256 === sha256(lockText)) return true;
  if (!isInstalledByNpm(root, lockText)) return false;
  writeStamp(root);
  return true;
}

/**
 * Returns true if node_modules was installed on another architecture, as in a checkout that was
 * copied from an x86-64 host to an arm64 host.
 * @param {string} root
 */
function isForOtherPlatform(root) {
  const hasNode = (/** @type {string} */ platform) =>
    existsSync(join(root, "node_modules", `node-${platform}`));
  return !hasNode(platformName()) && ["linux-x64", "linux-arm64"].some(hasNode);
}

/**
 * Returns true if npm's own record of node_modules matches the lock file and every package in it
 * exists.
 * @param {string} root
 * @param {string} lockText
 */
function isInstalledByNpm(root, lockText) {
  const record = parse(readText(join(root, "node_modules", ".package-lock.json")) ?? "");
  const lock = parse(lockText);
  if (record === null || lock === null) return false;
  return Object.entries(lock.packages).every(([path, wanted]) => {
    if (path === "" || wanted.link) return true;
    const present = record.packages[path];
    if (present === undefined) {
      return (wanted.dev === true || wanted.optional === true) && path !== CRSQLITE;
    }
    const manifest = parse(readText(join(root, path, "package.json")) ?? "");
    return (
      manifest !== null && present.version === wanted.version && manifest.version === wanted.version
    );
  });
}

/** @param {string} root */
async function install(root) {
  const npm = findOnPath("npm");
  if (npm === null) {
    throw new SetupError("npm is missing. Install it with Node.");
  }
  const refusal = writeProblem(root);
  if (refusal !== null) {
    throw new SetupError(
      `npm packages are missing, and ${root} is not writable (${refusal}). Run this command` +
        " once as the directory's owner, or use your own copy of the directory.",
    );
  }
  // With NODE_ENV=production, npm omits dev dependencies, but cr-sqlite's sources are one of them.
  const flags = [
    "--ignore-scripts",
    "--no-audit",
    "--no-fund",
    "--loglevel=error",
    "--include=dev",
  ];
  let installed = await runCommand(npm, ["ci", ...flags], { cwd: root });
  // If a registry lacks the packages for other platforms, npm writes a lock file without them,
  // which `npm ci` rejects as incomplete. `npm install` accepts it and installs the same versions.
  if (!installed.isOk && installed.output.includes("EUSAGE")) {
    rmSync(join(root, "node_modules"), { recursive: true, force: true });
    installed = await runCommand(npm, ["install", "--no-save", ...flags], { cwd: root });
  }
  if (installed.isOk) return;
  throw new SetupError(
    "npm could not install the packages (output above). Check that the registry is reachable.",
    {
      output: installed.output,
    },
  );
}

/**
 * Returns the error code if this user cannot write to a directory, otherwise null.
 * @param {string} folder
 */
function writeProblem(folder) {
  try {
    accessSync(folder, constants.W_OK);
    return null;
  } catch (error) {
    return /** @type {NodeJS.ErrnoException} */ (error).code ?? String(error);
  }
}

/** @param {string} root */
function writeStamp(root) {
  const path = join(root, "node_modules", STAMP);
  const lockSha256 = sha256(readText(join(root, "package-lock.json")) ?? "");
  try {
    writeAtomically(path, `${JSON.stringify({ lockSha256 })}\n`);
  } catch {
    // Another user owns the directory. Without the stamp the check is repeated, which is cheap.
  }
}

/** @param {string} text @returns {any} Null if the text is not valid JSON. */
function parse(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/** A dev dependency in package.json that every checkout needs, even in production. */
const CRSQLITE = "node_modules/@vlcn.io/crsqlite";

const STAMP = ".patina-setup.json";
