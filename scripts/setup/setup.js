// @ts-check
/**
 * Prepares everything Patina needs to run: the npm packages, the pinned Node, SQLite's extensions
 * and the native addons. It runs at every startup and does only the work that is missing.
 */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { sqliteBindingFile, verifyBindings, verifyQuiche } from "./bindings.js";
import { killCommands } from "./command.js";
import { fillCompileCache } from "./compile-cache.js";
import { CRSQLITE_BUILD, ensureCrsqlite } from "./crsqlite.js";
import { ensureHttp3Addon } from "./http3-addon.js";
import { releaseAll } from "./lock.js";
import { PACKAGES_WORK, ensurePackages, isUpToDate } from "./packages.js";
import {
  ADDON_OFF,
  PINNED_NODE,
  crsqlitePath,
  isPacked,
  isVersionAtLeast,
  packageFolder,
  pinnedNodePath,
  platformName,
  rootFolder,
  sqlDeadlinePath,
} from "./paths.js";
import { SetupError } from "./report.js";
import { describeSetup, setupRecordFile } from "./setup-record.js";
import { ensureSocketsAddon } from "./sockets-addon.js";
import { SQL_DEADLINE_BUILD, ensureSqlDeadline } from "./sql-deadline.js";
import { writeAtomically } from "./stamps.js";
import { requireTools } from "./tools.js";

/** The oldest Node that can run setup. It matches `engines` in package.json. */
const NODE_MIN = "26";

/**
 * Runs any missing setup steps and returns the paths of Node and the native libraries. Throws
 * SetupError.
 * @param {{ root?: string, isDev?: boolean }} [options]
 * @returns {Promise<import("./setup-record.js").SetupResult>}
 */
export async function ensureSetup({ root = rootFolder, isDev = false } = {}) {
  const { node } = process.versions;
  if (!isVersionAtLeast(node, NODE_MIN)) {
    throw new SetupError(`Patina needs Node ${NODE_MIN} or newer, but this is ${node}.`);
  }
  const stopListening = endCleanlyOnSignal();
  try {
    requireTools(workAhead({ root, isDev }));
    if (!isPacked) await ensurePackages({ root, isDev });
    const nodePath = pinnedNodePath(root);
    if (nodePath === null) {
      throw new SetupError(
        `the npm package node-${platformName()}, which provides Node ${PINNED_NODE}, is not` +
          " installed. Reinstall without --omit=optional. If there is no such package for" +
          " this platform, run patina with that Node version or newer (this is" +
          ` ${process.versions.node}).`,
      );
    }
    rejectOlderNode(root);
    await verifyBindings({ nodePath });
    const crsqlite = await ensureCrsqlite({ root, nodePath });
    const sqlDeadline = await ensureSqlDeadline({ root, nodePath });
    const socketsAddon = await ensureSocketsAddon({ nodePath });
    const http3Addon = await ensureHttp3Addon({ nodePath });
    if (http3Addon === ADDON_OFF) await verifyQuiche({ nodePath });
    await fillCompileCache({ nodePath, isDev });
    const result = { nodePath, crsqlite, sqlDeadline, socketsAddon, http3Addon };
    recordSetup(result);
    return result;
  } finally {
    stopListening();
  }
}

/**
 * Saves a complete result. Without an addon, setup must repeat its attempt and its warning.
 * @param {import("./setup-record.js").SetupResult} result
 */
function recordSetup(result) {
  const file = setupRecordFile();
  if (file === null || Object.values(result).includes(ADDON_OFF)) return;
  try {
    writeAtomically(file, describeSetup(result, [sqliteBindingFile()]));
  } catch {
    // Without a writable cache directory, setup runs before every command.
  }
}

/**
 * Throws SetupError if the installed Node package is older than the pinned version, as after an edit of
 * package.json without the lock file. The edit would otherwise seem to have patched the runtime.
 * @param {string} root
 */
export function rejectOlderNode(root) {
  const folder = packageFolder(`node-${platformName()}`, root);
  if (folder === null) return;
  const { version } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  if (isVersionAtLeast(version, PINNED_NODE)) return;
  throw new SetupError(
    `package.json pins Node ${PINNED_NODE}, but ${folder} has ${version}. Run` +
      ` \`npm install --ignore-scripts\` in ${root}.`,
  );
}

/**
 * Lists the pending steps that need external tools. Checking them first means that a missing
 * compiler is reported immediately, and not after the packages have been installed.
 * @param {{ root: string, isDev: boolean }} options
 */
function workAhead({ root, isDev }) {
  /** @type {import("./tools.js").Work<import("./tools.js").ToolName>[]} */
  const works = [];
  if (!isPacked && !isUpToDate(root, isDev)) works.push(PACKAGES_WORK);
  // If an existing library turns out to be broken, its rebuild checks for the tools itself.
  if (!process.env["PATINA_CRSQLITE"] && !existsSync(crsqlitePath())) works.push(CRSQLITE_BUILD);
  if (!process.env["PATINA_SQL_DEADLINE"] && !existsSync(sqlDeadlinePath())) {
    works.push(SQL_DEADLINE_BUILD);
  }
  return works;
}

/**
 * On a signal, kills the running tools, releases the locks and re-raises the signal. Returns a
 * function that removes the handlers.
 */
function endCleanlyOnSignal() {
  /** @type {NodeJS.Signals[]} */
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"];
  const onSignal = (/** @type {NodeJS.Signals} */ signal) => {
    killCommands();
    releaseAll();
    for (const name of signals) process.off(name, onSignal);
    process.kill(process.pid, signal);
  };
  for (const name of signals) process.on(name, onSignal);
  return () => {
    for (const name of signals) process.off(name, onSignal);
  };
}
