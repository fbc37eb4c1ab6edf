// @ts-check
/**
 * The launcher behind bin/patina. It runs setup, and then replaces itself with the entry point on the
 * pinned Node. Where that is impossible, it runs the entry point as a child, forwards signals to it,
 * and exits with its status.
 *
 * Every command pays for the static imports of this file, so the rest of setup is loaded only if it must run.
 */
import { accessSync, constants, statSync } from "node:fs";
import { enableCompileCache } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { PINNED_NODE, compileCacheFolder, isPacked, rootFolder } from "./paths.js";
import { EXIT_SETUP_FAILED, SetupError, printFailure } from "./report.js";
import { readSetupRecord } from "./setup-record.js";

/**
 * @param {readonly string[]} args The arguments after `patina`.
 * @param {{ staysResident?: boolean }} [options] `staysResident` keeps the caller's process running.
 */
export async function launch(args, options = {}) {
  await runAfterSetup([CLI, ...args], options);
}

/**
 * Runs setup, and then the pinned Node with the paths of the native libraries in its environment.
 * @param {readonly string[]} nodeArgs
 * @param {{ isDev?: boolean, staysResident?: boolean }} options `isDev` also installs the development tools.
 */
export async function runAfterSetup(nodeArgs, { isDev = false, staysResident = false }) {
  try {
    const { nodePath, crsqlite, sqlDeadline, socketsAddon, http3Addon } =
      readSetupRecord() ?? (await (await import("./setup.js")).ensureSetup({ isDev }));
    const env = {
      ...process.env,
      PATINA_CRSQLITE: crsqlite,
      PATINA_SQL_DEADLINE: sqlDeadline,
      PATINA_SOCKETS_ADDON: socketsAddon,
      PATINA_HTTP3_ADDON: http3Addon,
      NODE_COMPILE_CACHE: compileCacheFolder(),
    };
    // Node marks inherited sockets as close-on-exec.
    if (!staysResident && socketCount(env) === 0 && isExecutable(nodePath)) {
      if (isPacked && nodeArgs[0] === CLI && isCurrentNode(nodePath))
        return await runHere(nodePath, nodeArgs, env);
      // Node declares `execve` as optional only because Windows lacks it.
      process.execve?.(nodePath, [nodePath, ...nodeArgs], env);
    }
    const { exitAs } = await import("./child.js");
    exitAs(await startEntry(nodePath, nodeArgs, env));
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    printFailure(error);
    process.exitCode = EXIT_SETUP_FAILED;
  }
}

/**
 * Starts a program on the pinned Node and passes on any sockets received from systemd.
 * @param {string} nodePath
 * @param {readonly string[]} args
 * @param {NodeJS.ProcessEnv} env
 */
export async function startEntry(nodePath, args, env) {
  const { runForeground } = await import("./child.js");
  const sockets = socketCount(env);
  const names = ["LISTEN_PID", "WATCHDOG_PID"].filter((name) => Number(env[name]) === process.pid);
  if (names.length === 0) return await runForeground(nodePath, args, { env });
  // These variables must have the PID of the process that uses them. The shell sets them to its own
  // PID, which `exec` preserves.
  const script = `${names.map((name) => `${name}=$$`).join(" ")} exec "$@"`;
  return await runForeground("/bin/sh", ["-c", script, "sh", nodePath, ...args], { env, sockets });
}

/** Returns whether this process runs a copy of the pinned Node. @param {string} nodePath */
function isCurrentNode(nodePath) {
  const isSameSize = statSync(nodePath).size === statSync(process.execPath).size;
  return isSameSize && process.versions.node === PINNED_NODE;
}

/**
 * Runs the command line in this process, as if it had been executed. That saves the startup of a second Node.
 * @param {string} nodePath
 * @param {readonly string[]} args
 * @param {NodeJS.ProcessEnv} env
 */
async function runHere(nodePath, args, env) {
  Object.assign(process.env, env);
  // A host must keep starting the pinned Node after the system's has been upgraded.
  process.execPath = nodePath;
  process.argv = [nodePath, ...args];
  enableCompileCache();
  await import(pathToFileURL(CLI).href);
}

/** Returns the number of sockets that systemd passed to this process. @param {NodeJS.ProcessEnv} env */
function socketCount(env) {
  return Number(env["LISTEN_PID"]) === process.pid ? Number(env["LISTEN_FDS"]) || 0 : 0;
}

/** Checks a program before `execve`, which aborts the process if it fails. @param {string} path */
function isExecutable(path) {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    // Starting it as a child reports the error.
    return false;
  }
}

const CLI = join(rootFolder, "cli/cli.ts");
