// @ts-check
/**
 * The set-up as a whole: npm packages, the pinned Node, SQLite's extensions, the addon. Everything is
 * looked at on each start and only done when missing, so it may be called at any time.
 */
import { existsSync } from "node:fs";
import { killCommands } from "./command.js";
import { fillCompileCache } from "./compile-cache.js";
import { CRSQLITE_BUILD, ensureCrsqlite } from "./crsqlite.js";
import { releaseAll } from "./lock.js";
import { PACKAGES_WORK, ensurePackages, isInStep } from "./packages.js";
import {
  PINNED_NODE,
  crsqlitePath,
  isPacked,
  pinnedNodePath,
  platformName,
  rootFolder,
  sqlDeadlinePath,
} from "./paths.js";
import { SetupError } from "./report.js";
import { ensureSocketsAddon } from "./sockets-addon.js";
import { SQL_DEADLINE_BUILD, ensureSqlDeadline } from "./sql-deadline.js";
import { requireTools } from "./tools.js";

/**
 * Makes sure of everything and says where it is. Throws SetupError.
 * @param {{ root?: string, isDev?: boolean }} [options]
 * @returns {Promise<{ nodePath: string, crsqlite: string, sqlDeadline: string, socketsAddon: string }>}
 */
export async function ensureSetup({ root = rootFolder, isDev = false } = {}) {
  const stopListening = endCleanlyOnSignal();
  try {
    await requireTools(workAhead({ root, isDev }));
    if (!isPacked) await ensurePackages({ root, isDev });
    const nodePath = pinnedNodePath(root);
    if (nodePath === null) {
      throw new SetupError(
        `the npm package node-${platformName()} with Node ${PINNED_NODE} is not there. Install without` +
          " --omit=optional; on a platform that has no such package, run patina with a Node of that version" +
          ` or newer (this one is ${process.versions.node}).`,
      );
    }
    const crsqlite = await ensureCrsqlite({ root, nodePath });
    const sqlDeadline = await ensureSqlDeadline({ root, nodePath });
    const socketsAddon = await ensureSocketsAddon({ nodePath });
    await fillCompileCache({ nodePath, isDev });
    return { nodePath, crsqlite, sqlDeadline, socketsAddon };
  } finally {
    stopListening();
  }
}

/**
 * What is to be done with tools that may be missing: known before the first step, so that nobody waits for
 * packages to read that there is no compiler.
 * @param {{ root: string, isDev: boolean }} options
 */
function workAhead({ root, isDev }) {
  /** @type {import("./tools.js").Work<import("./tools.js").ToolName>[]} */
  const works = [];
  if (!isPacked && !isInStep(root, isDev)) works.push(PACKAGES_WORK);
  // One that is there may turn out not to work; then its build looks for the tools.
  if (!process.env["PATINA_CRSQLITE"] && !existsSync(crsqlitePath())) works.push(CRSQLITE_BUILD);
  if (!process.env["PATINA_SQL_DEADLINE"] && !existsSync(sqlDeadlinePath())) {
    works.push(SQL_DEADLINE_BUILD);
  }
  return works;
}

/** A set-up that is interrupted ends its tools and gives back its locks, then dies of the signal. */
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
