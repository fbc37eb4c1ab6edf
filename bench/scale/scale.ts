/** Compares the everyday costs of a platform with three regional clusters at two sizes. */
import { availableParallelism, loadavg } from "node:os";
import { LocalCluster, startMachine } from "../support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import { COSTS, FIGURES } from "./report.ts";
import { counterMemory, countWithThreads, measureWrites } from "./single-edge.ts";
import { Testbed } from "./testbed.ts";
import { measureRegions } from "./three-regions.ts";

/**
 * `--small N` and `--large N` set the apps per region, `--threads N` the threads of the largest edge, and
 * `--seconds N` the time over which idle CPU and disk writes are measured.
 */
export const bench: Bench = {
  about: "deploys, commands and edge failures in three regions with 10,000 and 100,000 apps each",
  defaultRuns: 1,
  figures: FIGURES,
  async *run(context) {
    for (;;) yield await measure(context);
  },
};

async function measure(context: BenchContext): Promise<Sample> {
  const flag = (name: string, fallback: number) => Number(context.flags.get(name) ?? fallback);
  const [seconds, threads] = [flag("seconds", 30), flag("threads", 64)];
  const [load = 0] = loadavg();
  if (load > availableParallelism() / 2)
    context.note(
      `**The computer was busy**, with a load average of ${load.toFixed(1)} before the run.`,
    );
  const machinePort = await startMachine(context.stack);
  const sample: Record<string, number> = {};
  const add = (name: string, value: number) => (sample[name] = (sample[name] ?? 0) + value);
  const ratio = (name: string, base: string) => (sample[name] ?? NaN) / (sample[base] ?? NaN);
  for (const [size, apps] of Object.entries({
    small: flag("small", 10_000),
    large: flag("large", 100_000),
  })) {
    await using cluster = await LocalCluster.create(context);
    const bed = new Testbed({ cluster, context, apps, machinePort });
    const figures = { apps, ...(await measureRegions(bed, seconds * 1_000)) };
    for (const [name, value] of Object.entries(figures)) add(`${name}, ${size}`, value);
    if (size === "small") {
      add("apps with wrong usage totals", await countWithThreads(bed, threads));
      const mib = add("usage counters with many threads", counterMemory(apps, threads));
      add("usage counters, relative to 2 threads", mib / counterMemory(apps, 2));
    } else {
      const [own, earlier] = await measureWrites(bed, seconds);
      add("disk writes at one deploy per second", own);
      add("disk writes, relative to 0.4", own / earlier);
    }
    for (const [name, count] of Object.entries(bed.faults)) add(name, count);
    bed.progress("finished");
  }
  for (const name of COSTS) add(name, ratio(`${name}, large`, `${name}, small`));
  add(
    "deploy after a takeover, relative to the usual",
    Math.max(
      ...["small", "large"].map((size) =>
        ratio(`deploy right after the takeover, ${size}`, `deploy to another region, ${size}`),
      ),
    ),
  );
  return sample;
}
