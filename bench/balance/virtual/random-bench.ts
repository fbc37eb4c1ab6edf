/**
 * Compares the picker's mean latency with that of least-requests on generated scenarios, in virtual time.
 *
 * Flags: --seeds N sets the number of scenarios, and --first SEED the first of them.
 */
import { setImmediate } from "node:timers/promises";
import type { Bench, BenchContext, Sample } from "../../support/measure.ts";
import { runRandom } from "./random-run.ts";
import { drawScenario } from "./random-scenario.ts";
import { patina } from "./virtual-edge.ts";
import { type BalancerFactory, leastConnections } from "./virtual-run.ts";

/** The picker's mean latency, relative to that of the rivals. */
export interface Ratios {
  readonly toLocal: number;
  /** The ratio to the better of least-requests in the local region and over all regions. */
  readonly toBest: number;
}

const OVER_LOCAL = "scenarios over 1.2 times local least-requests";
const OVER_BEST = "scenarios over twice the better least-requests";
const MEAN_RATIO = "geometric mean of the ratio to the better least-requests";

export const bench: Bench = {
  about:
    "load balancing on 1,000 generated scenarios in virtual time, compared with least-requests",
  figures: [
    { name: OVER_LOCAL, unit: "%", target: { atMost: 1 } },
    { name: OVER_BEST, unit: "%", target: { atMost: 2 } },
    { name: MEAN_RATIO, unit: "x", target: { atMost: 1.07 } },
  ],
  defaultRuns: 1,
  run,
};

export function compareOnSeed(seed: number): Ratios {
  const scenario = drawScenario(seed);
  const paddedMeanMs = (balancer: BalancerFactory): number => {
    const { visitors } = runRandom(scenario, balancer, seed);
    return PADDING_MS + visitors.reduce((sum, one) => sum + one.latencyMs, 0) / visitors.length;
  };
  const ownMs = paddedMeanMs(patina());
  const localMs = paddedMeanMs(leastConnections(({ region }) => region === "local"));
  const globalMs = paddedMeanMs(leastConnections(() => true));
  return { toLocal: ownMs / localMs, toBest: ownMs / Math.min(localMs, globalMs) };
}

export function geometricMean(values: readonly number[]): number {
  return Math.exp(values.reduce((sum, value) => sum + Math.log(value), 0) / values.length);
}

async function* run({ flags, progress }: BenchContext): AsyncIterable<Sample> {
  const seeds = Number(flags.get("seeds") ?? 1_000);
  for (let first = Number(flags.get("first") ?? 1); ; first += seeds) {
    const all: Ratios[] = [];
    for (let seed = first; seed < first + seeds; seed += 1) {
      const { toLocal, toBest } = compareOnSeed(seed);
      all.push({ toLocal, toBest });
      if (toLocal > 1.2 || toBest > 2)
        progress(`seed ${seed}: ${toLocal.toFixed(2)}x local, ${toBest.toFixed(2)}x the better`);
      // Signals are handled only between event-loop iterations.
      await setImmediate();
    }
    yield {
      [OVER_LOCAL]: (100 * all.filter(({ toLocal }) => toLocal > 1.2).length) / seeds,
      [OVER_BEST]: (100 * all.filter(({ toBest }) => toBest > 2).length) / seeds,
      [MEAN_RATIO]: geometricMean(all.map(({ toBest }) => toBest)),
    };
  }
}

/** Added to every mean, so that differences which no visitor notices do not give large ratios. */
const PADDING_MS = 5;
