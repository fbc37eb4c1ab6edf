/**
 * Patina's latency beside nginx's at the same constant rate, exact enough for a tenth of a millisecond.
 *
 * They take turns of a second, and whose turn it is not is stopped. A virtual machine itself pauses for some
 * milliseconds several times a second, which is more than 1 % of the time, so two figures are taken: the p99
 * of all requests, which is mostly the machine's; and the median of the p99 of each 100 ms, which leaves out
 * whatever happens in fewer than half of these windows, also where that is the proxy's doing.
 */
import { closeSync, openSync, writeSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { percentile, type BenchContext } from "../measure.ts";
import type { Case } from "./cases.ts";
import type { Rival } from "./native-rivals.ts";
import { buildPacedLoad, startPacedLoad } from "./paced-load.ts";
import { onlyRuns } from "./rivals.ts";
import { addTo, type Samples } from "./samples.ts";

export interface AddedLatencyParts {
  readonly context: BenchContext;
  readonly folder: string;
  /** All that run. */
  readonly rivals: readonly Rival[];
  readonly samples: Samples;
  /** Of each rival in each run. */
  readonly seconds: number;
  /** Requests per second. */
  readonly rate: number;
}

/** Adds the figures of nginx and of each Patina to the samples. */
export async function measureAddedLatency(one: Case, parts: AddedLatencyParts): Promise<void> {
  const { context, rivals, samples, seconds, rate } = parts;
  await using stack = new AsyncDisposableStack();
  keepCoresAwake(stack, context);
  const program = buildPacedLoad(parts.folder);
  const loads = rivals
    .filter(({ name }) => name === "nginx" || name.startsWith("patina"))
    .map((rival) => {
      const options = { stack, program, port: rival.port, connections: CONNECTIONS, rate };
      return { rival, ask: startPacedLoad(one, options) };
    });
  const uncounted = Math.ceil((rate * LEAD_IN_MS) / 1_000);
  const inWindow = Math.ceil((rate * WINDOW_MS) / 1_000);
  const measure = async (turnCount: number): Promise<Map<Rival, number[][]>> => {
    const windowsByRival = new Map(loads.map(({ rival }): [Rival, number[][]] => [rival, []]));
    for (let turn = 0; turn < turnCount; turn++) {
      for (const { rival, ask } of loads) {
        onlyRuns(rival, rivals);
        const left = (await ask(uncounted + inWindow * WINDOWS_PER_TURN)).slice(uncounted);
        while (left.length > 0) windowsByRival.get(rival)?.push(left.splice(0, inWindow));
      }
    }
    return windowsByRival;
  };
  await measure(WARM_UP_TURNS);
  for (const sample of samples) {
    for (const [rival, windows] of await measure(seconds)) {
      const [p50, p99] = [percentile(windows.flat(), 0.5), percentile(windows.flat(), 0.99)];
      const ofWindows = windows.map((latenciesMs) => percentile(latenciesMs, 0.99));
      const median = percentile(ofWindows, 0.5);
      addTo(sample, one.name, rival, { "paced p50": p50, "paced p99": p99, "window p99": median });
      const told = `p50 ${p50.toFixed(3)} ms, p99 ${p99.toFixed(3)}, of a window ${median.toFixed(3)}`;
      context.say(`  ${rival.name.padEnd(10)} ${told}`);
    }
  }
}

/**
 * An idle virtual core is given back to the host, and comes back milliseconds late. While this file is open
 * with a limit of 0, idle cores poll: see "PM Quality Of Service Interface" in the kernel's documentation.
 */
function keepCoresAwake(stack: AsyncDisposableStack, { note }: BenchContext): void {
  try {
    const fd = openSync("/dev/cpu_dma_latency", "r+");
    stack.defer(() => closeSync(fd));
    writeSync(fd, new Int32Array([0]));
  } catch (error) {
    note(`idle cores sleep, which adds to all latencies: ${errorText(error)}`);
  }
}

const WINDOW_MS = 100;
/** The timers of a process that was stopped fire together, and take some periods to drift apart again. */
const WINDOWS_PER_TURN = 10;
/** Not counted: all threads of a stopped process wake at once, and its timers are overdue. */
const LEAD_IN_MS = 20;
const WARM_UP_TURNS = 2;
/** So that one slow answer holds up no others. */
const CONNECTIONS = 64;
