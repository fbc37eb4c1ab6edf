/**
 * `npm run sim`: runs the cluster simulator. `USAGE` lists its modes. Exits with 1 if a run
 * fails, and with 2 for an invalid argument.
 *
 * The npm script raises the heap limits. A fleet of 1,000 replicas needs a few GiB, and with the default
 * young generation it would spend much of its time copying messages that are in flight.
 */
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { exitAs, runForeground } from "#scripts/setup/child.js";
import { describeMissingRequirements, sandboxCommand } from "../network/lab/sandbox.ts";

const USAGE = `usage: npm run sim -- [--seed N | --seeds A-B] [--replicas N] [--faults-seconds N] [--jobs N]
         random writes and faults (default: seeds 1 to 200, one process per core)
       npm run sim -- --scenario NAME [--unprotected] [--replicas N] [--seed N]
         an outage, optionally without the protection against it
       npm run sim -- --explore STEPS [--after "put ab, wipe a"] [--writes N] [--faults N] [--writers N]
                      [--kinds put,rollback] [--new] [--early] [--sql] [--seed N] [--verbose]
         all sequences of writes and faults on three hosts, with at most this many further steps
       npm run sim -- --fleet N[,N...] [--broadcast gossip|plumtree] [--changes N] [--seed N]
         measurements of fleets with N replicas in 20 regions
       npm run sim -- --real-hosts N [--broadcast gossip|plumtree] [--changes N]
         a comparison of the simulator with N real hosts in network namespaces (needs root)
`;

class UsageError extends Error {}

const TEXT = { type: "string" } as const;
const args = process.argv.slice(2);
try {
  if (hasFlag("help")) print(USAGE.trimEnd());
  else if (hasFlag("scenario")) process.exitCode = await runScenario();
  else if (hasFlag("explore")) process.exitCode = await runExplorer();
  else if (hasFlag("fleet")) process.exitCode = await runFleets();
  else if (hasFlag("real-hosts")) await runRealHosts();
  else process.exitCode = await runSeeds();
} catch (error) {
  const isBadFlag =
    error instanceof TypeError && String(Reflect.get(error, "code")).includes("PARSE_ARGS");
  if (!isBadFlag && !(error instanceof UsageError)) throw error;
  process.stderr.write(`${error.message}\n${USAGE}`);
  process.exitCode = 2;
}

async function runSeeds(): Promise<number> {
  const options = { seed: TEXT, seeds: TEXT, replicas: TEXT, jobs: TEXT, share: TEXT };
  const { values } = parseArgs({ args, options: { ...options, "faults-seconds": TEXT } });
  if (values.seed !== undefined && values.seeds !== undefined) {
    throw new UsageError("give either --seed or --seeds");
  }
  const seed = readNumber("seed", values.seed, 0);
  const range = /^(\d{1,9})-(\d{1,9})$/.exec(values.seeds ?? "1-200");
  const [first, last] = seed === null ? [Number(range?.[1]), Number(range?.[2])] : [seed, seed];
  if (!(first <= last)) throw new UsageError("--seeds must be an ascending range, such as 1-1000");
  const seconds = readNumber("faults-seconds", values["faults-seconds"], 0);
  const plan = {
    first,
    last,
    replicas: readNumber("replicas", values.replicas, 2),
    faultsMs: seconds === null ? null : seconds * 1_000,
    jobs: readNumber("jobs", values.jobs, 1) ?? availableParallelism(),
    share: readNumber("share", values.share, 0),
  };
  const { sweepSeeds } = await import("./seed-sweep.ts");
  return await sweepSeeds(plan);
}

async function runScenario(): Promise<number> {
  const options = { scenario: TEXT, replicas: TEXT, seed: TEXT } as const;
  const { values } = parseArgs({ args, options: { ...options, unprotected: { type: "boolean" } } });
  const { formatTimeline, OUTAGES, runOutage } = await import("./outages/outages.ts");
  const { REPLICAS_MAX, REPLICAS_MIN } = await import("./outages/outage-cluster.ts");
  const outage = OUTAGES.find(({ name }) => name === values.scenario);
  if (outage === undefined) {
    const names = OUTAGES.map(({ name }) => name).join(", ");
    throw new UsageError(`--scenario must be one of ${names}`);
  }
  const replicas = readNumber("replicas", values.replicas, REPLICAS_MIN, REPLICAS_MAX) ?? 15;
  const seed = readNumber("seed", values.seed, 0) ?? 1;
  const isProtected = values.unprotected !== true;
  print(`${outage.summary}.\nProtection: ${outage.protection} (${isProtected ? "on" : "off"}).`);
  const timeline = await runOutage(outage, { seed, replicas, isProtected });
  const hasFailed = timeline.some(({ isFailure }) => isFailure);
  print(`\n${formatTimeline(timeline)}\n\n${outage.name} ${hasFailed ? "FAILED" : "passed"}`);
  return hasFailed ? 1 : 0;
}

