/**
 * Measures failover and healing times in the lab of `npm run test:network`, which needs root.
 *
 * Flags: --only TEXT runs the scenarios whose name contains the text, as in `--only healing`.
 * --outage-seconds N sets the length of the partitions (default 75).
 */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { describeMissingRequirements, sandboxCommand } from "#tests/network/lab/sandbox.ts";
import { type Bench, type BenchContext, rounded, type Sample } from "../support/measure.ts";
import { type Measurement, MEASUREMENTS } from "./measurements.ts";

export const bench: Bench = {
  about: "failover when packets disappear, and convergence after a partition (needs root)",
  figures: [],
  figuresFor: (flags) => selectMeasurements(flags).flatMap(({ figures }) => figures),
  defaultRuns: 3,
  run,
};

async function* run({ flags, note, progress }: BenchContext): AsyncIterable<Sample> {
  const missing = describeMissingRequirements();
  if (missing !== null) throw new Error(missing);
  const outageSeconds = Number(flags.get("outage-seconds") ?? 75);
  if (!(outageSeconds > 0)) throw new Error("--outage-seconds must be a positive number");
  const measurements = selectMeasurements(flags);
  if (measurements.length === 0) {
    const names = MEASUREMENTS.map(({ name }) => name);
    throw new Error(["--only matches none of these scenarios:", ...names].join("\n  "));
  }
  note(`partitions last ${outageSeconds} s`);
  for (;;) {
    const sample: Record<string, number> = {};
    for (const { name, figures } of measurements) {
      const values = await takeInSandbox(name, outageSeconds * 1_000);
      for (const [index, figure] of figures.entries()) sample[figure.name] = values[index]!;
      progress(`${name}: ${values.map(rounded).join(", ")}`);
    }
    yield sample;
  }
}

function selectMeasurements(flags: ReadonlyMap<string, string>): Measurement[] {
  return MEASUREMENTS.filter(({ name }) => name.includes(flags.get("only") ?? ""));
}

/**
 * Runs one measurement in a sandbox. The sandbox exits with this process, so an interrupted
 * benchmark leaves nothing behind.
 */
async function takeInSandbox(name: string, outageMs: number): Promise<number[]> {
  const script = join(import.meta.dirname, "take-measurement.ts");
  const [program, ...args] = sandboxCommand([process.execPath, script, name, String(outageMs)]);
  const { stdout } = await promisify(execFile)(program, args);
  return JSON.parse(stdout) as number[];
}
