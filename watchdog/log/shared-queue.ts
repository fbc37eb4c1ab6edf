/** Gives every thread of a process access to the queue of its log. */
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import { LogQueue } from "./log-queue.ts";

/** Creates the queue, for this thread and those that it starts later. */
export function shareLogQueue(): LogQueue {
  const memory = LogQueue.allocate(QUEUE_BYTES);
  setEnvironmentData(KEY, memory);
  queue = new LogQueue(memory);
  return queue;
}

/** Returns the queue of the log thread, or null in a process that has none, such as a command. */
export function sharedLogQueue(): LogQueue | null {
  if (queue !== undefined) return queue;
  const memory = getEnvironmentData(KEY);
  return (queue = memory instanceof SharedArrayBuffer ? new LogQueue(memory) : null);
}

let queue: LogQueue | null | undefined;
const KEY = "patina.logQueue";
/** Holds about 4,000 lines. */
const QUEUE_BYTES = 2 ** 20;
