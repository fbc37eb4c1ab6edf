/**
 * Entry point of the benchmarks: `npm run bench -- NAME [--runs N] [--json FILE] [--flag VALUE]`.
 * Without a name, it lists the benchmarks. `npm run bench -- compare A.json B.json` compares two
 * reports, and `npm run bench -- publish` regenerates the figures in the documentation.
 *
 * The exit code is 0 whether or not targets are met, 1 if a benchmark failed, and 2 for an invalid
 * command line.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { bench as audit } from "./audit.ts";
import { bench as balance } from "./balance/balance.ts";
import { bench as balanceRandom } from "./balance/virtual/random-bench.ts";
import { bench as capacity } from "./capacity/capacity.ts";
import { bench as certificates } from "./certificates.ts";
import { bench as change } from "./change.ts";
import { bench as changeCost } from "./change-cost/change-cost.ts";
import { bench as checkpoint } from "./checkpoint.ts";
import { bench as churn } from "./churn.ts";
import { compareReports } from "./compare.ts";
import { bench as corrosion } from "./corrosion/corrosion.ts";
import { bench as everyday } from "./everyday/everyday.ts";
import { bench as fleet } from "./fleet/fleet.ts";
import { bench as footprint } from "./footprint/footprint.ts";
import { bench as http3 } from "./http3.ts";
import { bench as kubernetes } from "./kubernetes/kubernetes.ts";
import { bench as memory } from "./edge-memory.ts";
import {
  describeMachine,
  describeResult,
  describeSample,
  machineFacts,
  summarise,
  takeSamples,
  type Bench,
  type BenchReport,
  type Sample,
} from "./support/measure.ts";
import { describeSteal, StealGuard } from "./support/steal.ts";
import { bench as neighbour } from "./neighbour/neighbour.ts";
import { bench as network } from "./network/network.ts";
import { bench as newEdge } from "./new-edge/new-edge.ts";
import { bench as observability } from "./observability/observability.ts";
import { bench as platform } from "./platform/platform.ts";
import { bench as budget } from "./proxy/budget.ts";
import { bench as proxy } from "./proxy/proxy.ts";
import { publish, PUBLISH_USAGE } from "./publish/publish.ts";
import { bench as purge } from "./purge.ts";
import { bench as outbound } from "./outbound/outbound.ts";
import { bench as relay } from "./relay/relay.ts";
import { bench as restricted } from "./restricted-hosts.ts";
import { bench as quic } from "./quic.ts";
import { bench as scale } from "./scale/scale.ts";
import { bench as soak } from "./soak/soak.ts";
import { bench as stall } from "./stall.ts";
import { bench as storm } from "./storm/storm.ts";
import { bench as restart } from "./restart.ts";
import { bench as table } from "./table/table.ts";
import { bench as tcpDns } from "./tcp-dns/tcp-dns.ts";
import { bench as warmUp } from "./capacity/warm-up.ts";

const BENCHES: Readonly<Record<string, Bench>> = {
  audit,
  balance,
  "balance-random": balanceRandom,
  budget,
  capacity,
  certificates,
  change,
  "change-cost": changeCost,
  checkpoint,
  churn,
  corrosion,
  everyday,
  fleet,
  footprint,
  http3,
  kubernetes,
  memory,
  neighbour,
  network,
  "new-edge": newEdge,
  observability,
  outbound,
  platform,
  proxy,
  purge,
  relay,
  restricted,
  quic,
  scale,
  soak,
  stall,
  storm,
  restart,
  table,
  "tcp-dns": tcpDns,
  "warm-up": warmUp,
};
/** Benchmarks that no longer exist, with the arguments of the ones that replaced them. */
const REPLACEMENTS: Readonly<Record<string, string>> = {
  catchup: "checkpoint --sync yes",
  start: "restart",
};
const RUNS = 5;
const COMPARE_USAGE = "usage: npm run bench -- compare BEFORE.json AFTER.json";
/** The exit code that a shell reports for a process killed by SIGINT. */
const EXIT_INTERRUPTED = 130;

process.exit(await main(process.argv.slice(2)));

