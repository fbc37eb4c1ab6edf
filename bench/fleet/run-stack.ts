/**
 * Runs one stack inside the lab's sandbox: `node run-stack.ts STACK APPS`. It prints a line when the stack
 * serves every app. It then reads one `WindowRequest` per line, and prints each `WindowResult`, as JSON.
 */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { hostnameOf } from "../platform/workload.ts";
import { treeMemoryKiB, treeOf } from "../proxy/process-tree.ts";
import { cpuTimeMs } from "../support/process-figures.ts";
import type { StackName } from "./figures.ts";
import { forEachConcurrently, waitUntilUsed } from "./polling.ts";
import { type Incident, SCENARIOS, type ScenarioName } from "./scenarios.ts";
import {
  FAIR_SHARE_LIMIT_MS,
  nearestHealthyRegion,
  score,
  timeToFairShareMs,
  type WindowResult,
} from "./scoring.ts";
import { startHaproxy } from "./stacks/haproxy.ts";
import { startPatina, startPatinaWithRelay, startReleasedPatina } from "./stacks/patina.ts";
import { startTraefik } from "./stacks/traefik.ts";
import { Testbed } from "./testbed.ts";
import { type Machine, range, REGIONS, regionsOf } from "./topology.ts";
import { planVisits, Visitors } from "./traffic.ts";

export interface WindowRequest {
  readonly scenario: ScenarioName;
  readonly seed: number;
  /** Duration of the traffic after the fault. */
  readonly windowMs: number;
}

const STARTERS = {
  patina: startPatina,
  relay: startPatinaWithRelay,
  released: startReleasedPatina,
  traefik: startTraefik,
  haproxy: startHaproxy,
};
/** Duration of the traffic before the fault. */
const LEAD_MS = 2_000;
/** Unmeasured traffic after the startup. It outlasts the first health checks and Patina's standby start. */
const WARM_UP_MS = 10_000;
const SETTLE_LIMIT_MS = 150_000;
const SETTLE_CONCURRENCY = 48;
/** Longer than any stack avoids a repaired machine. The longest time is Patina's backoff of 30 seconds. */
const AVOIDANCE_LIMIT_MS = 35_000;
/** Duration of the traffic after machines are healed. The quietest app needs ten seconds to show a share. */
const HEALED_MS = FAIR_SHARE_LIMIT_MS + 10_000;
/** Load that warms up an app's two machines. Patina treats a machine as new for 256 responses. */
const WARMING = { clients: 2, requests: 600 };

const [name, apps] = process.argv.slice(2);
const testbed = await Testbed.start(Number(apps));
const stack = await STARTERS[name as StackName](testbed);
await waitUntilServed(range(testbed.apps));
await measure({ scenario: "steady", seed: 0, windowMs: WARM_UP_MS }, planOf("steady"));
process.stdout.write("null\n");

let previous: { readonly scenario: ScenarioName; readonly incident: Incident } | undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line) as WindowRequest;
  if (previous?.incident.repair !== undefined) {
    const affectedApps = new Set(previous.incident.affected.map(({ app }) => app));
    await previous.incident.repair();
    await waitUntilServed([...affectedApps]);
    // A repeated fault would cost nothing while the stack still avoids its machines.
    if (previous.scenario === request.scenario) await waitUntilAllMachinesServe(affectedApps);
  }
  previous = { scenario: request.scenario, incident: planOf(request.scenario) };
  process.stdout.write(`${JSON.stringify(await measure(request, previous.incident))}\n`);
}
process.exit(0);

function planOf(scenario: ScenarioName): Incident {
  return SCENARIOS[scenario].plan(testbed, stack);
}

async function measure(
  { seed, windowMs }: WindowRequest,
  incident: Incident,
): Promise<WindowResult> {
  const isHealed = incident.heal !== undefined;
  if (isHealed) await Promise.all(incident.affected.map(warmUp));
  using visitors = new Visitors(testbed);
  const untilMs = windowMs + (isHealed ? HEALED_MS : 0);
  const visits = planVisits({ seed, apps: testbed.apps, fromMs: -LEAD_MS, untilMs });
  const faultAtMs = performance.now() + LEAD_MS;
  const sending = visitors.play(visits, faultAtMs);
  await sleep(LEAD_MS);
  const cpuBeforeMs = stackCpuMs();
  const endWindow = async (): Promise<number> => {
    await sleep(faultAtMs + windowMs - performance.now());
    await incident.heal?.();
    return stackCpuMs() - cpuBeforeMs;
  };
  const [pending, cpuMs] = await Promise.all([sending, endWindow(), incident.begin()]);
  const outcomes = await Promise.all(
    pending.filter((_, index) => nearestHealthyRegion(visits[index]!, incident) !== undefined),
  );
  return {
    ...score(outcomes, incident, windowMs),
    cpuPercent: (100 * cpuMs) / windowMs,
    memoryMiB: testbed.stackPids().reduce((sum, pid) => sum + treeMemoryKiB(pid), 0) / 1_024,
    ...(isHealed && { fairShareMs: timeToFairShareMs(outcomes, incident.affected, windowMs) }),
  };
}

/** Sends unmeasured requests to a machine's app, through the edge of its region. */
async function warmUp({ app, region }: Machine): Promise<void> {
  using visitors = new Visitors(testbed);
  await forEachConcurrently(range(WARMING.requests), WARMING.clients, () =>
    visitors.send({ app, from: region, method: "GET" }),
  );
}

function stackCpuMs(): number {
  return testbed
    .stackPids()
    .flatMap(treeOf)
    .reduce((sum, pid) => sum + cpuTimeMs(pid), 0);
}

/** Waits until every edge serves each of these apps from the nearest region that runs it. */
async function waitUntilServed(wanted: readonly number[]): Promise<void> {
  using visitors = new Visitors(testbed);
  const deadlineMs = performance.now() + SETTLE_LIMIT_MS;
  const pairs = wanted.flatMap((app) => REGIONS.map((from) => ({ app, from })));
  await forEachConcurrently(pairs, SETTLE_CONCURRENCY, async ({ app, from }) => {
    for (;;) {
      const reply = await visitors.send({ app, from, method: "GET" }, 2_000);
      if (reply.failure === null && reply.region === regionsOf(app, from)[0]) return;
      if (performance.now() > deadlineMs) {
        const found = reply.failure ?? `a response from ${reply.region}`;
        throw new Error(
          `the edge in ${from} does not serve ${hostnameOf(app)} correctly: ${found}`,
        );
      }
      await sleep(500);
    }
  });
}

/** Waits until each machine of these apps gets requests from its region's edge. */
async function waitUntilAllMachinesServe(wanted: ReadonlySet<number>): Promise<void> {
  using visitors = new Visitors(testbed);
  await waitUntilUsed(
    [...testbed.machines].filter(({ app }) => wanted.has(app)),
    async ({ app, region }) => {
      const reply = await visitors.send({ app, from: region, method: "GET" }, 2_000);
      return reply.failure === null ? reply.machine : null;
    },
    AbortSignal.timeout(AVOIDANCE_LIMIT_MS),
  );
}
