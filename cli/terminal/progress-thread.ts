/**
 * The worker thread of `ProgressLine`. It periodically reads the current step's progress and prints
 * it.
 */
import { statSync } from "node:fs";
import { parentPort, workerData } from "node:worker_threads";
import { writeText } from "#watchdog/write-line.ts";
import { progressText, type ProgressStep } from "./progress.ts";

const { done, isTerminal } = workerData as {
  readonly done: BigInt64Array;
  readonly isTerminal: boolean;
};
let step: ProgressStep | null = null;
let sinceMs = performance.now();

parentPort?.on("message", (next: ProgressStep) => {
  step = next;
  sinceMs = performance.now();
});
setInterval(
  () => {
    if (step === null) return;
    const { name, total, file } = step;
    const bytes =
      file === null
        ? Number(Atomics.load(done, 0))
        : (statSync(file, { throwIfNoEntry: false })?.size ?? 0);
    const text = progressText({ name, total, bytes, elapsedMs: performance.now() - sinceMs });
    writeText(2, isTerminal ? `\r${text}\u001B[K` : `patina: ${text}\n`);
  },
  isTerminal ? 200 : 5_000,
);
