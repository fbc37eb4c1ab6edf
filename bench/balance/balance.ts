/**
 * Compares how Patina, HAProxy and Envoy distribute requests over machines with limited capacity. All
 * proxies run at the same time in the network lab, which needs root, and each has separate machines.
 *
 * Flags: --scenario NAMES and --rival patina,haproxy-local,haproxy-global,envoy select a part.
 * --envoy FILE names an Envoy that is not on PATH, and --checkout DIRECTORY adds another version of Patina.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { describeMissingRequirements, sandboxCommand } from "#tests/network/lab/sandbox.ts";
import { findRivals, versionOf } from "../proxy/installed.ts";
import type { Bench, BenchContext, Sample } from "../support/measure.ts";
import { selectNames } from "../support/name-flags.ts";
import { FIGURES, figuresOf, PROXY_NAMES, type ProxyName } from "./figures.ts";
import { describeBalance, describeBalanceTargets } from "./report.ts";
import type { LabMessage, Plan } from "./run-lab.ts";
import { SCENARIOS } from "./scenarios.ts";
import type { Score } from "./scoring.ts";

export const bench: Bench = {
  about: "load balancing under spikes and faults, compared with HAProxy and Envoy (needs root)",
  figures: FIGURES,
  defaultRuns: 1,
  run,
  format: (report) => `\n${describeBalance(report)}\n\n${describeBalanceTargets(report)}`,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const { flags } = context;
  const known = SCENARIOS.map(({ name }) => name);
  const names = selectNames(flags, "scenario", known);
  const scenarios = SCENARIOS.filter(({ name }) => names.includes(name));
  const checkout = flags.has("checkout") ? resolve(flags.get("checkout")!) : undefined;
  if (checkout !== undefined && !existsSync(join(checkout, "node_modules")))
    throw new Error("--checkout must name a checkout of Patina in which bin/patina has run");
  const proxies = findProxies(context);
  if (proxies.length === 0) throw new Error("none of the selected proxies is installed");
  const missing = describeMissingRequirements();
  if (missing !== null) throw new Error(missing);
  const envoyProgram = flags.get("envoy") ?? "envoy";
  for (let seed = 1; ; seed++)
    yield await runLab(context, { scenarios, proxies, seed, envoyProgram, checkout });
}

/** Returns the selected proxies that are available. */
function findProxies({ flags, note }: BenchContext): ProxyName[] {
  const wanted = selectNames(flags, "rival", PROXY_NAMES);
  const programOf = (name: ProxyName): string => name.split("-")[0]!;
  const envoy = flags.get("envoy");
  const onPath = wanted.filter((name) => name !== "envoy" || envoy === undefined);
  const found = ["patina", ...findRivals(onPath.map(programOf), note)];
  if (envoy !== undefined) {
    const version = versionOf(envoy, "--version");
    if (version === null) throw new Error(`--envoy: ${envoy} is not an executable file`);
    note(`Envoy's version is ${version}.`);
    found.push("envoy");
  }
  return PROXY_NAMES.filter((name) =>
    name === "checkout"
      ? flags.has("checkout")
      : wanted.includes(name) && found.includes(programOf(name)),
  );
}

/** Runs the plan in a sandbox, which ends with this process. */
async function runLab({ progress }: BenchContext, plan: Plan): Promise<Sample> {
  const [program, ...args] = sandboxCommand([process.execPath, RUN_LAB, JSON.stringify(plan)]);
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
  const closed = once(child, "close");
  const startMs = performance.now();
  const sample = {};
  for await (const line of createInterface({ input: child.stdout })) {
    const message = JSON.parse(line) as LabMessage;
    if ("progress" in message) {
      progress(`${((performance.now() - startMs) / 1_000).toFixed(0)} s: ${message.progress}`);
      continue;
    }
    Object.assign(sample, figuresOf(message.scenario, message.scores));
    for (const [proxy, score] of Object.entries(message.scores))
      progress(`${message.scenario.name}, ${proxy}: ${describeScore(score)}`);
  }
  await closed;
  if (child.exitCode !== 0) throw new Error("the lab stopped with the error above");
  return sample;
}

function describeScore({ p99MsByEndpoint, counts, latenessP99Ms }: Score): string {
  const latencies = Object.values(p99MsByEndpoint).map((ms) => ms.toFixed(0));
  const requests = Object.entries(counts).map(([key, count]) => `${key} (${count})`);
  return `p99 ${latencies.join(" / ")} ms, sent ${latenessP99Ms.toFixed(0)} ms late; ${requests.toSorted().join(", ")}`;
}

const RUN_LAB = join(import.meta.dirname, "run-lab.ts");
