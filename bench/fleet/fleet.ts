/**
 * Compares what visitors experience during deploys and faults on Patina, on Consul with Traefik, and on
 * Consul with HAProxy. Each stack runs in turn on nine hosts of the network lab, which needs root.
 *
 * Flags: --rival patina,relay,traefik,haproxy and --scenario steady,deploy,crash,slow,silent,cut-off select a
 * part. --apps N (default 1000) sets the number of apps, and --seconds N the time after a fault (default 15,
 * or 60 for slow machines). The stack `released` is Patina 0.8 with the relay, and runs only if --rival names it.
 */
import { join } from "node:path";
import { describeMissingRequirements } from "#tests/network/lab/sandbox.ts";
import { RELEASES } from "#tests/support/earlier-tree.ts";
import { findRivals } from "../proxy/installed.ts";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import { selectNames } from "../support/name-flags.ts";
import { startSandboxed } from "../support/sandboxed-script.ts";
import { buildBundle } from "./bundle.ts";
import {
  addTargets,
  FIGURES,
  figuresOf,
  RIVAL_NAMES,
  STACK_LABELS,
  STACK_NAMES,
  type StackName,
} from "./figures.ts";
import { describeResults, describeTargets } from "./report.ts";
import type { WindowRequest } from "./run-stack.ts";
import { SCENARIO_NAMES, SCENARIOS, type ScenarioName, secondsOf } from "./scenarios.ts";
import type { WindowResult } from "./scoring.ts";

export const bench: Bench = {
  about:
    "deploys and faults in three regions, compared with Consul and Traefik or HAProxy (needs root)",
  figures: FIGURES,
  defaultRuns: 3,
  run,
  format: (report) => `\n${describeResults(report)}\n\n${describeTargets(report)}`,
};

interface Plan {
  readonly apps: number;
  /** Overrides each scenario's duration. */
  readonly seconds: number | undefined;
  readonly scenarios: readonly ScenarioName[];
  readonly run: number;
}

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags, note } = context;
  const apps = Number(flags.get("apps") ?? 1_000);
  if (!Number.isInteger(apps) || apps < APPS.min || apps > APPS.max)
    throw new Error(`--apps must be an integer from ${APPS.min} to ${APPS.max}`);
  const seconds = flags.has("seconds") ? Number(flags.get("seconds")) : undefined;
  if (seconds !== undefined && !(seconds >= 1 && seconds <= 600))
    throw new Error("--seconds must be from 1 to 600");
  const scenarios = selectNames(flags, "scenario", SCENARIO_NAMES);
  const wanted = selectNames(flags, "rival", STACK_NAMES).filter(
    (name) => name !== "released" || flags.has("rival"),
  );
  const missing = describeMissingRequirements();
  if (missing !== null) throw new Error(missing);
  const rivals = wanted.filter((name) => RIVAL_NAMES.includes(name));
  const found = findRivals(rivals.length === 0 ? [] : ["consul", ...rivals], note);
  const stacks = wanted.filter(
    (name) => !rivals.includes(name) || (found.includes(name) && found.includes("consul")),
  );
  if (stacks.length === 0) throw new Error("none of the selected stacks is installed");
  for (let number = 1; ; number++) {
    const sample: Record<string, number> = {};
    for (const stack of stacks)
      Object.assign(
        sample,
        await measureStack(context, stack, { apps, seconds, scenarios, run: number }),
      );
    addTargets(sample);
    yield sample;
  }
}

/** Starts a stack in a sandbox, which ends with this process, and measures its scenarios. */
async function measureStack(context: BenchContext, stack: StackName, plan: Plan): Promise<Sample> {
  const startMs = performance.now();
  const progress = (text: string): void =>
    context.progress(`${stack}, ${((performance.now() - startMs) / 1_000).toFixed(0)} s: ${text}`);
  await using files = new AsyncDisposableStack();
  const commit = stack === "released" ? RELEASES["0.8"] : undefined;
  const env = RIVAL_NAMES.includes(stack) ? {} : await buildBundle(files, commit);
  const command = [RUN_STACK, stack, String(plan.apps)];
  await using script = await startSandboxed(STACK_LABELS[stack], command, env);
  progress("serves all apps");
  const sample: Record<string, number> = {};
  for (const scenario of plan.scenarios) {
    const seed = plan.run * SCENARIO_NAMES.length + SCENARIO_NAMES.indexOf(scenario);
    const windowMs = (plan.seconds ?? secondsOf(scenario)) * 1_000;
    const result = await context.steal.measure(async () => {
      const request: WindowRequest = { scenario, seed, windowMs };
      return (await script.request(request)) as WindowResult;
    });
    Object.assign(sample, figuresOf(scenario, stack, { result, windowMs }));
    const { failed, slow, p99Ms } = result;
    progress(`${scenario}: ${failed} failed, ${slow} slow, p99 ${Math.round(p99Ms)} ms`);
    const failures = Object.entries(result.failures).map(([kind, count]) => `${kind} (${count})`);
    if (failures.length > 0) {
      const where = `${SCENARIOS[scenario].label}, ${STACK_LABELS[stack]}, run ${plan.run}`;
      context.note(`${where}: the failures were ${failures.toSorted().join(", ")}.`);
    }
  }
  return sample;
}

const RUN_STACK = join(import.meta.dirname, "run-stack.ts");
/** Six apps cover every placement. The maximum leaves each machine a port below the ephemeral range. */
const APPS = { min: 6, max: 10_000 };
