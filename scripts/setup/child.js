// @ts-check
/**
 * Runs a child process in the foreground: it shares the terminal, receives forwarded signals, and
 * determines this process's exit status.
 */
import { spawn } from "node:child_process";
import { SetupError } from "./report.js";

/**
 * Runs a program in the foreground and returns its exit status. Throws SetupError if it cannot be
 * started.
 * @param {string} file
 * @param {readonly string[]} args
 * @param {{ env?: NodeJS.ProcessEnv, sockets?: number }} [options] `sockets` is the number of
 * systemd sockets to pass on, starting at file descriptor 3.
 * @returns {Promise<{ code: number | null, signal: NodeJS.Signals | null }>}
 */
export function runForeground(file, args, { env = process.env, sockets = 0 } = {}) {
  const passed = Array.from({ length: sockets }, (_, index) => FIRST_SOCKET + index);
  const child = spawn(file, args, { stdio: ["inherit", "inherit", "inherit", ...passed], env });
  const onSignal = (/** @type {NodeJS.Signals} */ signal) => {
    if (!isFromTerminal(signal)) child.kill(signal);
  };
  for (const name of PASSED_SIGNALS) process.on(name, onSignal);
  return new Promise((done, fail) => {
    child.on("error", (cause) => {
      fail(new SetupError(`cannot start ${file}: ${cause.message}.`, { cause }));
    });
    child.on("exit", (code, signal) => {
      for (const name of PASSED_SIGNALS) process.off(name, onSignal);
      done({ code, signal });
    });
  });
}

/**
 * Exits this process with the child's exit code or signal.
 * @param {{ code: number | null, signal: NodeJS.Signals | null }} ending
 */
export function exitAs({ code, signal }) {
  if (signal === null) process.exit(code ?? 1);
  process.kill(process.pid, signal);
}

/**
 * Returns true for a signal that the terminal has already sent to the child. Forwarding it would
 * look like a second Ctrl-C, which forces an immediate shutdown.
 * @param {NodeJS.Signals} signal
 */
function isFromTerminal(signal) {
  if (signal !== "SIGINT" && signal !== "SIGQUIT") return false;
  return process.stdin.isTTY || process.stdout.isTTY || process.stderr.isTTY;
}

/** @type {NodeJS.Signals[]} */
const PASSED_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2"];

/** The first file descriptor systemd passes (sd_listen_fds). */
const FIRST_SOCKET = 3;
