/**
 * Runs CLI commands inside the test process, which saves the half second of CPU that a new process
 * needs to load the code. Flags, output and exit codes are identical. Use `runPatina` instead for
 * commands that read stdin, exit on a signal or replace their process (`run`, `agent`).
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { main } from "#cli/cli.ts";

/** A command's output and exit code. */
export interface CommandOutcome {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs `patina` with the given arguments. Several calls can run concurrently. */
export async function callPatina(args: readonly string[]): Promise<CommandOutcome> {
  const output = { stdout: "", stderr: "" };
  const code = await outputs.run(output, () => main(["node", "patina", ...args]));
  return { code, ...output };
}

const outputs = new AsyncLocalStorage<{ stdout: string; stderr: string }>();

/** Capture output that is written from within `callPatina`. All other output passes through. */
for (const name of ["stdout", "stderr"] as const) {
  const stream = process[name];
  const write = stream.write.bind(stream) as (...args: readonly unknown[]) => boolean;
  stream.write = (text: string | Uint8Array, ...rest: readonly unknown[]): boolean => {
    const output = outputs.getStore();
    if (output === undefined) return write(text, ...rest);
    output[name] += text.toString();
    return true;
  };
}
