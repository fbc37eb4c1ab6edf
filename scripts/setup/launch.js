// @ts-check
/**
 * The launcher behind bin/patina. It runs setup, and then replaces itself with the entry point on the
 * pinned Node. Where that is impossible, it runs the entry point as a child, forwards signals to it,
 * and exits with its status.
 */
import { accessSync, constants } from "node:fs";
import { join } from "node:path";
import { exitAs, runForeground } from "./child.js";
import { compileCacheFolder, rootFolder } from "./paths.js";
import { EXIT_SETUP_FAILED, SetupError, printFailure } from "./report.js";
import { ensureSetup } from "./setup.js";

/**
 * @param {readonly string[]} args The arguments after `patina`.
 * @param {{ staysResident?: boolean }} [options] `staysResident` keeps the caller's process running.
 */
export async function launch(args, options = {}) {
  await runAfterSetup([join(rootFolder, "cli/cli.ts"), ...args], options);
}

/**
 * Runs setup, and then the pinned Node with the paths of the native libraries in its environment.
 * @param {readonly string[]} nodeArgs
 * @param {{ isDev?: boolean, staysResident?: boolean }} options `isDev` also installs the development tools.
 */
export async function runAfterSetup(nodeArgs, { isDev = false, staysResident = false }) {
  try {
    const { nodePath, crsqlite, sqlDeadline, socketsAddon, http3Addon } = await ensureSetup({
      isDev,
    });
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
      // Node declares `execve` as optional only because Windows lacks it.
      process.execve?.(nodePath, [nodePath, ...nodeArgs], env);
    }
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
export function startEntry(nodePath, args, env) {
  const sockets = socketCount(env);
  const names = ["LISTEN_PID", "WATCHDOG_PID"].filter((name) => Number(env[name]) === process.pid);
  if (names.length === 0) return runForeground(nodePath, args, { env });
  // These variables must have the PID of the process that uses them. The shell sets them to its own
  // PID, which `exec` preserves.
  const script = `${names.map((name) => `${name}=$$`).join(" ")} exec "$@"`;
  return runForeground("/bin/sh", ["-c", script, "sh", nodePath, ...args], { env, sockets });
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
