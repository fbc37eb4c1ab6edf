/**
 * Writes to file descriptors without Node's streams. In a worker thread, `console` and
 * `process.stderr` go through the main thread, which may be stuck.
 */
import { fstatSync, writeSync } from "node:fs";
import type { LogLevel } from "#base/logger.ts";
import { sharedLogQueue } from "./log/shared-queue.ts";

/**
 * Result of a write. `gone` means that the reader closed its end, and `full` that it is not
 * reading.
 */
type WriteOutcome = "written" | "full" | "gone" | "failed";

/** Synchronously writes `text`, or as much of it as the descriptor accepts. Never throws. */
export function writeText(fd: number, text: string): WriteOutcome {
  try {
    let rest = Buffer.from(text);
    while (rest.length > 0) rest = rest.subarray(writeSync(fd, rest));
    return "written";
  } catch (error) {
    return outcomeOf(error);
  }
}

/**
 * Queues a complete line for stderr, or writes it if the process has no log thread. If stderr is the
 * systemd journal, the line is prefixed with its priority, as in sd-daemon(3). `severity` is a log
 * level or a syslog number.
 */
export function writeLogLine(line: string, severity: LogLevel | number): void {
  const priority = typeof severity === "number" ? severity : PRIORITIES[severity];
  const text = IS_JOURNAL ? `<${priority}>${line}` : line;
  const queue = sharedLogQueue();
  if (queue === null) writeText(2, text);
  else queue.push(text);
}

/**
 * Returns true if stderr is the journal. `JOURNAL_STREAM` may be set although stderr was
 * redirected.
 */
function isJournal(): boolean {
  const stream = process.env["JOURNAL_STREAM"];
  if (stream === undefined) return false;
  const { dev, ino } = fstatSync(2);
  return stream === `${dev}:${ino}`;
}

const IS_JOURNAL = isJournal();

const PRIORITIES: Readonly<Record<LogLevel, number>> = {
  error: 3,
  warn: 4,
  info: 6,
  debug: 7,
  trace: 7,
};

function outcomeOf(error: unknown): WriteOutcome {
  const code = error instanceof Error && "code" in error ? error.code : undefined;
  if (code === "EAGAIN") return "full";
  return code === "EPIPE" || code === "EBADF" || code === "ECONNRESET" ? "gone" : "failed";
}
