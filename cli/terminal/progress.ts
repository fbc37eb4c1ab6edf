/**
 * Shows a command's progress on stderr: as a line that updates in place on a terminal, and
 * otherwise as a new line every few seconds. Short commands print nothing. A worker thread does the
 * printing, because SQLite blocks the main thread.
 */
import { Worker } from "node:worker_threads";
import type { Progress } from "#base/progress.ts";

/** The message that announces a new step to the progress thread. */
export interface ProgressStep {
  readonly name: string;
  readonly total: number | null;
  /** A file whose size measures the progress, or null to use the byte counter. */
  readonly file: string | null;
}

/** A progress display for one command. Call `close` when the work is finished. */
export class ProgressLine implements Progress {
  readonly #done = new BigInt64Array(new SharedArrayBuffer(8));
  readonly #thread: Worker;

  constructor() {
    this.#thread = new Worker(new URL("./progress-thread.ts", import.meta.url), {
      name: "progress",
      workerData: { done: this.#done, isTerminal: process.stderr.isTTY },
    });
    this.#thread.unref();
    // Ignore errors, because the command works without a progress display.
    this.#thread.on("error", () => undefined);
  }

  step(name: string, total: number | null, file?: string): void {
    Atomics.store(this.#done, 0, 0n);
    const step: ProgressStep = { name, total, file: file ?? null };
    this.#thread.postMessage(step);
  }

  add(bytes: number): void {
    Atomics.add(this.#done, 0, BigInt(bytes));
  }

  /** Stops the thread and erases the progress line. Call it before printing anything else. */
  async close(): Promise<void> {
    await this.#thread.terminate();
    if (process.stderr.isTTY) process.stderr.write("\r\u001B[K");
  }
}

/** Runs `work` and displays its progress until it finishes. */
export async function withProgress<T>(work: (progress: Progress) => Promise<T>): Promise<T> {
  const line = new ProgressLine();
  try {
    return await work(line);
  } finally {
    await line.close();
  }
}

/** A snapshot of one step's progress. `total` is null if it is unknown. */
interface StepProgress {
  readonly name: string;
  readonly total: number | null;
  readonly bytes: number;
  readonly elapsedMs: number;
}

/**
 * Formats progress as `packing: 120.0 MiB of 285.0 MiB, 42 %`, or as the elapsed time if the total
 * is unknown.
 */
export function progressText({ name, total, bytes, elapsedMs }: StepProgress): string {
  if (total === null) return `${name}: ${Math.round(elapsedMs / 1_000)} s`;
  const percent = total === 0 ? 100 : Math.min(100, Math.floor((bytes / total) * 100));
  return `${name}: ${sizeText(Math.min(bytes, total))} of ${sizeText(total)}, ${percent} %`;
}

/** Formats a number of bytes in KiB or MiB. */
export function sizeText(bytes: number): string {
  if (bytes < 1024 * 1024) return `${Math.ceil(bytes / 1024)} KiB`;
  return `${(bytes / 1024 / 1024).toFixed(1)} MiB`;
}