async function runExplorer(): Promise<number> {
  const flag = { type: "boolean", default: false } as const;
  const limits = { explore: TEXT, writes: TEXT, faults: TEXT, writers: TEXT, kinds: TEXT };
  const flags = { new: flag, early: flag, sql: flag, verbose: flag };
  const { values } = parseArgs({ args, options: { ...limits, ...flags, after: TEXT, seed: TEXT } });
  const { KINDS, parseSteps } = await import("./explorer/steps.ts");
  const prefix = parseSteps(values.after ?? "");
  if (prefix === null)
    throw new UsageError("--after must list steps of tests/sim/explorer/steps.ts");
  const steps = readNumber("explore", values.explore, 0, 5) ?? 0;
  const names = values.kinds?.split(",") ?? KINDS;
  const kinds = KINDS.filter((kind) => names.includes(kind));
  if (kinds.length < names.length) throw new UsageError(`--kinds must be among ${KINDS.join(",")}`);
  const bound = {
    kinds,
    steps,
    writes: readNumber("writes", values.writes, 0) ?? steps,
    faults: readNumber("faults", values.faults, 0) ?? steps,
    writers: readNumber("writers", values.writers, 1, 3) ?? 1,
  };
  const seed = readNumber("seed", values.seed, 0) ?? 1;
  const { new: isNew, early: isEarly, sql: isSql, verbose: isVerbose } = values;
  const { explore } = await import("./explorer/explorer.ts");
  const failures = await explore({ prefix, bound, seed, isNew, isEarly, isSql, isVerbose }, print);
  return failures > 0 ? 1 : 0;
}

async function runFleets(): Promise<number> {
  const options = { fleet: TEXT, broadcast: TEXT, changes: TEXT, seed: TEXT };
  const { values } = parseArgs({ args, options });
  const method = readMethod(values.broadcast);
  const sizes = (values.fleet ?? "")
    .split(",")
    .map((size) => readNumber("fleet", size, 20, 2_000)!);
  const changes = readNumber("changes", values.changes, 1) ?? 100;
  const seed = readNumber("seed", values.seed, 0) ?? 1;
  const { formatFleetTable, meetsSpreadTarget } = await import("./fleet/fleet-table.ts");
  const { measureFleet } = await import("./fleet/measurements.ts");
  const progress = (text: string): void => {
    const megabytes = Math.round(process.resourceUsage().maxRSS / 1_024);
    process.stderr.write(`[${Math.round(process.uptime())} s, ${megabytes} MiB] ${text}\n`);
  };
  const fleets = sizes.map((replicas) =>
    measureFleet({ seed, replicas, method, changes }, (text) => {
      progress(`${replicas} replicas: ${text}`);
    }),
  );
  progress("finished");
  print(formatFleetTable(fleets));
  return fleets.every(meetsSpreadTarget) ? 0 : 1;
}

async function runRealHosts(): Promise<void> {
  const options = { "real-hosts": TEXT, broadcast: TEXT, changes: TEXT };
  const { values } = parseArgs({ args, options });
  const hosts = readNumber("real-hosts", values["real-hosts"], 10, 250);
  const method = readMethod(values.broadcast);
  const changes = readNumber("changes", values.changes, 1) ?? 100;
  const missing = describeMissingRequirements();
  if (missing !== null) throw new UsageError(missing);
  const script = [process.execPath, join(import.meta.dirname, "fleet", "real-fleet.ts")];
  const [program, ...rest] = sandboxCommand([...script, `${hosts}`, method, `${changes}`]);
  exitAs(await runForeground(program, rest));
}

function readMethod(text = "gossip"): "gossip" | "plumtree" {
  if (text === "gossip" || text === "plumtree") return text;
  throw new UsageError("--broadcast must be gossip or plumtree");
}

function hasFlag(name: string): boolean {
  return args.some((arg) => arg.split("=")[0] === `--${name}`);
}

/** Parses a flag's value, and returns null if the flag is absent. */
function readNumber(
  flag: string,
  text: string | undefined,
  least: number,
  most = 999_999_999,
): number | null {
  if (text === undefined) return null;
  if (/^\d+$/.test(text) && Number(text) >= least && Number(text) <= most) return Number(text);
  throw new UsageError(`--${flag} must be a whole number from ${least} to ${most}`);
}

function print(text: string): void {
  process.stdout.write(`${text}\n`);
}
