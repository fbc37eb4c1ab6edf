/**
 * Runs the scenarios inside the lab's sandbox: `node run-lab.ts PLAN`, where PLAN is a `Plan` as JSON.
 * It prints one `LabMessage` per line. Patina starts once, and the rivals start for each scenario.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { crc32 } from "node:zlib";
import { createPrng } from "#base/prng.ts";
import { run } from "#tests/network/lab/namespace.ts";
import { Network } from "#tests/network/lab/network.ts";
import { assertInSandbox } from "#tests/network/lab/sandbox.ts";
import { drawArrivals } from "./arrivals.ts";
import { EdgeClient } from "./edge-client.ts";
import type { ProxyName, Scores } from "./figures.ts";
import type { App, Deployment } from "./proxies/deployment.ts";
import { deployOnEnvoy } from "./proxies/envoy.ts";
import { deployOnHaproxy } from "./proxies/haproxy.ts";
import { deployOnPatina, startPatina } from "./proxies/patina.ts";
import { eventMsOf, type Scenario } from "./scenario.ts";
import { score } from "./scoring.ts";
import { Site } from "./site.ts";
import { connectClients, play, sleepUntil } from "./traffic.ts";

export interface Plan {
  readonly scenarios: readonly Scenario[];
  readonly proxies: readonly ProxyName[];
  readonly seed: number;
  readonly envoyProgram: string;
  /** Source tree of the proxy `checkout`. */
  readonly checkout: string | undefined;
}

export type LabMessage =
  | { readonly progress: string }
  | { readonly scenario: Scenario; readonly scores: Scores };

/** A proxy that is ready for a scenario's traffic. */
interface Contender {
  readonly proxy: ProxyName;
  readonly deployment: Deployment;
  readonly clients: readonly EdgeClient[];
}

/** Time for the start time to reach all worker hosts. */
const LEAD_MS = 500;
/** Together with the first warm-up, this outlasts the start of Patina's standby processes. */
const SETTLE_MS = 10_000;

assertInSandbox();
const plan = JSON.parse(process.argv[2]!) as Plan;
const { scenarios } = plan;
const sites = await createSites();
print({ progress: "all hosts are ready" });
await sleep(SETTLE_MS);
for (const scenario of scenarios) await runScenario(scenario);
process.stdout.write("", () => process.exit(0));

async function createSites(): Promise<Map<string, Site>> {
  const network = await Network.create(1);
  await run(["tee", "/proc/sys/net/ipv4/tcp_congestion_control"], "reno");
  const created = new Map<string, Site>();
  for (const proxy of plan.proxies) {
    for (const [name, served] of Map.groupBy(scenarios, (one) => siteNameOf(proxy, one))) {
      if (created.has(name)) continue;
      const { hasClusterPerRegion } = served[0]!;
      const site = await Site.create(network, { name, scenarios: served, hasClusterPerRegion });
      created.set(name, site);
      if (proxy === "patina") await startPatina(site);
      if (proxy === "checkout") await startPatina(site, plan.checkout);
    }
  }
  return created;
}

/** A host runs at most one instance of Patina. The rivals share the working tree's hosts. */
function siteNameOf(proxy: ProxyName, { hasClusterPerRegion }: Scenario): string {
  return `${proxy === "checkout" ? "other" : "main"}${hasClusterPerRegion ? "-clusters" : ""}`;
}

async function prepare(
  proxy: ProxyName,
  scenario: Scenario,
  stack: DisposableStack,
): Promise<Contender> {
  const site = sites.get(siteNameOf(proxy, scenario))!;
  const edges = site.edges.slice(0, scenario.edges);
  const machines = await site.startMachines(scenario);
  const deployment = await deploy(proxy, { site, scenario, edges, machines }, stack);
  const clients = edges.map((edge) =>
    stack.use(new EdgeClient(scenario, { port: deployment.port, host: edge.managementIp })),
  );
  await connectClients(scenario, clients);
  return { proxy, deployment, clients };
}

async function deploy(proxy: ProxyName, app: App, stack: DisposableStack): Promise<Deployment> {
  if (proxy === "envoy") return deployOnEnvoy(app, plan.envoyProgram, stack);
  if (proxy === "haproxy-local") return deployOnHaproxy(app, "local", stack);
  if (proxy === "haproxy-global") return deployOnHaproxy(app, "global", stack);
  return await deployOnPatina(app);
}

async function runScenario(scenario: Scenario): Promise<void> {
  using stack = new DisposableStack();
  const contenders = await Promise.all(plan.proxies.map((one) => prepare(one, scenario, stack)));
  const startAtMs = performance.now() + LEAD_MS;
  const startUnixMs = Date.now() + LEAD_MS;
  await Promise.all(sites.values().map((site) => site.begin(startUnixMs)));
  const arrivals = drawArrivals(scenario, createPrng([plan.seed, crc32(scenario.name)]));
  const clientsByProxy = contenders.map(({ clients }) => clients);
  const playing = play(arrivals, clientsByProxy, startAtMs);
  await sleepUntil(startAtMs + eventMsOf(scenario));
  if (scenario.machines.some((one) => one.isAddedAtEvent))
    await Promise.all(contenders.map(({ deployment }) => deployment.addLateMachines()));
  const scores = (await playing).map(
    (outcomes, index) => [contenders[index]!.proxy, score(scenario, outcomes)] as const,
  );
  print({ scenario, scores: Object.fromEntries(scores) });
}

function print(message: LabMessage): void {
  process.stdout.write(`${JSON.stringify(message)}\n`);
}
