/** Runs one seed: it creates a cluster with a history, and performs the plan's rounds under traffic. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { createPrng } from "#base/prng.ts";
import {
  type CertificatePems,
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { until } from "../../support/request-fixture.ts";
import { Writers } from "../lab/writers.ts";
import { performAppStep, type World } from "./app-steps.ts";
import { Apps } from "./apps.ts";
import { Cluster } from "./cluster.ts";
import { performHostStep } from "./host-steps.ts";
import type { Visitor } from "./history.ts";
import type { Host, Program } from "./host.ts";
import type { Journal } from "./journal.ts";
import { ALIAS, hostnameOf, WILDCARD } from "./layout.ts";
import { describeStep, type Round, type Step } from "./steps.ts";
import { Client } from "./visit.ts";
import { HOSTNAMES, Visitors } from "./visitors.ts";

export interface Scenario {
  readonly seed: number;
  readonly plan: readonly Round[];
  readonly hasRegions: boolean;
  /** The program with which the hosts start. */
  readonly firstProgram: Program;
  /** The program to which they are upgraded. */
  readonly program: Program;
}

/** Fills the journal. Rejects if a step fails or the cluster does not settle. */
export async function runScenario(scenario: Scenario, journal: Journal): Promise<void> {
  await using cluster = await Cluster.start(scenario.firstProgram, scenario.hasRegions, journal);
  using apps = new Apps(cluster, journal);
  const world = { cluster, apps, journal, program: scenario.program };
  const authority = await createCertificateAuthority({ nowMs: Date.now() });
  using client = new Client(authority.certificatePem, cluster.visitorIps);
  const visitors = new Visitors({
    edges: cluster.edges,
    client,
    random: createPrng([scenario.seed, 1]),
    journal,
  });
  journal.log("test", "the hosts are ready");
  await apps.publishAll();
  await registerCustomers(cluster);
  await uploadCertificate(cluster.signer, authority);
  await settle(world, visitors);
  visitors.start();
  try {
    for (const round of scenario.plan) {
      visitors.focus = round.flatMap(hostnamesOf);
      await performRound(round, world);
      await settle(world, visitors);
    }
  } finally {
    await visitors.stop();
  }
}

/** Adds enough transactions that a first sync takes seconds, but too few for a snapshot. */
async function registerCustomers(cluster: Cluster): Promise<void> {
  const writes = CUSTOMERS.flatMap(({ host, count }) =>
    Array.from({ length: count }, (_, at) => ({ host, hostname: `${host}-customer${at}.test` })),
  ).values();
  const write = async (): Promise<void> => {
    for (const { host, hostname } of writes)
      await cluster.host(host).api.put(`/v1/hostnames/${hostname}`, { app: hostname, tls: "off" });
  };
  await Promise.all(Array.from({ length: CONCURRENT_WRITES }, write));
}

async function uploadCertificate({ api }: Host, authority: CertificatePems): Promise<void> {
  const options = { nowMs: Date.now(), addresses: [], names: [WILDCARD.hostname] };
  const { certificatePem: certificate, keyPem: key } = await issueServerCertificate(
    authority,
    options,
  );
  await api.put(`/v1/certificates/${WILDCARD.hostname}`, { certificate, key });
}

/** Lets every step finish before it reports a failure, so that none outlives the cluster. */
async function performRound(round: Round, world: World): Promise<void> {
  using writers = new Writers(WRITERS.map((name) => world.cluster.host(name).api));
  const results = await Promise.allSettled(round.map((step) => performStep(step, world)));
  await writers.stop();
  for (const result of results) if (result.status === "rejected") throw result.reason;
}

async function performStep(step: Step, world: World): Promise<void> {
  const log = (text: string) => world.journal.log("test", `${text}: ${describeStep(step)}`);
  await sleep(step.delayMs);
  log("step starts");
  try {
    await ("app" in step ? performAppStep(step, world) : performHostStep(step, world));
  } catch (cause) {
    throw new Error(`${describeStep(step)} failed: ${errorText(cause)}`, { cause });
  }
  log("step ends");
}

/**
 * Waits until the replicas agree, each edge serves every hostname from its app, and every new rule applies.
 * Visitors continue meanwhile, so a cluster that needs longer than an exception allows fails the run.
 */
async function settle({ cluster, journal }: World, visitors: Visitors): Promise<void> {
  await cluster.converge();
  const probe = async (edge: Host, hostname: string): Promise<void> => {
    const app = journal.owners.findLast(({ key }) => key === hostname)!.value;
    const rule = journal.rules.findLast(({ key }) => key === app)!;
    const get = (visitor: Visitor) =>
      visitors.send({ kind: "get", protocol: "http1", hostname, visitor }, [edge]);
    if (rule.value?.kind === "conflict") {
      const isClosed = async () => (await get("alice")).failure === "403 ACCESS_RULE_INVALID";
      return await until(`${edge.name} closes ${hostname}`, isClosed);
    }
    await until(`${edge.name} serves ${hostname} from ${app}`, async () => {
      const { id, failure } = await get(rule.value?.visitor ?? "guest");
      const receipt = journal.receipts.findLast(({ visitId }) => visitId === id);
      if (failure !== null) journal.log("test", `${edge.name} fails ${hostname}: ${failure}`);
      return failure === null && receipt?.app === app;
    });
    if (rule.value === null || rule.settledMs < journal.now()) return;
    const isDenied = async () => (await get("guest")).failure?.startsWith("4") === true;
    await until(`${edge.name} applies the rule of ${hostname}`, isDenied);
  };
  await Promise.all(
    cluster.edges.map(async (edge) => {
      for (const hostname of HOSTNAMES) await probe(edge, hostname);
    }),
  );
  journal.settle();
}

function hostnamesOf(step: Step): string[] {
  if (step.kind === "move-alias") return [ALIAS.hostname];
  return "app" in step ? [hostnameOf(step.app)] : [];
}

const CUSTOMERS = [
  { host: "edge-1", count: 600 },
  { host: "worker-1", count: 60 },
] as const;
const CONCURRENT_WRITES = 16;
/** Each entry writes twice per second during a round. */
const WRITERS = ["edge-1", "edge-1", "edge-1", "worker-1"] as const;
