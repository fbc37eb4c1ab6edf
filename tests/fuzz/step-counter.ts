/**
 * Measures work in steps instead of time, so that a test can bound it on a loaded host.
 *
 * A step is one execution of a basic block of Patina's code, as V8's block coverage counts it. V8 adds
 * the counters only to code that it compiles afterwards, so the measured code runs on a new thread
 * (`counting-thread.ts`).
 */
import { once } from "node:events";
import { Worker } from "node:worker_threads";

export interface Steps {
  readonly count: number;
  /** The function that took the most steps, for failure messages. */
  readonly hottest: string;
}

/** Runs `work`, and returns the steps that its thread took meanwhile. */
export type CountSteps = (work: () => unknown) => Promise<Steps>;

export interface CountedCall {
  readonly module: string;
  readonly name: string;
  readonly input: unknown;
}

/** Calls a module's export with a `CountSteps` and `input` on a new thread, and returns its result. */
export async function runCounted<Result>(
  module: URL,
  name: string,
  input?: unknown,
): Promise<Result> {
  const worker = new Worker(new URL("counting-thread.ts", import.meta.url), {
    workerData: { module: module.href, name, input } satisfies CountedCall,
    // Cached bytecode has no counters.
    env: { ...process.env, NODE_DISABLE_COMPILE_CACHE: "1" },
    execArgv: [],
  });
  const exited = once(worker, "exit").then(([code]) => {
    throw new Error(`the thread exited with code ${code} before ${name} returned`);
  });
  try {
    const [result] = await Promise.race([once(worker, "message"), exited]);
    return result as Result;
  } finally {
    await worker.terminate();
  }
}
