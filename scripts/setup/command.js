// @ts-check
/**
 * Runs the tools that setup needs (npm, cargo, cc) and captures their output for error
 * messages. Each tool runs in its own process group, so an interrupted setup can kill it together
 * with its children.
 */
import { spawn } from "node:child_process";
import { accessSync, constants, statSync } from "node:fs";
import { delimiter, join } from "node:path";

/**
 * @typedef {object} CommandOptions
 * @property {string} [cwd]
 * @property {NodeJS.ProcessEnv} [env]
 * @property {number} [timeoutMs] Time after which the tool is killed. Default: no limit.
 */

/** IDs of the running tools' process groups. @type {Set<number>} */
const running = new Set();

/**
 * Runs a tool until it exits. A failure of the tool sets `isOk` to false and does not throw.
 * @param {string} file
 * @param {readonly string[]} args
 * @param {CommandOptions} [options]
 * @returns {Promise<{ isOk: boolean, stdout: string, output: string }>} `output` is stdout and
 * stderr.
 */
export function runCommand(file, args, options = {}) {
  return new Promise((done) => {
    const child = spawn(file, args, {
      cwd: options.cwd,
      env: options.env ?? process.env,
      stdio: ["ignore", "pipe", "pipe"],
      detached: true,
    });
    if (child.pid !== undefined) running.add(child.pid);
    let stdout = "";
    let output = "";
    child.stdout.setEncoding("utf8").on("data", (text) => {
      stdout += text;
      output += text;
    });
    child.stderr.setEncoding("utf8").on("data", (text) => (output += text));
    const timer =
      options.timeoutMs === undefined
        ? null
        : setTimeout(() => killGroup(child.pid), options.timeoutMs);
    const finish = (/** @type {boolean} */ isOk) => {
      if (timer !== null) clearTimeout(timer);
      if (child.pid !== undefined) running.delete(child.pid);
      done({ isOk, stdout, output });
    };
    child.on("error", (error) => {
      output += `${error.message}\n`;
      finish(false);
    });
    child.on("close", (code) => finish(code === 0));
  });
}

/** Kills all running tools and their children. */
export function killCommands() {
  for (const pid of running) killGroup(pid);
}

/**
 * Returns the path of an executable on PATH, or null.
 * @param {string} name
 * @param {NodeJS.ProcessEnv} [env]
 */
export function findOnPath(name, env = process.env) {
  for (const folder of (env["PATH"] ?? "").split(delimiter)) {
    if (folder === "") continue;
    const candidate = join(folder, name);
    try {
      accessSync(candidate, constants.X_OK);
      if (statSync(candidate).isFile()) return candidate;
    } catch {
      // The tool is not in this directory, so try the next one.
    }
  }
  return null;
}

/** @param {number | undefined} pid */
function killGroup(pid) {
  if (pid === undefined) return;
  try {
    process.kill(-pid, "SIGKILL");
  } catch {
    // The process group has already exited.
  }
}
