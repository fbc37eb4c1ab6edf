/**
 * Keeps a blocked pipe or disk from delaying the exit of a process indefinitely.
 *
 * Node joins all threads on exit, which never finishes while one is blocked in a write. SIGKILL would end
 * them, but would also replace the exit code, on which the supervisor and service managers act. The process
 * therefore executes a program that only exits with that code, which makes the kernel end the other threads.
 */

/** Blocks for a limited time until some output is written. Returns false if its thread is still blocked. */
type ExitWait = () => boolean;

/** Runs `wait` when the process exits, before those that were added earlier. Call it on the main thread. */
export function waitAtExit(wait: ExitWait): void {
  if (waits.unshift(wait) === 1) process.once("exit", onExit);
}

function onExit(code: number): void {
  if (!waits.map((wait) => wait()).includes(false)) return;
  // This path works even if an upgrade has deleted the executable.
  const node = "/proc/self/exe";
  // The archive's Node finds its libatomic through this variable. NODE_OPTIONS could load code.
  const { LD_LIBRARY_PATH } = process.env;
  const env = LD_LIBRARY_PATH === undefined ? {} : { LD_LIBRARY_PATH };
  process.execve?.(node, [process.execPath, "--eval", `process.exitCode = ${code}`], env);
}

const waits: ExitWait[] = [];
