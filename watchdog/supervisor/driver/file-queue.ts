/**
 * Runs the supervisor's file operations after startup. They run in order and one at a time, so a stalled disk
 * leaves the rest of libuv's pool free for the webhook's DNS lookups.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialQueue } from "#base/serial-task.ts";
import { withinLimit } from "#base/time-limit.ts";

export class FileQueue {
  readonly #log: Logger;
  readonly #enqueue = serialQueue();
  #queued = 0;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Settles like `task`, or rejects if the queue is full. */
  async run<Value>(task: () => Promise<Value>): Promise<Value> {
    if (this.#queued >= QUEUED_MAX) throw new Error("too many operations are waiting for the disk");
    this.#queued += 1;
    return await this.#enqueue(task).finally(() => (this.#queued -= 1));
  }

  /** Like `run`, but only logs a disk error, which must not prevent serving. `effect` is the message. */
  async attempt(file: string, effect: string, task: () => Promise<void>): Promise<void> {
    try {
      await this.run(task);
    } catch (error) {
      this.#log.warn?.("supervisor-file-lost", effect, { file, error: errorText(error) });
    }
  }

  /** Waits up to `limitMs` for the operations that are queued now. */
  async settle(limitMs: number): Promise<void> {
    await withinLimit(
      this.#enqueue(() => Promise.resolve()),
      limitMs,
      null,
    );
  }
}

/** A restart or an upgrade needs fewer than ten operations. */
const QUEUED_MAX = 256;
