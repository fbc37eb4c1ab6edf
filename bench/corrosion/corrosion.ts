/**
 * Compares Patina's replica with Corrosion: the time from a write to a subscriber on another host, the
 * write rate, and the time that a new host needs to catch up. The method is in bench/README.md.
 *
 * Flags: `--corrosion BINARY` (or `PATINA_CORROSION_BIN`), `--seconds N` of single writes per turn,
 * `--transactions N` per turn of the write rate, `--rows N` to catch up on, and `--warm-up SECONDS`.
 */
import { rootFolder } from "#scripts/setup/paths.js";
import { positiveFlag } from "../platform/platform.ts";
import { fillCompileCache } from "../proxy/earlier-edge.ts";
import { versionOf } from "../proxy/installed.ts";
import { rotated } from "../proxy/turns.ts";
import { corrosionBinary } from "../support/corrosion-node.ts";
import { LocalCluster } from "../support/local-cluster.ts";
import {
  describeSample,
  percentile,
  type Bench,
  type BenchContext,
  type Sample,
} from "../support/measure.ts";
import { CLIENTS, insertConcurrently, MEAN_PAUSE_MS, Pair, startIdle } from "./pair.ts";
import { createPrograms, waitForRows, type Program, type Replica } from "./replicas.ts";

const UNIT_BY_QUANTITY = {
  "time from a write to a subscriber on another host, p50": "ms",
  "time from a write to a subscriber on another host, p99": "ms",
  "time from a write until another host stores it, p50": "ms",
  "time from a write until another host stores it, p99": "ms",
  "transactions accepted": "/s",
  "transactions replicated": "/s",
  "time until a new host has all rows": "s",
} as const;
type Figures = Partial<Record<keyof typeof UNIT_BY_QUANTITY, number>>;

/** The measured quantities. A figure is named "QUANTITY, PROGRAM". */
export const QUANTITIES: readonly string[] = Object.keys(UNIT_BY_QUANTITY);

export const bench: Bench = {
  about: "replication latency, write rate and catch-up time beside Corrosion; --corrosion BINARY",
  defaultRuns: 3,
  figures: Object.entries(UNIT_BY_QUANTITY).flatMap(([quantity, unit]) =>
    ["Patina", "Corrosion"].map((program) => ({ name: `${quantity}, ${program}`, unit })),
  ),
  run,
};

/** Measures every program once per run, and adds the figures to that run's sample. */
type Turns = (measure: (program: Program) => Promise<Figures>) => Promise<void>;

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, runs, steal, note, progress } = context;
  const binary = corrosionBinary(flags);
  if (binary === null)
    note(
      "Corrosion is skipped. Pass a release build with `--corrosion` or `PATINA_CORROSION_BIN`.",
    );
  else note(`Corrosion reports version ${versionOf(binary, "--version")}.`);
  await fillCompileCache(rootFolder);
  const programs = createPrograms(context, await LocalCluster.create(context), binary);
  const samples = Array.from({ length: runs }, (): Record<string, number> => ({}));
  const takeTurns: Turns = async (measure) => {
    for (const [index, sample] of samples.entries()) {
      for (const program of rotated(programs, index)) {
        const figures = Object.entries(await steal.measure(() => measure(program)));
        const named = Object.fromEntries(
          figures.map(([name, value]) => [`${name}, ${program.name}`, value]),
        );
        progress(describeSample(bench.figures, named));
        Object.assign(sample, named);
      }
    }
  };
  await measureWrites(context, programs, takeTurns);
  await measureCatchUp(context, programs, takeTurns);
  yield* samples;
}

async function measureWrites(
  context: BenchContext,
  programs: readonly Program[],
  takeTurns: Turns,
): Promise<void> {
  const { flags, note } = context;
  const seconds = positiveFlag(flags, "seconds", 4);
  const transactions = positiveFlag(flags, "transactions", 2_000);
  note(
    `For the times, one client writes single rows for ${seconds} s, with pauses of ${MEAN_PAUSE_MS} ms on average.` +
      ` For the rates, ${CLIENTS} clients send ${transactions.toLocaleString("en")} transactions of one row.`,
  );
  await using stack = context.stack.use(new AsyncDisposableStack());
  const pairs = new Map<Program, Pair>();
  for (const program of programs) pairs.set(program, await Pair.start(program, stack));
  const warmUpSeconds = positiveFlag(flags, "warm-up", WARM_UP_SECONDS);
  await Promise.all(pairs.values().map((pair) => pair.measureLatency(warmUpSeconds)));
  await takeTurns(async (program) => {
    const { storedMs, notifiedMs } = await (pairs.get(program) as Pair).measureLatency(seconds);
    return {
      "time from a write to a subscriber on another host, p50": percentile(notifiedMs, 0.5),
      "time from a write to a subscriber on another host, p99": percentile(notifiedMs, 0.99),
      "time from a write until another host stores it, p50": percentile(storedMs, 0.5),
      "time from a write until another host stores it, p99": percentile(storedMs, 0.99),
    };
  });
  for (const pair of pairs.values()) await pair.measureRate(transactions);
  await takeTurns(async (program) => {
    const { accepted, replicated } = await (pairs.get(program) as Pair).measureRate(transactions);
    return { "transactions accepted": accepted, "transactions replicated": replicated };
  });
}

/** Each new host keeps running, because the next one would otherwise try to sync with a dead member. */
async function measureCatchUp(
  { flags, stack, note }: BenchContext,
  programs: readonly Program[],
  takeTurns: Turns,
): Promise<void> {
  const transactions = Math.ceil(positiveFlag(flags, "rows", 30_000) / ROWS_PER_TRANSACTION);
  const rows = transactions * ROWS_PER_TRANSACTION;
  note(
    `A new host fetches ${rows.toLocaleString("en")} rows, written in transactions of ${ROWS_PER_TRANSACTION}.`,
  );
  const sources = new Map<Program, Replica>();
  for (const program of programs) {
    const source = await startIdle(program, [], stack);
    await insertConcurrently(source, { first: 0, transactions, rows: ROWS_PER_TRANSACTION });
    sources.set(program, source);
  }
  await takeTurns(async (program) => {
    const startMs = performance.now();
    await waitForRows(await program.start([sources.get(program) as Replica]), rows);
    return { "time until a new host has all rows": (performance.now() - startMs) / 1_000 };
  });
}

/**
 * Corrosion broadcasts immediately only to peers within 6 ms, by the mean of 20 round-trip times that it
 * samples once per second. The slow ones from its startup must have expired.
 */
const WARM_UP_SECONDS = 22;
const ROWS_PER_TRANSACTION = 10;
