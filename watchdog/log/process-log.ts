/**
 * Moves the writes of a process's log to a dedicated thread.
 *
 * A descriptor's non-blocking flag cannot replace that thread. It has no effect on a file, and every process
 * that shares the descriptor can clear it.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { waitAtExit } from "../bounded-exit.ts";
import { smallHeap } from "../thread-heap.ts";
import { sharedLogQueue, shareLogQueue } from "./shared-queue.ts";

/** Starts the log unless it has a queue already. Call it on the main thread, before other threads that log start. */
export function startProcessLog(): void {
  if (sharedLogQueue() !== null) return;
  queueProcessLog();
  startLogThread();
}

export function startLogThread(): void {
  // There is deliberately no error listener. If the thread dies, the process exits and is restarted.
  new Worker(new URL("./log-thread.ts", import.meta.url), {
    name: "log",
    resourceLimits: smallHeap(1),
  }).unref();
}

/** Redirects the log to its queue. The caller must then start a thread that runs `writeProcessLog`. */
export function queueProcessLog(): void {
  const started = shareLogQueue();
  // Node's own warnings, and the console of every thread, would otherwise block the main thread.
  process.stderr.write = (chunk: string | Uint8Array, ...rest: unknown[]): boolean => {
    const text = Buffer.from(chunk).toString();
    started.push(text.endsWith("\n") ? text : `${text}\n`);
    const done = rest.at(-1);
    if (typeof done === "function") process.nextTick(done);
    return true;
  };
  waitAtExit(() => {
    const neverNotified = new Int32Array(new SharedArrayBuffer(4));
    const deadlineMs = performance.now() + FLUSH_LIMIT_MS;
    while (isFlushing(deadlineMs)) Atomics.wait(neverNotified, 0, 0, FLUSH_POLL_MS);
    return started.queuedBytes === 0;
  });
}

/** Resolves when the queued lines have been written, or after `limitMs`. Call it before a SIGKILL. */
export async function flushProcessLog(limitMs: number): Promise<void> {
  const deadlineMs = performance.now() + limitMs;
  while (isFlushing(deadlineMs)) await sleep(FLUSH_POLL_MS);
}

function isFlushing(deadlineMs: number): boolean {
  const { queuedBytes = 0, writingMs = 0 } = sharedLogQueue() ?? {};
  return queuedBytes > 0 && writingMs < BLOCKED_MS && performance.now() < deadlineMs;
}

/** A reader that accepts nothing for this long is not waited for. */
const BLOCKED_MS = 1_000;
/** An error during startup can be logged before the thread runs, which takes seconds on a slow CPU. */
const FLUSH_LIMIT_MS = 10_000;
const FLUSH_POLL_MS = 2;
