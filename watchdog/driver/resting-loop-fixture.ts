/** A thread that attaches its event loop, and blocks in the way that its first message names. */
import { execFileSync } from "node:child_process";
import { parentPort, workerData } from "node:worker_threads";
import { attachLoop } from "../attach-loop.ts";
import type { LoopBeatPlan } from "../types.ts";

export interface RestingLoopData {
  readonly plan: LoopBeatPlan;
  /** The thread sets it to 1 before it blocks, and resumes when it is 0 again. */
  readonly isBlocked: Int32Array;
  /** The child process exits when this file exists. */
  readonly releaseFile: string;
}

const { plan, isBlocked, releaseFile } = workerData as RestingLoopData;
attachLoop(plan).beat.enter("steady");
parentPort?.on("message", (kind: string) => {
  Atomics.store(isBlocked, 0, 1);
  if (kind === "a lock") Atomics.wait(isBlocked, 0, 1);
  else if (kind === "a child process")
    execFileSync("sh", [
      "-c",
      'touch "$0.wait"; until [ -e "$0" ]; do sleep 0.05; done',
      releaseFile,
    ]);
  else while (Atomics.load(isBlocked, 0) === 1);
});
