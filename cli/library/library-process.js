// @ts-check
/**
 * The child process that `library.ts` spawns. It runs the launcher and shuts Patina down when stdin
 * closes. That happens when the parent calls `close`, or when the parent exits for any reason.
 *
 *     node library-process.js DIRECTORY ARGUMENTS...
 *
 * DIRECTORY is removed on exit, unless it is the empty string.
 */
import { rmSync } from "node:fs";
import { launch } from "#scripts/setup/launch.js";

const [folder = "", ...args] = process.argv.slice(2);

process.on("exit", () => {
  if (folder !== "") rmSync(folder, { recursive: true, force: true });
});
process.on("SIGTERM", () => {
  // During setup, and while the supervisor runs, another listener handles the signal gracefully.
  if (process.listenerCount("SIGTERM") === 1) process.exit(EXIT_SIGTERM);
});
process.stdin.on("error", () => undefined);
process.stdin.once("close", () => process.kill(process.pid, "SIGTERM"));
process.stdin.resume();
// Do not let stdin keep the process alive, for example after a failed setup.
/** @type {import("node:net").Socket} */ (process.stdin).unref();

await launch(args, { staysResident: true });

/** 128 plus the signal number, following the shell convention. */
const EXIT_SIGTERM = 143;
