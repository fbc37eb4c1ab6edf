/** A named network namespace, and the programs that run in it. */
import { type ChildProcessWithoutNullStreams, execFile, spawn } from "node:child_process";
import { dlopen } from "node:ffi";
import { closeSync, openSync } from "node:fs";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

export class Namespace {
  readonly name: string;
  /** The command prefix that runs a program in the namespace. */
  readonly launcher: readonly [string, string];

  constructor(name: string) {
    this.name = name;
    this.launcher = ["nsenter", `--net=/run/netns/${name}`];
  }

  /** Runs a program to completion and returns its output. Rejects if the program fails. */
  async run(command: readonly string[], input = ""): Promise<string> {
    return await run([...this.launcher, ...command], input);
  }

  /** Runs `ip` commands, each given without the leading `ip`. */
  async ip(commands: readonly string[]): Promise<void> {
    await this.run(["ip", "-batch", "-"], commands.join("\n"));
  }

  /** Starts a program. */
  start(command: readonly string[]): ChildProcessWithoutNullStreams {
    const [program, ...args] = [...this.launcher, ...command];
    return spawn(program, args);
  }

  /** Starts a Node script and waits for its first line of output. Later lines go to `onLine`. */
  async startServer(
    path: string,
    args: readonly string[],
    onLine?: (line: string) => void,
  ): Promise<void> {
    const child = this.start([process.execPath, path, ...args]);
    let errors = "";
    child.stderr.on("data", (chunk: Buffer) => (errors += chunk.toString()));
    const lines = createInterface({ input: child.stdout });
    await new Promise<void>((resolve, reject) => {
      child.once("close", () => reject(new Error(`${path} exited during startup:\n${errors}`)));
      lines.once("line", () => {
        if (onLine !== undefined) lines.on("line", onLine);
        resolve();
      });
    });
  }

  /**
   * Calls a synchronous function in the namespace. The sockets that it creates stay there. A server binds
   * synchronously only if `listen` is called without an address.
   */
  enter(action: () => void): void {
    const outer = openSync("/proc/thread-self/ns/net", "r");
    const inner = openSync(`/run/netns/${this.name}`, "r");
    try {
      setNamespace(inner);
      action();
    } finally {
      setNamespace(outer);
      for (const fd of [outer, inner]) closeSync(fd);
    }
  }

  /** Sends a signal to every process in the namespace. Returns the number of processes. */
  async signal(signal: NodeJS.Signals): Promise<number> {
    const pids = (await run(["ip", "netns", "pids", this.name]))
      .split("\n")
      // This process is listed if it calls `enter` at that moment.
      .filter((pid) => pid !== "" && Number(pid) !== process.pid);
    for (const pid of pids) {
      try {
        process.kill(Number(pid), signal);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
      }
    }
    return pids.length;
  }

  /** Kills every process in the namespace and deletes it, together with its links. */
  async remove(): Promise<void> {
    // A supervisor may start a new process between the listing and the signal.
    while ((await this.signal("SIGKILL")) > 0);
    await run(["ip", "netns", "delete", this.name]);
  }
}

/** Runs a program in the sandbox's own namespace and returns its output. */
export async function run(command: readonly string[], input = ""): Promise<string> {
  const [program = "", ...args] = command;
  const result = promisify(execFile)(program, args);
  // A program may exit without reading its input. Its exit code shows whether that is a failure.
  result.child.stdin?.on("error", () => undefined).end(input);
  return (await result).stdout;
}

function setNamespace(fd: number): void {
  const { functions } = dlopen(null, { setns: { arguments: ["i32", "i32"], return: "i32" } });
  if (functions.setns(fd, 0) !== 0) throw new Error("cannot enter a network namespace");
}

/**
 * Returns the `ip` command that creates a bridge. Without a fixed MAC address, a bridge uses the lowest of its
 * ports. A new host could then change it, and the others would send to the old one for about 40 seconds.
 */
export function addBridge(name: string): string {
  return `link add name ${name} address 02:00:00:00:00:01 up type bridge`;
}
