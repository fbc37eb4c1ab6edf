/**
 * Runs the simulation with random writes and faults for a range of seeds, and prints each result. A
 * sweep fails if a seed fails, or if at least 200 seeds never reach one of the expected situations.
 */
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { drawSetup, type SimulationSetup } from "#replica/sim/setup.ts";
import { runSimulation } from "#replica/sim/simulation.ts";
import { RARE_SITUATIONS, SITUATIONS, SMALL_CLUSTER_SITUATIONS } from "#replica/sim/situations.ts";

/** The parsed command-line arguments. */
interface Plan {
  readonly first: number;
  readonly last: number;
  readonly replicas: number | null;
  readonly faultsMs: number | null;
  readonly jobs: number;
  /**
   * Index of this child process, which runs every `jobs`-th seed from that offset. Null in the
   * parent.
   */
  readonly share: number | null;
}

interface Findings {
  readonly marks: Set<string>;
  readonly failed: number[];
}

/** Returns the exit code. */
export async function sweepSeeds(plan: Plan): Promise<number> {
  if (plan.share === null) return report(plan, await runAll(plan));
  const { marks, failed } = runShare(plan, plan.share);
  process.send?.({ marks: [...marks], failed });
  return 0;
}

/** Runs all seeds, in child processes if there is more than one seed and more than one job. */
async function runAll(all: Plan): Promise<Findings> {
  const jobs = Math.min(all.jobs, all.last - all.first + 1);
  if (jobs === 1) return runShare({ ...all, jobs }, 0);
  const shares = Array.from({ length: jobs }, (_, share) => runChild({ ...all, jobs }, share));
  const found = await Promise.all(shares);
  return {
    marks: new Set(found.flatMap(({ marks }) => [...marks])),
    failed: found.flatMap(({ failed }) => failed).toSorted((one, other) => one - other),
  };
}

function runChild(all: Plan, share: number): Promise<Findings> {
  const { first, last, replicas, faultsMs, jobs } = all;
  const args = [`--seeds=${first}-${last}`, `--jobs=${jobs}`, `--share=${share}`];
  if (replicas !== null) args.push(`--replicas=${replicas}`);
  if (faultsMs !== null) args.push(`--faults-seconds=${faultsMs / 1_000}`);
  const script = fileURLToPath(new URL("sim.ts", import.meta.url));
  const child = spawn(process.execPath, [...process.execArgv, script, ...args], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  return new Promise((resolve, reject) => {
    let found: Findings | null = null;
    child.on("message", (message: { marks: string[]; failed: number[] }) => {
      found = { marks: new Set(message.marks), failed: message.failed };
    });
    child.on("error", reject);
    child.on("exit", (code) => {
      if (found === null) reject(new Error(`a simulation process exited with code ${code}`));
      else resolve(found);
    });
  });
}

function runShare(all: Plan, share: number): Findings {
  const found: Findings = { marks: new Set(), failed: [] };
  for (let seed = all.first + share; seed <= all.last; seed += all.jobs) {
    runSeed(all, seed, found);
  }
  return found;
}

function runSeed(all: Plan, seed: number, found: Findings): void {
  const setup = setupOf(all, seed);
  const startedMs = performance.now();
  const { failures, convergedMs, events, commits, marks, hash } = runOrCatch(setup);
  for (const mark of marks) found.marks.add(mark);
  if (failures.length > 0) found.failed.push(seed);
  const seconds = ((performance.now() - startedMs) / 1_000).toFixed(1);
  const verdict = failures.length > 0 ? "FAILED" : `converged after ${convergedMs / 1_000} s`;
  process.stdout.write(
    `seed ${seed}: ${setup.replicas} replicas, ${commits} commits, ${events} events, ` +
      `${verdict}, took ${seconds} s, trace ${hash}\n`,
  );
  for (const failure of failures) process.stdout.write(`  ${failure}\n`);
}

/** Runs one simulation and reports an exception, such as a violated invariant, as a failure. */
function runOrCatch(setup: SimulationSetup): ReturnType<typeof runSimulation> {
  try {
    return runSimulation(setup);
  } catch (error) {
    const failures = [error instanceof Error ? (error.stack ?? error.message) : String(error)];
    const nothing = { convergedMs: Infinity, events: 0, commits: 0, hash: "none" };
    return { ...nothing, failures, marks: new Set() };
  }
}

function setupOf({ replicas, faultsMs }: Plan, seed: number): SimulationSetup {
  const drawn = drawSetup(seed);
  return {
    ...drawn,
    faultsMs: faultsMs ?? drawn.faultsMs,
    replicas: replicas ?? drawn.replicas,
    // Limit the bootstrap peers to three. Only small clusters use every replica as a bootstrap
    // peer.
    seeds: replicas === null ? drawn.seeds : Math.min(drawn.seeds, 3),
  };
}

function report(all: Plan, { marks, failed }: Findings): number {
  const count = all.last - all.first + 1;
  const small = all.replicas === null ? SMALL_CLUSTER_SITUATIONS : [];
  const expected = [...SITUATIONS, ...RARE_SITUATIONS, ...small];
  const missed = count >= 200 ? expected.filter((situation) => !marks.has(situation)) : [];
  process.stdout.write(`${count - failed.length} seeds passed, ${failed.length} failed\n`);
  if (missed.length > 0) process.stdout.write(`situations never reached: ${missed.join("; ")}`);
  const [seed] = failed;
  if (seed !== undefined) {
    const replicas = all.replicas === null ? "" : ` --replicas ${all.replicas}`;
    const faults = all.faultsMs === null ? "" : ` --faults-seconds ${all.faultsMs / 1_000}`;
    process.stdout.write(`SEED=${seed} npm run sim -- --seed ${seed}${replicas}${faults}\n`);
  }
  return failed.length + missed.length > 0 ? 1 : 0;
}
