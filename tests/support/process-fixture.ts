/** Runs the CLI as a child process in end-to-end tests. */
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { LIMIT_MS } from "./request-fixture.ts";
import { ROOT } from "./source-tree.ts";
import { cliScript } from "./tested-code.ts";

/** A process's exit status and output. */
export interface ProcessExit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** A running `patina` process. */
export interface PatinaProcess {
  readonly child: ChildProcess;
  readonly ending: Promise<ProcessExit>;
  readonly hasEnded: boolean;
  /** The output so far. */
  readonly output: Pick<ProcessExit, "stdout" | "stderr">;
  /**
   * Sends SIGTERM, and SIGKILL to the process and its children if that times out. Resolves when it
   * has exited.
   */
  end(): Promise<void>;
}

export interface StartOptions {
  readonly env?: Readonly<Record<string, string>>;
  readonly stdin?: string;
  /** Limit on open files. Defaults to the test's own limit. */
  readonly openFilesMax?: number | undefined;
  /** Source tree to run. Defaults to the code that `tested-code.ts` selects. */
  readonly code?: string | undefined;
  /** Command to run instead of a source tree's `cli/cli.ts`. */
  readonly command?: readonly string[];
  /** A command prefix, such as `["taskset", "-c", "0"]`. */
  readonly launcher?: readonly string[] | undefined;
  /** If false, `output` stays empty, so that a long run does not accumulate it in memory. */
  readonly isOutputStored?: boolean;
}

/** Starts `patina` with the given arguments, using the Node binary that runs the test. */
export function startPatina(args: readonly string[], options: StartOptions = {}): PatinaProcess {
  const { openFilesMax, launcher = [], isOutputStored = true } = options;
  // Preloaded modules and heap limits depend on the source modules' paths and sizes.
  const code = options.code ?? (options.env?.["NODE_OPTIONS"] === undefined ? undefined : ROOT);
  const patina = options.command ?? [process.execPath, cliScript(code)];
  const command = [...launcher, ...patina, ...args];
  const limited = ["sh", "-c", `ulimit -n ${openFilesMax} && exec "$@"`, "sh", ...command];
  const [program = "", ...rest] = openFilesMax === undefined ? command : limited;
  const child = spawn(program, rest, {
    stdio: ["pipe", "pipe", "pipe"],
    env: { ...process.env, ...options.env },
  });
  child.stdin.on("error", () => undefined);
  child.stdin.end(options.stdin ?? "");
  const output = { stdout: "", stderr: "" };
  for (const name of ["stdout", "stderr"] as const) {
    if (isOutputStored)
      child[name].on("data", (bytes: Buffer) => (output[name] += bytes.toString()));
    else child[name].resume();
  }
  const hasEnded = (): boolean => child.exitCode !== null || child.signalCode !== null;
  const ending = once(child, "close").then(([code, signal]): ProcessExit => {
    return { code: code as number | null, signal: signal as NodeJS.Signals | null, ...output };
  });
  return {
    child,
    ending,
    output,
    get hasEnded() {
      return hasEnded();
    },
    async end() {
      if (hasEnded()) return;
      const edges = childrenOf(child.pid);
      child.kill("SIGTERM");
      const hard = setTimeout(() => {
        for (const pid of edges) killQuietly(pid);
        child.kill("SIGKILL");
      }, END_LIMIT_MS);
      await ending;
      clearTimeout(hard);
    },
  };
}

/** Returns whether file systems can be mounted, which needs root and a kernel that allows it. */
export function canMount(): boolean {
  const folder = mkdtempSync(join(tmpdir(), "patina-mount-"));
  try {
    execFileSync("mount", ["-t", "tmpfs", "tmpfs", folder], { stdio: "ignore" });
    execFileSync("umount", [folder], { stdio: "ignore" });
    return true;
  } catch (error) {
    if (error instanceof Error) return false;
    throw error;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Runs `patina` with the given arguments and waits for it to exit. */
export async function runPatina(
  args: readonly string[],
  options: Pick<StartOptions, "code" | "env" | "stdin"> = {},
): Promise<ProcessExit> {
  const running = startPatina(args, options);
  const limit = setTimeout(() => void running.end(), LIMIT_MS);
  const ending = await running.ending;
  clearTimeout(limit);
  return ending;
}

function childrenOf(pid: number | undefined): number[] {
  try {
    const text = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim();
    return text === "" ? [] : text.split(" ").map(Number);
  } catch (error) {
    // The process has already exited, or this system has no /proc.
    if (error instanceof Error) return [];
    throw error;
  }
}

function killQuietly(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

const END_LIMIT_MS = 60_000;
