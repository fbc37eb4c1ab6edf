/**
 * Makes V8 compile the calling thread's request path, by sending requests through a private data plane.
 * Compiled code belongs to the thread, so the real data plane then starts with it.
 */
import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { startPrivatePlane, type PlaneSource } from "./private-plane.ts";
import { REQUESTS_PER_CLIENT, runClient, startMachine, type ProxyPorts } from "./traffic.ts";

export interface WarmUpPace {
  readonly signal: AbortSignal;
  /** Length of the pause after a batch of requests, relative to the CPU time that the batch has used. */
  readonly pauseFactor: number;
}

/**
 * Runs the warm-up until it is complete or `signal` aborts, and returns the number of requests that it has
 * sent. All of its sockets are closed when it settles.
 */
export async function warmUp(source: PlaneSource, pace: WarmUpPace): Promise<number> {
  const { signal } = pace;
  await using stack = new AsyncDisposableStack();
  const machinePort = await startMachine(stack);
  let requests = 0;
  for (const batches of BATCHES_BY_PLANE) {
    if (signal.aborted) break;
    await using planeStack = new AsyncDisposableStack();
    const { plane, ports } = await startPrivatePlane(source, machinePort, planeStack);
    retained.push(plane);
    for (let batch = 0; batch < batches && !signal.aborted; batch++) {
      requests += await runBatch(ports, batch, pace);
    }
  }
  return requests;
}

/** Runs concurrent clients, and then pauses so that the process that is serving gets the core. */
async function runBatch(ports: ProxyPorts, batch: number, pace: WarmUpPace): Promise<number> {
  const { signal: stop, pauseFactor } = pace;
  const signal = AbortSignal.any([stop, AbortSignal.timeout(BATCH_LIMIT_MS)]);
  setMaxListeners(CLIENTS, signal);
  const before = process.threadCpuUsage();
  const serials = Array.from({ length: CLIENTS }, (_, at) => batch * CLIENTS + at);
  const results = await Promise.allSettled(serials.map((one) => runClient(ports, one, signal)));
  if (stop.aborted) return 0;
  const failure = results.find((result) => result.status === "rejected");
  if (failure !== undefined) throw failure.reason;
  const { user, system } = process.threadCpuUsage(before);
  await sleep(((user + system) / 1_000) * pauseFactor);
  return CLIENTS * REQUESTS_PER_CLIENT;
}

/** V8 discards optimized code that refers to objects which have been freed. */
const retained: unknown[] = [];

/**
 * Code that has seen only one data plane is specialized for its objects and callbacks, and would be
 * discarded by the first real request. A short run with another plane prevents that.
 */
const BATCHES_BY_PLANE = [1, 40];
const CLIENTS = 10;
/** A batch takes a fraction of a second. One that gets an error page would never finish. */
const BATCH_LIMIT_MS = 10_000;
