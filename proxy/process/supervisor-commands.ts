/**
 * Runs the supervisor's commands in an edge process. They arrive as lines on standard input and run
 * one at a time. Replies go through the pipe that also carries the liveness signal
 * (`watchdog/core/pipe-messages.ts`).
 */
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";

/** The handler for each command. */
export interface CommandHandlers {
  /** Accepts connections alongside the active process, which has stalled. */
  cover(): Promise<void>;
  /** Extends `cover` to the TCP sockets of all threads, because the whole active process is unresponsive. */
  coverAll(): Promise<void>;
  /** Extends `cover` to all sockets, because the active process has died but cannot exit. */
  substitute(): Promise<void>;
  /** Starts serving in place of the active process, which has exited. */
  begin(): Promise<void>;
  /** Releases the resources that two processes cannot share. */
  handOver(): Promise<void>;
  /** Reacquires the resources that `handOver` released. */
  resume(): Promise<void>;
  /** Makes the new process of an upgrade the active one. */
  takeOver(): Promise<void>;
  /** The supervisor is stopping, so a drain must refuse new connections and not wait for idle ones. */
  closeIdle(): Promise<void>;
}

/** Runs commands until the input ends, and passes their errors to `onFailure`. */
export function followCommands(
  input: Readable,
  handlers: CommandHandlers,
  onFailure: (error: unknown) => void,
): void {
  let last: Promise<void> = Promise.resolve();
  createInterface({ input }).on("line", (line) => {
    const command = COMMANDS.find((one) => one === line);
    if (command !== undefined) last = last.then(() => handlers[command]()).catch(onFailure);
  });
}

const COMMANDS = [
  "cover",
  "coverAll",
  "substitute",
  "begin",
  "handOver",
  "resume",
  "takeOver",
  "closeIdle",
] as const;
