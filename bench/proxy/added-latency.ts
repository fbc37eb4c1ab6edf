/**
 * Patina's latency beside nginx's at the same constant rate, exact enough for a tenth of a millisecond.
 *
 * They take turns of 100 ms, and whose turn it is not is stopped. A virtual machine itself pauses for some
 * milliseconds several times a second, which is more than 1 % of the time, so two figures are taken: the p99
 * of all requests, which is mostly the machine's; and the median of the turns' p99, which leaves out
 * whatever happens in fewer than half of the turns, also where that is the proxy's doing.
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
  const requests = uncounted + Math.ceil((rate * TURN_MS) / 1_000);
  const measure = async (turnCount: number): Promise<Map<Rival, number[][]>> => {
    const turnsByRival = new Map(loads.map(({ rival }): [Rival, number[][]] => [rival, []]));
    for (let turn = 0; turn < turnCount; turn++) {
      for (const { rival, ask } of loads) {
        onlyRuns(rival, rivals);
        turnsByRival.get(rival)?.push((await ask(requests)).slice(uncounted));
      }
    }
    return turnsByRival;
  };
  await measure(WARM_UP_TURNS);
  for (const sample of samples) {
    for (const [rival, turns] of await measure((seconds * 1_000) / TURN_MS)) {
      const [p50, p99] = [percentile(turns.flat(), 0.5), percentile(turns.flat(), 0.99)];
      const ofTurns = turns.map((latenciesMs) => percentile(latenciesMs, 0.99));
      const median = percentile(ofTurns, 0.5);
      addTo(sample, one.name, rival, { "paced p50": p50, "paced p99": p99, "turn p99": median });
      const told = `p50 ${p50.toFixed(3)} ms, p99 ${p99.toFixed(3)}, of a turn ${median.toFixed(3)}`;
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

const TURN_MS = 100;
/** Not counted: all threads of a stopped process wake at once, and its timers are overdue. */
const LEAD_IN_MS = 20;
const WARM_UP_TURNS = 20;
/** So that one slow answer holds up no others. */
const CONNECTIONS = 64;
