/**
 * Measures work in steps instead of time, so that a test can bound it on a loaded host.
 *
 * A step is one execution of a basic block of Patina's code, as V8's block coverage counts it. V8 adds
 * the counters only to code that it compiles afterwards, so the measured code runs on a new thread
 * or in a new process.
 */
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { Worker } from "node:worker_threads";

export interface Steps {
  readonly count: number;
  /** The function that took the most steps, for failure messages. */
  readonly hottest: string;
  /** Number of times that an app's settings were compiled. */
  readonly compilations: number;
}

/** Runs `work`, and returns the steps that its thread took meanwhile. */
export type CountSteps = (work: () => unknown) => Promise<Steps>;

export interface CountedCall {
  readonly module: string;
  readonly name: string;
}

/** Calls a module's export with a `CountSteps` on a new thread, and returns its result. */
export async function runCounted<Result>(module: URL, name: string): Promise<Result> {
  const worker = new Worker(new URL("counting-thread.ts", import.meta.url), {
    workerData: { module: module.href, name } satisfies CountedCall,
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

/** The threads of an edge that all apps share, by the name of their entry point. */
export const SHARED_THREADS = {
  "edge-main.ts": "proxy",
  "table-thread.ts": "table",
  "replica-thread.ts": "api",
} as const;
export type SharedThread = (typeof SHARED_THREADS)[keyof typeof SHARED_THREADS];

/** Returns the environment with which an edge counts its steps. It puts sockets into `directory`. */
export function countingEnvironment(directory: string): Record<string, string> {
  const preload = new URL("counting-preload.ts", import.meta.url);
  return { NODE_OPTIONS: `--import=${preload.href}`, PATINA_TEST_STEPS: directory };
}

/** Returns the steps of the busiest thread of one kind since the last call, among all counting edges. */
export async function takeStepsOf(directory: string, thread: SharedThread): Promise<Steps> {
  const sockets = readdirSync(directory).filter((name) => name.startsWith(thread));
  if (sockets.length === 0) throw new Error(`no ${thread} thread counts its steps`);
  const all = await Promise.all(
    sockets.map(async (name) => (await json(connect(join(directory, name)))) as Steps),
  );
  return all.reduce((most, one) => (one.count > most.count ? one : most));
}
