/** Entry point of the thread of `runCounted`. */
import { parentPort, workerData } from "node:worker_threads";
import { startCounting } from "./block-counts.ts";
import type { CountedCall, CountSteps } from "./step-counter.ts";

const takeSteps = await startCounting();
const countSteps: CountSteps = async (work) => {
  await takeSteps();
  await work();
  return await takeSteps();
};
const { module, name } = workerData as CountedCall;
const exported = (await import(module)) as Record<string, unknown>;
const run = exported[name] as (countSteps: CountSteps) => unknown;
parentPort?.postMessage(await run(countSteps));
