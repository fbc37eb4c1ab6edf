/** Runs a command from the operator's config, without a shell. */
import { spawn } from "node:child_process";
import type { Socket } from "node:net";
import { errorText } from "#base/errors.ts";

interface CommandOptions {
  /** Variables in addition to the few that are inherited. */
  readonly env?: Readonly<Record<string, string>>;
  /** Kills the command and its children. */
  readonly signal: AbortSignal;
  /** Describes a command that `signal` has killed. It follows the program's name. */
  readonly timeoutText: string;
}

/** Returns the reason why the command failed, with the end of its stderr, or null on success. */
export function runCommand(
  [program = "", ...words]: readonly string[],
  { env, signal, timeoutText }: CommandOptions,
): Promise<string | null> {
  // The agent's environment may contain secrets, and machines inherit the command's environment.
  const inherited = Object.entries(process.env).filter(([name]) => INHERITED.test(name));
  const child = spawn(program, words, {
    env: { ...Object.fromEntries(inherited), ...env },
    stdio: ["ignore", "ignore", "pipe"],
    // Use a separate process group, so that a timeout kills all children and signals to the agent
    // reach none.
    detached: true,
  });
  return new Promise((resolve) => {
    child.on("error", (error) => resolve(errorText(error)));
    const { pid, stderr } = child;
    if (pid === undefined) return;
    let output = "";
    stderr.setEncoding("utf8").on("data", (text) => (output = (output + text).slice(-OUTPUT_MAX)));
    // A machine that runs in the background may hold the pipe open.
    (stderr as Socket).unref();
    const kill = (): void => {
      try {
        process.kill(-pid, "SIGKILL");
      } catch (error) {
        resolve(`${program} timed out and cannot be killed: ${errorText(error)}`);
      }
    };
    signal.addEventListener("abort", kill);
    child.on("exit", (code, signalName) => {
      signal.removeEventListener("abort", kill);
      if (code === 0) return resolve(null);
      const end = signal.aborted ? timeoutText : `ended with ${signalName ?? `exit code ${code}`}`;
      const fail = (): void => resolve(`${program} ${end}${output && ": "}${output.trim()}`);
      child.on("close", fail);
      setTimeout(fail, OUTPUT_WAIT_MS);
    });
  });
}

const INHERITED = /^(?:PATH|HOME|USER|LANG|TZ|TMPDIR|XDG_RUNTIME_DIR)$/;
/** Number of trailing characters of stderr that are kept for the log. */
const OUTPUT_MAX = 1_000;
/**
 * Time to wait for remaining output, because a process's exit can be reported before its output is
 * read.
 */
const OUTPUT_WAIT_MS = 200;