async function main(args: readonly string[]): Promise<number> {
  const [name, ...rest] = args;
  if (name === "compare") return compare(rest);
  const flags = parseFlags(rest);
  if (name === "publish") return await publish(flags, print);
  if (name === undefined) {
    for (const [one, { about }] of Object.entries(BENCHES)) print(`${one.padEnd(15)} ${about}`);
    print(`\nusage: npm run bench -- NAME [--runs ${RUNS}] [--json FILE]`);
    print(COMPARE_USAGE);
    print(PUBLISH_USAGE);
    return 0;
  }
  if (Object.hasOwn(REPLACEMENTS, name)) {
    print(`${name} was removed; use "npm run bench -- ${REPLACEMENTS[name]}"`);
    return 2;
  }
  const bench = BENCHES[name];
  const runs = Number(flags?.get("runs") ?? bench?.defaultRuns ?? RUNS);
  if (!bench || !flags || !Number.isInteger(runs) || runs < 1) {
    print(`usage: npm run bench -- ${Object.keys(BENCHES).join("|")} [--runs N] [--json FILE]`);
    return 2;
  }
  const report = await measure({ name, bench, runs, flags });
  if (report === null) return 1;
  const file = flags.get("json");
  if (file !== undefined) writeFileSync(file, `${JSON.stringify(report, null, 2)}\n`);
  bench.write?.(report, flags);
  return 0;
}

function compare(files: readonly string[]): number {
  const [before, after] = files.map(
    (file) => JSON.parse(readFileSync(file, "utf8")) as BenchReport,
  );
  if (before === undefined || after === undefined || files.length > 2) {
    print(COMPARE_USAGE);
    return 2;
  }
  print(compareReports(before, after));
  return 0;
}

/** Runs the benchmark and returns its report, or null if it failed. */
async function measure(options: {
  readonly name: string;
  readonly bench: Bench;
  readonly runs: number;
  readonly flags: ReadonlyMap<string, string>;
}): Promise<BenchReport | null> {
  const { name, bench, runs, flags } = options;
  const machine = machineFacts();
  print(`${name}: ${bench.about}\n${describeMachine(machine)}`);
  const samples: Sample[] = [];
  const notes: string[] = [];
  const note = (line: string): void => {
    notes.push(line);
    print(`  ${line}`);
  };
  const stack = new AsyncDisposableStack();
  const ending = createCleanup(stack);
  const progress = (line: string): void => print(`  ${line}`);
  const steal = new StealGuard(progress);
  const specs = [...(bench.figuresFor?.(flags) ?? []), ...bench.figures];
  try {
    for await (const sample of takeSamples(bench, { runs, flags, stack, steal, note, progress })) {
      samples.push(sample);
      if (!bench.format) print(`run ${samples.length}: ${describeSample(specs, sample)}`);
    }
  } catch (error) {
    // After an interrupt, the cleanup makes the benchmark fail. That error is only a symptom, so do
    // not print it.
    if (!ending.hasBegun) print(`${name} failed: ${describeError(error)}`);
    return null;
  } finally {
    await ending.end();
  }
  const figures = summarise(specs, samples);
  const report = { bench: name, machine, notes, samples, figures, steal: steal.report() };
  if (bench.format) print(bench.format(report));
  else {
    print(`median of ${samples.length}:`);
    for (const figure of figures) print(`  ${describeResult(figure)}`);
  }
  print(describeSteal(report.steal));
  return report;
}

interface Cleanup {
  readonly hasBegun: boolean;
  end(): Promise<void>;
}

/**
 * Creates the cleanup, which runs once: after the last run, on a signal, or on an uncaught
 * exception.
 */
function createCleanup(stack: AsyncDisposableStack): Cleanup {
  let ended: Promise<void> | null = null;
  const end = (): Promise<void> => (ended ??= stack.disposeAsync());
  const endWith = (code: number): void => void end().finally(() => process.exit(code));
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    // A launcher can forward a signal that its whole group has received. That must not abort the cleanup.
    process.on(signal, () => endWith(EXIT_INTERRUPTED));
  }
  // Work in progress also fails during the cleanup, so print only the first error.
  process.on("uncaughtException", (error) => {
    if (ended === null) print(describeError(error));
    endWith(1);
  });
  return {
    get hasBegun() {
      return ended !== null;
    },
    end,
  };
}

function describeError(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : errorText(error);
}

/** Parses `--name value` pairs. Returns null if the arguments have any other form. */
function parseFlags(args: readonly string[]): ReadonlyMap<string, string> | null {
  const flags = new Map<string, string>();
  for (let at = 0; at < args.length; at += 2) {
    const [flag, value] = [args[at], args[at + 1]];
    if (flag === undefined || !flag.startsWith("--") || value === undefined) return null;
    flags.set(flag.slice(2), value);
  }
  return flags;
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
