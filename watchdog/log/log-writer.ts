/** The loop of the thread that writes the process log. No other thread waits for standard error. */
import { createLogger } from "#base/logger.ts";
import { assert } from "#base/errors.ts";
import { writeLogLine } from "../write-line.ts";
import { sharedLogQueue } from "./shared-queue.ts";
import { writeLines } from "./write-lines.ts";

/**
 * Writes the queued lines for as long as the process runs, and calls `onIdle` whenever it has written all of
 * them. It never returns to the event loop.
 */
export function writeProcessLog(onIdle?: () => void): never {
  const queue = sharedLogQueue();
  assert(queue !== null, "the queue exists before its thread");
  const log = createLogger({ level: "warn", nowMs: () => Date.now(), write: writeLogLine });
  let reported = 0;
  let isFailing = false;
  const write = (lines: Uint8Array): number => {
    const lost = writeLines(STDERR, lines);
    isFailing = lost > 0;
    return lost;
  };
  for (;;) {
    while (queue.writeNext(write));
    const lines = (queue.dropped - reported) >>> 0;
    // While writes fail, this warning would be lost too, and cause another one.
    if (lines > 0 && !isFailing) {
      reported = (reported + lines) >>> 0;
      const msg = `${lines} log lines were dropped, because standard error did not accept them`;
      log.warn?.("log-lines-dropped", msg, { lines, pid: process.pid });
    }
    onIdle?.();
    queue.waitForLines();
  }
}

const STDERR = 2;
