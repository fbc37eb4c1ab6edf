/**
 * Runs every sequence of steps within a bound, and reports those after which the cluster is wrong. See
 * "The explorer" in tests/README.md. This takes over the process's clocks and timers.
 */
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Cluster, type ClusterState, type Variant } from "./cluster.ts";
import { enumerate, formatSteps, type Bound, type Step } from "./steps.ts";
import { VirtualTime } from "./virtual-time.ts";

export interface Exploration extends Variant {
  /** Whether the hosts start empty. Otherwise they form a cluster with routes. */
  readonly isNew: boolean;
  /** The steps with which every sequence starts. With a bound of 0 steps, only these run. */
  readonly prefix: readonly Step[];
  readonly bound: Bound;
  /** Whether to print the hosts' logs. */
  readonly isVerbose: boolean;
}

/** Prints each failing sequence and a summary. Returns the number of failures. */
export async function explore(
  options: Exploration,
  print: (line: string) => void,
): Promise<number> {
  const { prefix, bound, isNew, isVerbose } = options;
  const { sequences, total } =
    bound.steps === 0 ? { sequences: [prefix], total: 1 } : enumerate(prefix, bound);
  // Each start of a host fsyncs several times.
  const folder = mkdtempSync(
    join(existsSync("/dev/shm") ? "/dev/shm" : tmpdir(), "patina-explorer-"),
  );
  const cluster = new Cluster(
    { time: new VirtualTime(), folder, print: isVerbose ? print : undefined },
    options,
  );
  let failures = 0;
  let current = "the origin";
  const onExit = (): void => {
    print(`FAILED ${current}: the process has exited`);
    rmSync(folder, { recursive: true, force: true });
  };
  process.once("exit", onExit);
  /** The state after each step of the previous sequence, which shares its first steps with the next. */
  const states: ClusterState[] = [await cluster.origin(isNew)];
  const ordered = sequences.map((steps) => ({ steps, text: `${formatSteps(steps)},` }));
  for (const { steps } of ordered.toSorted((one, other) => (one.text < other.text ? -1 : 1))) {
    current = formatSteps(steps);
    const isShared = (length: number) =>
      formatSteps(states[length]!.steps) === formatSteps(steps.slice(0, length));
    while (!isShared(states.length - 1)) states.pop();
    for (const step of steps.slice(states.length - 1))
      states.push(await cluster.perform(states.at(-1)!, step));
    const violation = await cluster.check(states.at(-1)!);
    if (violation === null) continue;
    failures += 1;
    print(`FAILED ${current}: ${violation.kind}: ${violation.text}`);
  }
  process.off("exit", onExit);
  rmSync(folder, { recursive: true });
  print(`${failures} of ${sequences.length} sequences failed, which represent ${total}`);
  return failures;
}
